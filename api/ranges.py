"""``Range`` requests for large files and bundles."""

import re

from api.problems import Problem, ProblemType

BAD_RANGE = ProblemType("bad-range", 416, "Range not satisfiable", "the range begins after the end of the file")

_RANGE = re.compile(rb"bytes=([0-9]{1,18})-([0-9]{1,18})?")


def range_of(header: bytes, size: int) -> tuple[int, int] | None:
    """Parses ``bytes=N-`` or ``bytes=N-M`` into (first, end). Other forms are ignored (RFC 9110). Raises ``Problem``."""
    found = _RANGE.fullmatch(header.strip())
    if found is None or (found[2] and int(found[2]) < int(found[1])):
        return None
    if int(found[1]) >= size:
        raise Problem(BAD_RANGE, headers={"Content-Range": f"bytes */{size}"})
    return int(found[1]), min(int(found[2] or size) + 1, size)


def file_headers(part: tuple[int, int] | None, size: int) -> list[tuple[bytes, bytes]]:
    """Returns a download's headers. The file is untrusted and shares the web UI's origin, so browsers must never render it."""
    first, end = part or (0, size)
    headers = [(b"x-content-type-options", b"nosniff"), (b"content-disposition", b"attachment"), (b"accept-ranges", b"bytes")]
    headers.append((b"content-length", b"%d" % (end - first)))
    return [*headers, (b"content-range", b"bytes %d-%d/%d" % (first, end - 1, size))] if part else headers

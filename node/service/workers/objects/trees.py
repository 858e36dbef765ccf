"""Serves the REST request that lists a tree.

Git reads every file for its size, which takes as long as building and compressing the JSON. So each
piece of git's output is converted while git produces the next.
"""

import re

import msgspec

from node.service.github.values import Json
from node.service.workers.git import PIPE_BYTES, Git, TooMuch, Unreadable
from node.service.workers.objects import shapes
from node.service.workers.objects.calls import Call, CallResult, Refused

LISTING_BYTES_MAX = 12 * 1024**2
"""The limit on the output of ``git ls-tree``, which prints 62 bytes plus the path per entry."""

_ROW = re.compile(r"(\d+) (\w+) (\w+) +(\S+)\t([^\0]*)\0")


def tree(git: Git, call: Call) -> CallResult:
    oid = _tree_id(git, call)
    listing = _Listing(call, oid)
    recursion = ("-r", "-t") if call.recursive else ()
    words = ("ls-tree", "-z", "-l", *recursion, oid)
    output, complete = git.limited_output(*words, bytes_max=LISTING_BYTES_MAX, enough=listing.add)
    if not complete and len(output) < LISTING_BYTES_MAX:
        raise TooMuch
    return listing.result(truncated=not complete)


def _tree_id(git: Git, call: Call) -> str:
    _, top = git.locate(call)
    if not top.is_folder:
        raise Refused(f"{call.rev} is not a tree or a commit.")
    with git.reader() as reader:
        found = reader.object(f"{top.oid}^{{tree}}", PIPE_BYTES)
    if found is None:
        raise Unreadable(f"missing the tree of {top.oid}")
    return found[0].oid


class _Listing:
    """Converts the output of ``ls-tree -z -l`` to JSON, and drops an incomplete last entry."""

    def __init__(self, call: Call, oid: str) -> None:
        self._call = call
        self._unparsed = b""
        self._separator = b""
        self._body = shapes.GrowingBody()
        fields = msgspec.json.encode(shapes.pointer(call, "tree", oid))
        self._body.add(fields.removesuffix(b"}") + b',"tree":[')

    def add(self, piece: bytes) -> bool:
        """Returns false, because git must go on."""
        rows, end, self._unparsed = (self._unparsed + piece).rpartition(b"\0")
        text = (rows + end).decode(errors="replace")
        entries = [self._entry(*row) for row in _ROW.findall(text)]
        if entries:
            self._body.add(self._separator + msgspec.json.encode(entries)[1:-1])
            self._separator = b","
        return False

    def result(self, *, truncated: bool) -> CallResult:
        self._body.add(b'],"truncated":%b}' % msgspec.json.encode(truncated))
        return self._body.result()

    def _entry(self, mode: str, kind: str, oid: str, size: str, path: str) -> Json:
        shown: Json = {"path": path, "mode": mode, "type": kind, "sha": oid}
        if kind == "blob":
            shown["size"] = int(size) if size.isdigit() else 0
        if kind != "commit":
            shown |= shapes.pointer(self._call, kind, oid)
        return shown

"""The unchanged lines that a patch leaves out.

A *gap* is a row that stands for such lines. It knows their numbers on both sides, so the new
version of the file is enough to expand it.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from node.service.workers.charsets import SNIFF_BYTES, UTF_8, decode, diff_charset
from node.service.workers.git import Git, batches
from node.service.workers.html.diffs.choices import Span
from node.service.workers.html.rows import Row

FILE_BYTES_MAX = 4 * 1024**2
"""The gaps of a larger file cannot be expanded."""
BYTES_MAX = 16 * 1024**2
"""A page reads this much of its files."""
EXPANDED_LINES_MAX = 10_000
EXPANDED_LENGTH_MAX = 1024**2
"""One request expands at most this many lines and characters. The rest remains a gap."""


def with_gaps(rows: Iterable[Row], length: int) -> Iterator[Row]:
    """Replaces the headers of hunks by gaps. ``length`` is the number of the new side's lines."""
    old = new = 1
    heading = None
    for row in rows:
        if row.sign == "@" and row.text.startswith("@@"):
            heading = row.text[2:].partition("@@")[2].strip()
            continue
        if heading is not None:
            hidden = row.new - new if row.new else row.old - old
            if hidden > 0:
                yield Row("@", old, new, heading, hidden=hidden)
                old += hidden
                new += hidden
            heading = None
        old += bool(row.old)
        new += bool(row.new)
        yield row
    if new <= length:
        yield Row("@", old, new, "", hidden=length - new + 1)


@dataclass(slots=True)
class Expander:
    """Expands gaps, within the limits of one request."""

    lines_left: int = EXPANDED_LINES_MAX
    length_left: int = EXPANDED_LENGTH_MAX

    def expanded(self, gap: Row, spans: Iterable[Span], lines: Sequence[str]) -> Iterator[Row]:
        """Yields the rows that replace a gap. ``spans`` are sorted, and belong to its file."""
        shift = gap.old - gap.new
        at = gap.new
        stop = min(gap.new + gap.hidden, len(lines) + 1)
        for span in spans:
            for number in range(max(at, span.first), min(stop, span.last + 1)):
                if self.lines_left <= 0 or self.length_left <= 0:
                    break
                if number > at:
                    yield Row("@", at + shift, at, "", hidden=number - at)
                line = lines[number - 1]
                self.lines_left -= 1
                self.length_left -= len(line)
                yield Row(" ", number + shift, number, line.removesuffix("\r"), line.endswith("\r"))
                at = number + 1
        if at < stop:
            yield gap._replace(old=at + shift, new=at, hidden=stop - at)


def lines_of(blob: bytes) -> list[str]:
    """Splits a file as git does, which is only at line feeds.
    If git takes it for text, it is no UTF-16, whatever its first bytes say."""
    text = decode(blob, diff_charset(blob) if b"\0" in blob[:SNIFF_BYTES] else UTF_8)
    return text.removesuffix("\n").split("\n") if text else []


def blobs_of(git: Git, oids: Iterable[str]) -> dict[str, bytes]:
    """Reads the blobs in their order, but for those that exceed a limit."""
    wanted = []
    left = BYTES_MAX
    for blob in filter(None, git.headers(list(dict.fromkeys(oids)))):
        if blob.size <= min(FILE_BYTES_MAX, left):
            wanted.append(blob.oid)
            left -= blob.size
    if not wanted:
        return {}
    with git.reader() as reader:
        contents = [content for some in batches(wanted) for content in reader.contents(*some)]
    return {oid: blob for oid, blob in zip(wanted, contents, strict=True) if blob is not None}

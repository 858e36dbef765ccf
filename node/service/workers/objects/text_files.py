"""Changes the text of a file, and keeps everything about it that a page does not show.

That is its encoding, its byte order mark, the end of each line, and the lack of a last newline. A
line whose text stays keeps its exact bytes, even if they are invalid. As in git, only a line feed
ends a line.
"""

from collections.abc import Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from node.service.workers.charsets import codec_of, is_binary, saved_charset, wide_charset
from node.service.workers.objects.calls import Refused

BYTE_ORDER_MARK = "\ufeff"


class Edit(NamedTuple):
    """Replaces the lines from ``first`` to ``last``, which count from 1. It only inserts if
    ``last`` is ``first - 1``."""

    first: int
    last: int
    lines: Sequence[str]
    """The new lines, without their ends."""


def edited(raw: bytes, edits: Iterable[Edit]) -> bytes:
    """Returns the file with these edits. One edit may cover the whole file. Raises ``Refused`` with
    a reason that calls the file "it"."""
    return TextFile(raw).edited(edits)


class _Line(NamedTuple):
    content: bytes
    end: bytes


class TextFile:
    """Raises ``Refused``."""

    splits_at_cr = False
    """Whether a carriage return ends the lines of a file that has no line feed."""

    def __init__(self, raw: bytes) -> None:
        if is_binary(raw):
            raise Refused("it is a binary file")
        self.charset = saved_charset(raw)
        self._codec = codec_of(self.charset)
        self._lf = "\n".encode(self._codec)
        self._cr = "\r".encode(self._codec)
        mark = BYTE_ORDER_MARK.encode(self._codec) if self.charset.startswith("UTF") else b""
        self._mark = mark if raw.startswith(mark) else b""

        split = partial(self._split, raw.removeprefix(self._mark), bool(wide_charset(raw)))
        *ended, last = split("\n")
        self._stored = [self._line(each) for each in ended]
        if not ended and self._cr in last and "\r" in last.decode(self._codec, "replace"):
            if not self.splits_at_cr:
                raise Refused("its lines end with a carriage return alone")
            *ended, last = split("\r")
            self._stored = [_Line(each, self._cr) for each in ended]
        if last:
            self._stored.append(_Line(last, b""))
        self.lines = [self._decoded(each.content) for each in self._stored]
        """The text of each line, without its end."""

    def edited(self, edits: Iterable[Edit], *, has_last_end: bool | None = None) -> bytes:
        """By default, the last line keeps what it has, or what the line that it replaces had."""
        ordered = sorted(edits, key=lambda edit: (edit.first, edit.last))
        if any(one.last >= other.first for one, other in pairwise(ordered)):
            raise Refused("two of the changes are on the same line")
        result: list[_Line] = []
        done = 0
        for edit in ordered:
            if not 0 <= edit.first - 1 <= edit.last <= len(self.lines):
                raise Refused(f"it has no lines {edit.first} to {edit.last}")
            result += self._stored[done : edit.first - 1]
            replacement = list(self._replacement(edit))
            if replacement and edit.last == len(self.lines) and not self._end_at(edit.last - 1):
                replacement[-1] = replacement[-1]._replace(end=b"")
            result += replacement
            done = edit.last
        result += self._stored[done:]
        if result and has_last_end is not None:
            end = result[-1].end or self._usual_end
            result[-1] = result[-1]._replace(end=end if has_last_end else b"")
        return self._mark + b"".join(self._joined(result))

    def check(self, edit: Edit) -> None:
        """Raises ``Refused`` if the encoding lacks a character. It reads only the edit's lines."""
        list(self._replacement(edit))

    def _replacement(self, edit: Edit) -> Iterator[_Line]:
        start = edit.first - 1
        matcher = SequenceMatcher(None, self.lines[start : edit.last], edit.lines)
        for kind, old_from, old_to, new_from, new_to in matcher.get_opcodes():
            if kind == "equal":
                yield from self._stored[start + old_from : start + old_to]
                continue
            for step, text in enumerate(edit.lines[new_from:new_to]):
                replaced = start + min(old_from + step, old_to - 1)
                yield _Line(self._encoded(text), self._end_at(replaced))

    def _end_at(self, index: int) -> bytes:
        """A new line ends like the one that it replaces or follows."""
        return self._stored[max(index, 0)].end if self._stored else self._lf

    @property
    def _usual_end(self) -> bytes:
        return next((each.end for each in reversed(self._stored) if each.end), self._lf)

    def _joined(self, lines: Sequence[_Line]) -> Iterator[bytes]:
        """Only the last line can do without an end, and only if it is not empty."""
        usual = self._usual_end
        for number, (content, end) in enumerate(lines, 1):
            needs_end = number < len(lines) or not content
            yield content + (end or usual if needs_end else end)

    def _split(self, raw: bytes, is_wide: bool, end: str) -> list[bytes]:
        """In a wide encoding, the bytes of a line feed also occur across other characters."""
        if not is_wide:
            return raw.split(end.encode(self._codec))
        try:
            texts = raw.decode(self._codec, "surrogatepass").split(end)
        except UnicodeDecodeError:
            raise Refused(f"it is not valid {self.charset}") from None
        return [text.encode(self._codec, "surrogatepass") for text in texts]

    def _line(self, content: bytes) -> _Line:
        if content.endswith(self._cr):
            return _Line(content.removesuffix(self._cr), self._cr + self._lf)
        return _Line(content, self._lf)

    def _decoded(self, content: bytes) -> str:
        return content.decode(self._codec, "replace")

    def _encoded(self, text: str) -> bytes:
        """Some codecs silently take a similar character, so the result is read back."""
        content = text.encode(self._codec, "replace")
        if content.decode(self._codec, "replace") == text:
            return content
        codec = self._codec
        changed = (c for c in text if c.encode(codec, "replace").decode(codec, "replace") != c)
        raise Refused(f"its encoding is {self.charset}, which has no {next(changed, text)!r}")

"""A file as a browser's text field has it, and the way back to its bytes.

A text field turns every line end into a line feed. It cannot hold a NUL, a carriage return within a
line, or a byte that the encoding lacks. Each of those gets a stand-in, which is turned back when
the line is saved.
"""

import codecs
import re
from collections.abc import Iterable
from functools import cached_property

from node.protocol.model.lfs import file_named_by
from node.service.workers.charsets import UTF_8
from node.service.workers.editing.jobs import TEXT_BYTES_MAX
from node.service.workers.git import Git
from node.service.workers.git_output import LINK, Entry
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.text_files import Edit, TextFile

_SYMBOLS = {"\r": "\u240d", "\0": "\u2400"}
_FIRST_BYTE = 0x10FE00
"""The stand-ins of bytes are 256 characters for private use, from this one on."""
_STAND_IN = re.compile("([\u240d\u2400\U0010fe00-\U0010feff])")
_HANDLER = "gitquorum-stand-ins"


class TypedFile(TextFile):
    """Raises ``Refused``, with a reason that calls the file "it"."""

    splits_at_cr = True

    def __init__(self, raw: bytes) -> None:
        self._raw = raw
        super().__init__(raw)

    @classmethod
    def read(cls, git: Git, entry: Entry | None) -> TypedFile:
        """A file that does not exist is empty."""
        if entry is None:
            return cls(b"")
        if entry.mode == LINK:
            raise Refused("it is a symbolic link")
        if entry.size > TEXT_BYTES_MAX:
            raise Refused(f"it is larger than {TEXT_BYTES_MAX >> 20} MiB")
        content = git.blob(entry.oid, TEXT_BYTES_MAX)
        if file_named_by(content):
            raise Refused("its content is in Git LFS")
        return cls(content)

    @property
    def text(self) -> str:
        return "\n".join(self.lines) + ("\n" if self.lines and self.has_last_end else "")

    @property
    def has_last_end(self) -> bool:
        """An empty file gets one with its first line."""
        return not self._stored or bool(self._stored[-1].end)

    @property
    def facts(self) -> str:
        names = {self._cr + self._lf: "CRLF", self._lf: "LF", self._cr: "CR"}
        ends = sorted({names[each.end] for each in self._stored if each.end})
        facts = (self.charset, " and ".join(ends))
        return ", ".join(each for each in facts if each not in ("", UTF_8, "LF"))

    @cached_property
    def stand_ins(self) -> set[str]:
        """A character that the file really has stands for nothing else."""
        shown = set(_STAND_IN.findall("".join(self.lines)))
        return shown and shown - set(self._raw.decode(self._codec, "replace"))

    def retyped(self, edits: Iterable[Edit], *, adds_last_end: bool) -> bytes:
        return self.edited(edits, has_last_end=self.has_last_end or adds_last_end)

    def _decoded(self, content: bytes) -> str:
        text = content.decode(self._codec, _HANDLER)
        for character, symbol in _SYMBOLS.items():
            text = text.replace(character, symbol)
        return text

    def _encoded(self, text: str) -> bytes:
        return b"".join(map(self._encoded_part, _STAND_IN.split(text)))

    def _encoded_part(self, part: str) -> bytes:
        if part not in self.stand_ins:
            return super()._encoded(part)
        for character, symbol in _SYMBOLS.items():
            if part == symbol:
                return character.encode(self._codec)
        return bytes([ord(part) - _FIRST_BYTE])


def lines_in(typed: str) -> list[str]:
    """Splits the value of a text field."""
    if "\0" in typed:
        raise Refused("the text has a NUL character")
    text = typed.replace("\r", "\n")
    return text.removesuffix("\n").split("\n") if text else []


def _stand_ins_for(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    invalid = error.object[error.start : error.end]
    return "".join(chr(_FIRST_BYTE + byte) for byte in invalid), error.end


codecs.register_error(_HANDLER, _stand_ins_for)

"""A record's members, grants or tokens, when they are stored outside the record (``parts.py``).
Entries are read on demand."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from heapq import merge
from typing import Annotated, Any, Literal, NamedTuple, Protocol

import msgspec

from node.protocol.model.ids import RefName
from node.records.access.credentials.tokens import Token

Role = Literal["read", "write", "admin"]
Field = Literal["members", "grants", "tokens"]

PART_PREFIX = "refs/tags/part/"
DROPPED_PREFIX = f"{PART_PREFIX}dropped/"
PAGE = 200
"""How many keys an iteration reads at a time."""

_DECODERS: Mapping[str, msgspec.json.Decoder[Any]] = {
    "members": msgspec.json.Decoder(Role),
    "grants": msgspec.json.Decoder(Role),
    "tokens": msgspec.json.Decoder(Token),
}


class Part(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a record stores instead of the entries."""

    id: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{24}\Z")]
    """Random, so that a later holder of the record's name inherits no entry."""
    count: Annotated[int, msgspec.Meta(ge=0)] = 0
    revision: int = 0
    """Increases whenever entries change, so that the record's compare-and-set also covers its
    entries."""


class PartEntry(NamedTuple):
    """The content of an entry's tag."""

    of: Field
    part: str
    key: str
    value: Role | Token


class Dropped(NamedTuple):
    """The content of a ``dropped_tag``."""

    part: str


class Source(Protocol):
    """The entries of all parts, at one version."""

    def entry(self, tag: RefName) -> bytes | None:
        """Returns the contents of a tag, or ``None`` if there is no such tag."""

    def entry_keys(self, part: str, after: str, limit: int) -> list[str]:
        """Returns the next keys of the part with this ID, in order."""


@dataclass(frozen=True, slots=True, eq=False)
class Entries[Value](Mapping[str, Value]):
    """The entries of one part, in the order of their keys.
    An unreadable entry counts as absent, so it grants nothing."""

    of: Field
    part: Part
    source: Source | None = field(repr=False)
    """``None`` for a new part, which has only ``edits``."""
    edits: Mapping[str, bytes | None] = field(default_factory=dict, repr=False)
    """The changes that have not been written yet. ``part`` already accounts for them."""

    def changed(self, changes: Mapping[str, Value | None]) -> Entries[Value]:
        """Returns the entries with these changes, in which ``None`` removes an entry."""
        blobs = {
            key: None if value is None else msgspec.json.encode(value)
            for key, value in changes.items()
        }
        old = {key: self._blob(key) for key in blobs}
        edits = {key: blob for key, blob in blobs.items() if blob != old[key]}
        if not edits:
            return self
        count = self.part.count + sum(
            (blob is not None) - (old[key] is not None) for key, blob in edits.items()
        )
        return replace(
            self,
            part=Part(self.part.id, count, self.part.revision + 1),
            edits={**self.edits, **edits},
        )

    def after(self, start: str) -> Iterator[tuple[str, Value]]:
        """Yields the entries whose keys sort after ``start``."""
        stored = (key for key in self._stored_keys(start) if key not in self.edits)
        for key in merge(stored, sorted(key for key in self.edits if key > start)):
            if (value := self.get(key)) is not None:
                yield key, value

    def _stored_keys(self, start: str) -> Iterator[str]:
        if self.source is None:
            return
        while keys := self.source.entry_keys(self.part.id, start, PAGE):
            yield from keys
            start = keys[-1]

    def _blob(self, key: str) -> bytes | None:
        # "%" is the escape character in tags, never in keys.
        if key in self.edits or self.source is None or "%" in key:
            return self.edits.get(key)
        return self.source.entry(entry_tag(self.of, self.part.id, key))

    def __getitem__(self, key: str) -> Value:
        blob = self._blob(key)
        if blob is not None:
            try:
                value: Value = decode_value(self.of, blob)
            except ValueError:
                pass
            else:
                return value
        raise KeyError(key)

    def __iter__(self) -> Iterator[str]:
        return (key for key, _ in self.after(""))

    def __len__(self) -> int:
        return self.part.count

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Entries):
            return (self.part, self.edits) == (other.part, other.edits)
        return (
            isinstance(other, Mapping)
            and len(other) == len(self)
            and all(self.get(key) == other[key] for key in other)
        )

    def __hash__(self) -> int:
        return hash(self.part)


def inline[Value](entries: Mapping[str, Value]) -> Mapping[str, Value]:
    """Returns the entries if the record itself stores them, and otherwise none."""
    return {} if isinstance(entries, Entries) else entries


def decode_value(of: Field, blob: bytes) -> Any:
    """Returns an entry's role or token. Raises ``ValueError``."""
    try:
        return _DECODERS[of].decode(blob)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from error


def entry_tag(of: Field, part: str, key: str) -> RefName:
    """Returns an entry's tag.
    Git forbids ``~`` in a ref, and dots in some places, so both are escaped."""
    return RefName(f"{PART_PREFIX}{of}/{part}/{key.replace('.', '%2E').replace('~', '%7E')}")


def decode_part_tag(tag: RefName, blob: bytes) -> PartEntry | Dropped:
    """Decodes a tag below ``PART_PREFIX``. Raises ``ValueError``."""
    if tag.startswith(DROPPED_PREFIX):
        return Dropped(tag.removeprefix(DROPPED_PREFIX))
    entry = entry_of(tag)
    if entry is None or entry_tag(*entry) != tag:
        raise ValueError("this tag is not an entry of a part")
    return PartEntry(*entry, decode_value(entry[0], blob))


def dropped_tag(part: str) -> RefName:
    """Returns the tag that exists while the entries of a part that nothing names any longer are
    being removed."""
    return RefName(DROPPED_PREFIX + part)


def entry_of(tag: str) -> tuple[Field, str, str] | None:
    """The reverse of ``entry_tag``. Returns ``None`` for any other tag."""
    words: list[Any] = tag.removeprefix(PART_PREFIX).split("/")
    if not tag.startswith(PART_PREFIX) or len(words) != 3 or words[0] not in _DECODERS:
        return None
    return words[0], words[1], words[2].replace("%2E", ".").replace("%7E", "~")

"""Looks up objects by id, and parses commits and tags.
Old histories contain malformed objects, which dulwich refuses."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from node.service.workers.charsets import decode_field
from node.service.workers.git import Git, ObjectReader, Unreadable, batches
from node.service.workers.git_output import Header


@dataclass(frozen=True, slots=True)
class Parsed:
    """A commit or a tag."""

    oid: str
    headers: list[tuple[str, str]]
    message: str

    @classmethod
    def of(cls, oid: str, raw: bytes) -> Parsed:
        head, _, message = valid(decode_field(raw)).partition("\n\n")
        return cls(oid, re.findall(r"^([\w-]+) (.*(?:\n .*)*)", head, re.MULTILINE), message)

    def all(self, name: str) -> list[str]:
        return [value for key, value in self.headers if key == name]

    def one(self, name: str) -> str:
        return next(iter(self.all(name)), "")


def valid(text: str) -> str:
    """Replaces bytes that are not UTF-8, because JSON cannot carry them."""
    return (
        text if text.isascii() else text.encode(errors="surrogateescape").decode(errors="replace")
    )


def content_of(reader: ObjectReader, oid: str) -> bytes:
    """Reads an object that must exist."""
    return _required(oid, *reader.contents(oid))


def parse(git: Git, oids: Sequence[str]) -> list[Parsed]:
    with git.reader() as reader:
        contents = [content for batch in batches(oids) for content in reader.contents(*batch)]
    return [
        Parsed.of(oid, _required(oid, content)) for oid, content in zip(oids, contents, strict=True)
    ]


def _required(oid: str, content: bytes | None) -> bytes:
    if content is None:
        raise Unreadable(f"missing object {oid}")
    return content


def headers_of(git: Git, oids: Iterable[str]) -> list[Header]:
    """Describes the objects without reading them. Absent objects are left out."""
    names = [oid for oid in set(oids) if oid and not git.abbreviates_record(oid)]
    return [each for each in git.headers(names) if each]


def types_of(git: Git, oids: Iterable[str]) -> dict[str, str]:
    """Returns the type of each object by its full id. Absent objects are left out."""
    return {each.oid: each.kind for each in headers_of(git, oids)}


def merge_base(git: Git, one: str, other: str) -> str:
    """Returns the merge base, or an empty string if the commits are unrelated."""
    return git.output("merge-base", one, other, may_find_nothing=True).decode().strip()

"""Parses what git prints: commits, the entries of trees, object headers and matching lines.
Nothing here runs git, which ``git.py`` does."""

from dataclasses import dataclass
from typing import Any, NamedTuple

from node.common.recorder import RECORDER
from node.service.workers.charsets import decode_field, text_of
from node.service.workers.identities import identity_in

COMMIT_FORMAT = "--format=%H%x00%P%x00%aN%x00%at%x00%ct%x00%<(400,trunc)%s%x00"
COMMIT_FIELDS = 6

FOLDER = "040000"
SUBMODULE = "160000"
LINK = "120000"


@dataclass(frozen=True, slots=True)
class Commit:
    oid: str
    parents: list[str]
    author: str
    written_at: int
    committed_at: int
    subject: str


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry of a tree. ``size`` is 0 for anything but a file."""

    mode: str
    oid: str
    size: int
    path: str

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def is_folder(self) -> bool:
        return self.mode == FOLDER

    @property
    def is_file(self) -> bool:
        return self.mode not in (FOLDER, SUBMODULE)


class Header(NamedTuple):
    """What ``git cat-file`` says about an object."""

    oid: str
    kind: str
    size: int


def is_record(commit: bytes) -> bool:
    """Whether a commit holds metadata, such as a comment."""
    headers = commit.partition(b"\n\n")[0]
    return f"\ncommitter {RECORDER} ".encode() in headers


def header_of(line: bytes) -> Header | None:
    """Parses the line with which ``cat-file`` describes an object, or says that it is missing."""
    *words, size = line.decode(errors="replace").split() or [""]
    if not size.isdigit():
        return None
    oid, kind = words
    return Header(oid, kind, int(size))


def entries_of(output: bytes) -> list[Entry]:
    """Parses the output of ``ls-tree -z -l``, and drops an incomplete last entry."""
    entries = []
    for row in output.split(b"\0")[:-1]:
        facts, path = row.split(b"\t", 1)
        mode, _, oid, size = facts.decode().split()
        size_bytes = int(size) if size.isdigit() else 0
        entries.append(Entry(mode, oid, size_bytes, text_of(path)))
    return entries


def commits_of(output: bytes) -> list[Commit]:
    """Parses output in ``COMMIT_FORMAT``.
    Git truncates a message at its first NUL, so no field contains a NUL."""
    fields = [decode_field(field) for field in output.split(b"\0")]
    rows = (
        fields[at : at + COMMIT_FIELDS]
        for at in range(0, len(fields) - COMMIT_FIELDS, COMMIT_FIELDS)
    )
    return [
        Commit(
            oid.strip(),
            parents.split(),
            author[:200],
            seconds(written),
            seconds(committed),
            subject.rstrip()[:400],
        )
        for oid, parents, author, written, committed, subject in rows
    ]


def identity_fields(commit: bytes) -> dict[str, Any]:
    text = decode_field(commit)
    author = identity_in(text, "author")
    committer = identity_in(text, "committer")
    return {"author": author.shown, "written_at": author.at, "committed_at": committer.at}


def seconds(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0

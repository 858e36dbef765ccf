"""Reads and writes commits byte for byte, and replays them for a rebase or a copy."""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from node.records.pulls.commits import Identity
from node.service.workers.git import Git
from node.service.workers.objects.builder import Builder
from node.service.workers.objects.lookup import content_of
from node.service.workers.objects.scratch import Scratch

_HEADER = re.compile(rb"^(\w+) (.*(?:\n .*)*)", re.MULTILINE)


class RawCommit:
    """A commit's bytes. A copy keeps its author and message exactly, in whatever encoding."""

    def __init__(self, content: bytes) -> None:
        head, _, self.message = content.partition(b"\n\n")
        headers = _HEADER.findall(head)
        first = dict(reversed(headers))
        self.tree: str = first[b"tree"].decode()
        self.parents = [value.decode() for name, value in headers if name == b"parent"]
        self.author: bytes = first.get(b"author", b"")
        self.encoding: bytes = first.get(b"encoding", b"")

    @classmethod
    def read(cls, objects: Scratch, oid: str) -> RawCommit:
        return cls(content_of(objects.reader, oid))

    def tree_before(self, objects: Scratch) -> str:
        """Returns the tree of the first parent, which is empty for a root commit."""
        if not self.parents:
            return objects.git.object_format.empty_tree
        return RawCommit.read(objects, self.parents[0]).tree

    def message_in_utf8(self) -> bytes:
        try:
            return self.message.decode(self.encoding.decode() or "utf-8", "replace").encode()
        except LookupError, ValueError:
            return self.message.decode(errors="replace").encode()


class Replayed(NamedTuple):
    tip: str
    tree: str
    conflict: str = ""
    """Names the files in which the commit after ``tip`` conflicts."""


def replay(objects: Scratch, commits: Iterable[RawCommit], onto: str, committer: bytes) -> Replayed:
    """Applies the commits in turn, up to the first conflict. Like ``git rebase``, it drops those
    whose changes are there already. Raises ``Refused``."""
    tip = onto
    tree = RawCommit.read(objects, onto).tree
    for commit in commits:
        before = commit.tree_before(objects)
        merged = objects.apply(tree, before, commit.tree)
        if merged.conflict:
            return Replayed(tip, tree, merged.conflict)
        if merged.tree != tree or before == commit.tree:
            tree = merged.tree
            tip = write_commit(
                objects, tree, [tip], commit.author, committer, commit.message, commit.encoding
            )
    return Replayed(tip, tree)


def write_commit(
    objects: Scratch,
    tree: str,
    parents: Sequence[str],
    author: bytes,
    committer: bytes,
    message: bytes,
    encoding: bytes = b"",
) -> str:
    lines = [f"tree {tree}".encode(), *(f"parent {each}".encode() for each in parents)]
    lines += [b"author " + author, b"committer " + committer]
    if encoding:
        lines.append(b"encoding " + encoding)
    return objects.write(b"\n".join([*lines, b"", message]))


def signature(git: Git, person: Identity) -> bytes:
    """Returns the value of the header ``author`` or ``committer``, with the present time."""
    named, seconds, _ = Builder(git, person.name, person.email).identity(None)
    return b"%b %d +0000" % (named, seconds)


def message_of(title: str, body: bytes) -> bytes:
    paragraphs = filter(None, (title.encode(), body.strip()))
    return b"\n\n".join(paragraphs).replace(b"\0", b"") + b"\n"

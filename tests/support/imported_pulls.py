"""Plays the source of an import for a ``Team``, and sends its pull requests."""

import msgspec
from msgspec.structs import replace

from node.records.pulls.source_pulls import (
    Batch,
    Person,
    SourceComment,
    SourceLines,
    SourcePull,
    SourceReview,
)
from tests.support.proposers import Proposer

THEN_MS = 1_500_000_000_000
BOB = Person("Robert", "bob")
CAROL = Person("carol", "carol")
GONE = Person("Zoe")
HUNK = "@@ -0,0 +1,1 @@\n+1"


def comment(key, body="Why?", author=CAROL, **more):
    return SourceComment(str(key), author, body, THEN_MS + 1000 * key, **more)


def on_line(key, path="typo", **more):
    return comment(key, lines=SourceLines(path, 1, hunk=HUNK), **more)


def review(key, verdict="approved", author=CAROL, **more):
    return SourceReview(str(key), author, verdict, THEN_MS + 1000 * key, **more)


def source_pull(number, base_commit, head_commit, **more):
    """By default, it is an open one from a fork."""
    pull = SourcePull(
        number=number,
        version="1",
        author=BOB,
        title=f"Change {number}",
        state="open",
        base="main",
        head=f"topic-{number}",
        has_branch=False,
        created_ms=THEN_MS,
        updated_ms=THEN_MS + 10**6,
        head_commit=head_commit,
        base_commit=base_commit,
    )
    return replace(pull, **more)


def changed(pull, **fields):
    return replace(pull, version=f"{pull.version}+", **fields)


def body_of(pulls, pack=b"", source="old", cursor=None):
    return msgspec.json.encode(Batch(source, tuple(pulls), cursor)) + b"\n" + pack


class Source(Proposer):
    def pull(self, number, **more):
        """Makes a pull request with one commit of its own."""
        head = self.commit(content=f"{number}\n", onto=self.main)
        return replace(source_pull(number, self.main, head), **more)

    def pack(self, pulls):
        """Leaves out the commits that the source lacks."""
        named = "".join(f"{commit}\n" for pull in pulls for commit in pull.commits).encode()
        found = self.clone.git("rev-list", "--no-walk", "--ignore-missing", "--stdin", stdin=named)
        wanted = "\n".join([*found.split(), f"^{self.main}", ""]).encode()
        return self.clone.run("pack-objects", "-q", "--revs", "--stdout", stdin=wanted).stdout

    async def send(self, *pulls, pack=None, by=None, **more):
        """Returns the outcome of each, followed by the kinds of its differences."""
        body = body_of(pulls, self.pack(pulls) if pack is None else pack, **more)
        answer = await (by or self.t.ada)("POST", "pulls/imported", body)
        return [
            " ".join([each["outcome"], *(flaw["kind"] for flaw in each["differences"])])
            for each in answer.json["results"]
        ]

"""Checks that no acknowledged push to a proposal is lost, and no release.

Each push to a topic adds a commit to the one before, whatever that one's outcome was. So a push is
kept if the proposal's head is its commit, or a later one.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.longruns.nemesis.history import Outcome

POSSIBLE = (Outcome.COMMITTED, Outcome.UNKNOWN)


class Write(NamedTuple):
    """A push of a commit, or its release."""

    commit: str
    outcome: Outcome


@dataclass
class Topic:
    """What a client has sent about one proposal, in order, and what it was told."""

    label: str
    pushes: list[Write] = field(default_factory=list)
    releases: list[Write] = field(default_factory=list)
    is_merged: bool = False


class Stored(NamedTuple):
    """A proposal as it is stored at the end."""

    number: int
    label: str
    state: str
    head: str
    released: str | None


def flaws(topic: Topic, stored: Sequence[Stored]) -> Iterator[str]:
    """``stored`` are the topic's proposals. A push with an unknown outcome may open another one,
    if it arrives after the first has ended."""
    unknown = sum(each.outcome is Outcome.UNKNOWN for each in topic.pushes)
    if len(stored) > 1 + unknown or sum(each.state == "open" for each in stored) > 1:
        yield "the topic has several proposals"
    heads = {each.head for each in stored}
    released = {each.released for each in stored if each.released}
    yield from _write_flaws("push", topic.pushes, heads)
    yield from _write_flaws("release", topic.releases, released)
    if topic.is_merged and not any(each.state == "merged" for each in stored):
        yield "an acknowledged merge is lost"


def _write_flaws(what: str, sent: Sequence[Write], stored: set[str]) -> Iterator[str]:
    for commit in stored - {each.commit for each in sent if each.outcome in POSSIBLE}:
        yield f"the {what} of {commit} is stored, but was refused or never sent"
    for at, write in enumerate(sent):
        is_kept = any(later.commit in stored for later in sent[at:])
        if write.outcome is Outcome.COMMITTED and not is_kept:
            yield f"the acknowledged {what} of {write.commit} is lost"

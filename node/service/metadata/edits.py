"""What ``MetadataStore`` is asked to write. Statuses and releases each define their own edits."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.register import Register
from node.protocol.model.times import Now
from node.service.metadata.commits import MetadataCommit, PackBuilder
from node.service.write.command import Command


class Attempt(NamedTuple):
    """The conditions of one attempt to write."""

    register: Register
    builder: PackBuilder
    now: Now


@dataclass(frozen=True, slots=True)
class Applied[Value]:
    tip: MetadataCommit
    value: Value
    """The status or release as it is stored."""
    exempt: bool = False
    """Whether a quota must not refuse the write."""


class NewTag(NamedTuple):
    """A tag that is created in the same change as an edit."""

    ref: RefName
    oid: Oid
    push: Callable[[Sequence[Command], bytes], Awaitable[Outcome]]
    """Pushes the commands and the pack atomically, and checks the tag as in any other push."""


@dataclass(frozen=True, slots=True)
class Edit[Value]:
    """One change of the content of ``ref``."""

    ref: RefName
    apply: Callable[[MetadataCommit | None, Attempt], Applied[Value]]
    """Takes the ref's tip, or ``None`` for a missing ref.
    It runs in each attempt, and may raise ``EditRefused``."""
    tag: NewTag | None = None

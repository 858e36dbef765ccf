"""Reads from a repository's history which values a mirror may have written.

Nodes do not record what they send. Whichever voter sent it, it was a value that the ref has had
here since the last complete update. Any other value at the target is somebody else's.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from node.access.hooks import Hook
from node.access.ref_patterns import lookup
from node.catalog.recovery_edits import may_succeed
from node.hooks.events import EventHistory
from node.protocol.model.change import Change
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.names import RESTORED_PUSH_KEY_PREFIX

SENT_PREFIXES = ("refs/heads/", "refs/tags/")

Selection = Callable[[str], bool]


def selection_of(mirror: Hook) -> Selection:
    """Returns a function that tells whether the mirror sends a ref."""
    matches = lookup(dict.fromkeys(mirror.refs, "sent"))
    return lambda ref: ref.startswith(SENT_PREFIXES) and (not mirror.refs or bool(matches(ref)))


@dataclass(slots=True)
class Span:
    """What has happened to a mirror's refs between two versions."""

    before: dict[str, Oid] = field(default_factory=dict)
    """The refs that have changed, each with its value at the first version."""
    own: set[str] = field(default_factory=set)
    """The refs that have at some point had the value which they have at the target."""
    relabeled: bool = False
    """Whether the repository was renamed or undeleted, so that its target may be another one."""
    restored: bool = False
    """Whether a restore or a recovery has written refs."""


async def has_news(past: EventHistory, start: int, end: int, is_sent: Selection) -> bool:
    """Whether a change between two versions concerns the target."""
    async for change in past.changes(start, end):
        updates = (update for request in change.requests for update in request.updates)
        if change.requests[0].label or any(is_sent(update.ref) for update in updates):
            return True
    return False


async def span_of(
    past: EventHistory, start: int, end: int, is_sent: Selection, theirs: Mapping[str, Oid]
) -> Span:
    """Compares the history between two versions with ``theirs``, the refs at the target."""
    span = Span()
    async for change in past.changes(start, end):
        span.relabeled |= bool(change.requests[0].label)
        span.restored |= _restores(change)
        for request in change.requests:
            for update in request.updates:
                if not is_sent(update.ref):
                    continue
                span.before.setdefault(update.ref, update.old)
                if theirs.get(update.ref, ZERO_OID) in (update.old, update.new):
                    span.own.add(update.ref)
    return span


def _restores(change: Change) -> bool:
    request = change.requests[0]
    if request.parent and may_succeed(change.repository, request.parent):
        return True
    return any((each.key or "").startswith(RESTORED_PUSH_KEY_PREFIX) for each in change.requests)

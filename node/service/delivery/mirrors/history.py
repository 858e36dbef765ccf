"""Reads from a repository's history which values a mirror may have written.

Nodes do not record what they send. Whichever voter sent it, it was a value that the ref has had
here since it was last known to be equal at the target. Any other value there is somebody else's.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field

from node.protocol.messages import MirrorProgress
from node.protocol.model.candidate_refs import CandidateName
from node.protocol.model.change import Change
from node.protocol.model.ids import ZERO_OID, Digest, Oid
from node.protocol.model.names import RESTORED_PUSH_KEY_PREFIX
from node.records.access.hooks.hooks import Hook
from node.records.access.protection.ref_patterns import lookup
from node.records.catalog.repositories import Event
from node.service.delivery.events import EventHistory

SENT_PREFIXES = ("refs/heads/", "refs/tags/")

Selection = Callable[[str], bool]


def selection_of(mirror: Hook) -> Selection:
    """Returns a function that tells whether the mirror sends a ref."""
    matches = lookup(dict.fromkeys(mirror.refs, "sent"))

    def is_sent(ref: str) -> bool:
        if not ref.startswith(SENT_PREFIXES) or CandidateName.parse(ref):
            return False
        return not mirror.refs or bool(matches(ref))

    return is_sent


NO_PROGRESS = MirrorProgress()


@dataclass(slots=True)
class Span:
    """What has happened to a mirror's refs since they were equal at the target."""

    before: dict[str, Oid] = field(default_factory=dict)
    """The refs that have changed, each with its value before that."""
    own: set[str] = field(default_factory=set)
    """The refs that have at some point had the value which they have at the target."""
    relabeled: bool = False
    """Whether the repository was renamed or undeleted, so that the target may lack any ref."""
    restored: list[int] = field(default_factory=list)
    """The versions that a restore has written."""
    uploaded: set[Digest] = field(default_factory=set)
    """The large files that were uploaded here."""


@dataclass(frozen=True, slots=True)
class MirrorHistory:
    """One repository's history, as it concerns one mirror. Methods raise ``NodeError``."""

    past: EventHistory
    is_sent: Selection
    lost_files: Collection[str] = ()
    is_elsewhere: Callable[[str], bool] = lambda name: False
    """Whether the repository had another target, or none, under this former name."""
    has_lfs_url: Callable[[], Awaitable[bool]] | None = None

    async def has_news(self, start: int, end: int) -> bool:
        """Whether a change between two versions concerns the target."""
        uploaded: set[Digest] = set()
        async for change in self.past.changes(start, end):
            updates = (update for request in change.requests for update in request.updates)
            moves_refs = any(self.is_sent(update.ref) for update in updates)
            if moves_refs or change.requests[0].label:
                return True
            uploaded |= _uploaded(change)
        return bool(await self.optional(uploaded))

    async def span(
        self,
        start: int,
        end: int,
        theirs: Mapping[str, Oid],
        progress: MirrorProgress = NO_PROGRESS,
    ) -> Span:
        """Compares the history between two versions with ``theirs``, the refs at the target."""
        span = Span()
        start = max(start, min(progress.left.values(), default=progress.version))
        async for change in self.past.changes(start, end):
            is_new = change.base.version >= progress.version
            if label := change.requests[0].label:
                span.relabeled |= is_new
                if self.is_elsewhere(Event.of(label.text).previous):
                    span.before.clear()
                    span.own.clear()
            if is_new:
                span.uploaded |= _uploaded(change)
            for request in change.requests:
                if (request.key or "").startswith(RESTORED_PUSH_KEY_PREFIX):
                    span.restored.append(change.position.version)
                for update in request.updates:
                    equal_at = progress.left.get(update.ref, progress.version)
                    if self.is_sent(update.ref) and change.base.version >= equal_at:
                        span.before.setdefault(update.ref, update.old)
                        if theirs.get(update.ref, ZERO_OID) in (update.old, update.new):
                            span.own.add(update.ref)
        return span

    async def optional(self, files: Collection[Digest]) -> set[Digest]:
        """Returns those of the files that the repository need not have, because it keeps its files
        on another server, or because an admin has accepted their loss."""
        if files and self.has_lfs_url and await self.has_lfs_url():
            return set(files)
        return {file for file in files if file in self.lost_files or file[:16] in self.lost_files}


def _uploaded(change: Change) -> set[Digest]:
    updates = (request.lfs for request in change.requests if request.lfs)
    return {file.sha256 for update in updates for file in update.adds}

"""Group commit: combines the requests that wait for one repository into one change, in order (C1).

Requests that are invalid on their own (stale old values, bad names, conflicts) are rejected here,
before any prepare, and leave the batch. After the prepare the batch has one outcome. Pushes share a
change, and so do uploads. Any other request gets its own change.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from node.protocol.consensus.recent_keys import RecentKeys
from node.protocol.events import Submitted
from node.protocol.messages import INLINE_TOTAL_BYTES_MAX
from node.protocol.model.change import (
    ADMINISTRATIVE,
    MAINTENANCE,
    REQUESTS_PER_CHANGE_MAX,
    Change,
    ChangeKind,
    RefUpdate,
    Request,
)
from node.protocol.model.ids import NodeId, RefName, TxnId
from node.protocol.model.lock_paths import other_spelling
from node.protocol.model.reasons import Reason
from node.protocol.model.refs import Draft
from node.protocol.model.register import Register
from node.protocol.timing import Timing
from node.protocol.transit import CARRIED_BYTES_MAX, tiny_bytes

CHANGE_BYTES_MAX = 6 * 1024 * 1024
"""The approximate limit on the JSON size of a batch's ref updates, so that a prepare or promise
fits in one envelope."""

HEAD = RefName("HEAD")

UPDATE_BYTES = 220
"""The size of a ref update as JSON, excluding the ref's name.
The entry for a large file is smaller."""

_SHARED = (ChangeKind.UPDATE, ChangeKind.UPLOAD)


@dataclass(slots=True)
class Pending:
    """One submitted request that has no outcome yet."""

    submitted: Submitted
    txn: TxnId
    """The ID of the current attempt. The first attempt uses ``submitted.request.txn``."""
    tries: int = 1
    alone: bool = False
    """Whether the request gets its own change, because it is large or its batch was voted down."""
    answered: bool = False
    """Whether the client was already told ``unknown``.
    If so, the final outcome is recorded but not sent."""
    rejections: tuple[tuple[RefName, str], ...] = ()
    withdrawn: bool = False
    """Whether the client has left or lost its right, so the request must not be proposed again."""
    delegated_in: int = -1
    """The most recent round in which this node delegated the request to the round's owner."""

    @property
    def from_peer(self) -> bool:
        """Whether another voter has delegated the request to this node.
        Only that voter may try it again (C10)."""
        return self.submitted.in_round is not None

    def writes_first(self, me: NodeId) -> bool:
        """Whether the coordinator must journal this request before any peer receives it (C15)."""
        return self.submitted.request.node != me and not self.from_peer

    def unknown_at(self, timing: Timing) -> float:
        """When the client is told ``unknown``, if the request is still in doubt then (C5)."""
        deadline_at = self.submitted.deadline_at
        limit_at = max(deadline_at, self.submitted.patient_until)
        return min(deadline_at + timing.doubt_s, limit_at + timing.abort_s)

    @classmethod
    def of(cls, submitted: Submitted) -> Pending:
        txn = submitted.request.txn
        tries = submitted.tries
        if tries > 1:
            txn = TxnId(f"{txn}.{tries}")
        return cls(submitted, txn, tries)

    def again(self, *, alone: bool = False) -> Pending:
        """Returns the same request with a new id, for a new change.
        The old change must be known to be aborted (C6)."""
        tries = self.tries + 1
        return replace(
            self,
            txn=TxnId(f"{self.submitted.request.txn}.{tries}"),
            tries=tries,
            alone=alone,
            rejections=(),
        )


@dataclass(slots=True)
class Batch:
    """The result of ``form``: the change, its requests, and those rejected before any vote."""

    change: Change | None = None
    included: list[Pending] = field(default_factory=list)
    rejected: list[tuple[Pending, str]] = field(default_factory=list)
    left: list[Pending] = field(default_factory=list)


def form(register: Register, queue: Sequence[Pending], keys: RecentKeys | None = None) -> Batch:
    """Combine requests from ``queue`` into a change of ``register``, in order of arrival, until the
    change is full. Without ``keys``, no earlier idempotency key is known."""
    keys = keys or RecentKeys(register.position.version)
    batch = Batch()
    draft = Draft(register.refs, register.head)
    requests: list[Request] = []
    change_bytes = 0
    inline_bytes = 0
    carried_bytes = 0
    kind = ChangeKind.UPDATE
    for n, pending in enumerate(queue):
        asked = pending.submitted
        if asked.list_version is not None and asked.list_version < register.labeled:
            batch.rejected.append((pending, Reason.RELABELED.sentence()))
            continue
        # No search can change the answer to the creation of an existing repository.
        is_taken = asked.kind is ChangeKind.CREATE and register.exists
        if keys.outdate(asked) and not is_taken:
            batch.rejected.append((pending, Reason.SEARCH_OUTDATED.sentence()))
            continue

        if asked.kind not in _SHARED or pending.alone:
            if requests:
                batch.left += queue[n:]
                break
            _form_alone(register, draft, pending, batch)
            if batch.included:
                batch.left += queue[n + 1 :]
                return batch
            continue

        change_bytes += sum(len(update.ref) + UPDATE_BYTES for update in asked.request.updates)
        if asked.request.lfs:
            change_bytes += UPDATE_BYTES * len(asked.request.lfs.adds)
        inline_bytes += asked.inline_bytes
        carried_bytes += tiny_bytes(asked.request.packs)
        full = (
            len(requests) >= REQUESTS_PER_CHANGE_MAX
            or change_bytes > CHANGE_BYTES_MAX
            or inline_bytes > INLINE_TOTAL_BYTES_MAX
            or carried_bytes > CARRIED_BYTES_MAX
        )
        # If two first pushes use different object formats, the later push is deferred to the next
        # change and refused then.
        mixes_formats = register.takes_any_format and register.refuses_packs(
            [pack for each in (*requests, asked.request) for pack in each.packs]
        )
        # A second copy waits for the outcome of the first (D6).
        repeats = asked.searched_to is not None and any(
            each.key == asked.request.key for each in requests
        )
        if requests and (full or asked.kind is not kind or mixes_formats or repeats):
            batch.left += queue[n:]
            break

        request = _fit(register, draft, pending, batch)
        if request is not None:
            kind = asked.kind
            requests.append(request)
            batch.included.append(pending)
    if requests:
        batch.change = _change(register, kind, tuple(requests))
    return batch


def _change(
    register: Register, kind: ChangeKind, requests: tuple[Request, ...], name: str = ""
) -> Change:
    """Builds a change, including the digest of the register's value after the change (K6)."""
    voters = register.voters if name else None
    parts = (register.repository, register.position, kind, requests, name, voters)
    return Change(*parts, register.value_after(Change(*parts)))


def _form_alone(register: Register, draft: Draft, pending: Pending, batch: Batch) -> None:
    asked = pending.submitted
    request: Request | None = replace(asked.request, txn=pending.txn)
    creates = asked.kind is ChangeKind.CREATE
    deleted_meanwhile = asked.after not in (None, register.deleted_at_version)
    if asked.kind in _SHARED:
        request = _fit(register, draft, pending, batch)
    elif creates and register.exists:
        batch.rejected.append((pending, Reason.REPOSITORY_EXISTS.sentence(register.name)))
        return
    elif (creates or asked.kind is ChangeKind.DELETE) and deleted_meanwhile:
        batch.rejected.append(
            (pending, "a repository of this name was deleted a moment ago, try again")
        )
        return
    elif not creates and not register.exists and asked.kind not in ADMINISTRATIVE:
        batch.rejected.append((pending, Reason.REPOSITORY_ABSENT.sentence()))
        return
    if request is None:
        return

    change = _change(register, asked.kind, (request,), asked.name)
    needs_check = asked.kind in MAINTENANCE or asked.kind is ChangeKind.LOCK
    reason = register.refuses(change) if needs_check else None
    lock = request.lfs.locks if request.lfs else None
    if lock and other_spelling(lock.path, register.locks, asked.distinct_paths):
        reason = reason or "it is locked already, with another spelling"
    if reason:
        batch.rejected.append((pending, reason))
    else:
        batch.change = change
        batch.included.append(pending)


def _fit(register: Register, draft: Draft, pending: Pending, batch: Batch) -> Request | None:
    """Applies the acceptable part of a push to the draft, and returns it.
    Adds a rejected push to ``batch.rejected``."""
    asked = pending.submitted
    if not register.exists:
        batch.rejected.append((pending, Reason.REPOSITORY_ABSENT.sentence()))
        return None
    if asked.after not in (None, register.deleted_at_version):
        batch.rejected.append(
            (pending, "the repository was deleted and created again meanwhile: push again")
        )
        return None
    reason = register.refuses_format(asked.request)
    if reason:
        batch.rejected.append((pending, reason))
        return None
    is_outdated = (
        asked.request.marked != register.marked or asked.request.dropped != register.dropped
    )
    if is_outdated and (asked.request.updates or asked.request.packs):
        batch.rejected.append((pending, Reason.GC_BEGAN.sentence()))
        return None
    if asked.judged_locks and asked.judged_locks.is_outdated_by(register.locks):
        batch.rejected.append((pending, Reason.LOCKS_CHANGED.sentence()))
        return None

    fitting, refused = _sift(draft, asked.request, asked.judged_head)
    pending.rejections = tuple(refused)
    if refused and (asked.atomic or not fitting):
        _, first_reason = refused[0]
        batch.rejected.append((pending, first_reason))
        return None

    for update in fitting:
        draft.apply(update)
    head = asked.request.head if HEAD not in dict(refused) else None
    request = replace(
        asked.request, txn=pending.txn, updates=tuple(fitting), head=head or draft.head_after()
    )
    draft.point_head(request.head)
    return request


def _sift(
    draft: Draft, request: Request, judged_head: RefName | None
) -> tuple[list[RefUpdate], list[tuple[RefName, str]]]:
    """Splits a push into accepted and refused updates.
    Checks deletions first (so ``a/b`` can replace ``a``) and HEAD last."""
    trial = draft.copy()
    fitting: list[RefUpdate] = []
    refused: list[tuple[RefName, str]] = []
    seen: set[RefName] = set()
    unjudged = None if judged_head in (None, draft.head) else draft.head
    for update in sorted(request.updates, key=lambda update: not update.deletes):
        reason = "multiple updates for one ref" if update.ref in seen else trial.refuses(update)
        seen.add(update.ref)
        if not reason and update.ref == unjudged:
            reason = Reason.HEAD_MOVED.sentence()
        if reason:
            refused.append((update.ref, reason))
        else:
            trial.apply(update)
            fitting.append(update)
    reason = trial.refuses_head(request.head)
    if reason:
        refused.append((HEAD, reason))
    return fitting, refused

"""Remembers which refs and large files of one repository have failed, and decides when each is
tried again. This module does no I/O, and callers pass in the time.

Most hosts refuse a whole push for one ref, and say only in prose whether its name or its history
is the reason. Refs that have failed together are therefore split, until each has arrived or has
failed alone. Two budgets limit the waste, and an accepted push uses neither:

- The budget of pushes limits the number of failed attempts.
- The budget of bytes limits how often refused history is uploaded, under whichever ref.

A host reports a locked ref or an incident of its own in the same form as a rule. So a refusal
counts as lasting only when it has been repeated, and the ref that met it first is tried again soon.
Those attempts leave the reserve of bytes to a rewrite, unless another ref has already used it.

Only the sender remembers this. Another node, or a changed record, begins afresh.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from itertools import takewhile
from math import inf
from operator import eq

from cachetools import FIFOCache

from node.common.ports.mirrors import MirrorFailed, RefWrite
from node.protocol.model.ids import ZERO_OID, Digest, Oid

PAUSE_S_MIN = 10.0
PAUSE_S_MAX = 1800.0
"""Also the time in which the budget of bytes allows one upload of all refused history."""
REFUSALS_TO_LAST = 3
"""A refusal of new history counts as lasting when it has been seen this often."""
SMALL_BYTES = 16 * 1024
"""A push of this size costs little more than an empty one, so it counts only as a push."""
PUSHES_MAX = 32
PUSH_EVERY_S = 30.0
"""The budget of pushes holds ``PUSHES_MAX``, and gains one in this time."""
SEARCH_COST = 0.05
"""The part of a push that an attempt costs if it has only searched the history here."""
PIECE_BYTES = 500 * 1024**2
"""GitHub accepts 2 GiB in one push. A piece is measured as it is stored, and grows if the bases of
its deltas are in other pieces."""
FILES_MAX = 1000


@dataclass(slots=True)
class FailedRef:
    write: RefWrite
    first_at: float
    piece_bytes: int
    error: MirrorFailed | None = None
    """``None`` if the ref was not tried, because it may share history with a refused one."""
    group: str = ""
    """Refs with the same value are tried together. It is the name of the first of them."""
    attempts: int = 0
    refusals: int = 0
    """The attempts whose cause was not transient."""
    refused_at: float = inf
    """When the first of those ended."""
    has_new_history: bool = False
    """Whether its first attempt repeated nothing that had been refused under another ref."""
    is_alone: bool = False
    """Whether it has failed by itself, so that the error is certainly its own."""
    refused: Oid = ZERO_OID
    """The last value that was pushed in vain, or the one that has replaced it in a rewrite."""
    is_rewritten: bool = False
    """Whether a part of its history was replaced after its last attempt."""
    size_bytes: int = 0
    missing: Collection[Digest] = ()
    """The large files of its history that the repository lacks."""
    again_at: float = -inf

    @property
    def is_large(self) -> bool:
        return self.size_bytes > SMALL_BYTES

    @property
    def is_transient(self) -> bool:
        """Whether it has failed by itself, for a cause that usually ends without a person."""
        return self.is_alone and self.error is not None and self.error.cause.is_transient

    @property
    def may_pass(self) -> bool:
        """Whether it has failed by itself, with a refusal that does not count as lasting yet."""
        if not self.is_alone or self.error is None or self.is_transient or self.is_rewritten:
            return False
        is_too_large = self.error.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE
        return self.has_new_history and self.refusals < REFUSALS_TO_LAST and not is_too_large


@dataclass(frozen=True, slots=True)
class FailedFile:
    error: MirrorFailed
    path: str
    first_at: float
    again_at: float


class Failures:
    def __init__(self) -> None:
        self.refs: dict[str, FailedRef] = {}
        self.files = FIFOCache[Digest, FailedFile](FILES_MAX)
        self._pushes_full_at = -inf
        self._bytes_full_at = -inf
        """Each budget is kept as the time at which it is full again."""

    def next_group(self, writes: Mapping[str, RefWrite], head: str, now: float) -> list[RefWrite]:
        """Returns the failed writes to try together now, if any."""

        def rank(each: FailedRef) -> tuple[float, ...]:
            # The smallest history is the least likely to contain what was refused.
            turn = (each.again_at, each.size_bytes) if each.is_large else (each.attempts,)
            return each.write.ref != head, each.is_large, *turn

        failed = [each for ref, each in self.refs.items() if writes.get(ref) == each.write]
        due = [each for each in failed if self._is_due(each, head, now)]
        if not due:
            return []
        group = min(due, key=rank).group
        return sorted(writes[each.write.ref] for each in due if each.group == group)

    def refused_values(self, *, alone: bool) -> set[Oid]:
        """Returns the values that were pushed in vain, or only those that were pushed alone."""
        values = {each.refused for each in self.refs.values() if each.is_alone or not alone}
        return values - {ZERO_OID}

    def piece_bytes(self, writes: Sequence[RefWrite]) -> int:
        limits = (self.refs[each.ref].piece_bytes for each in writes if each.ref in self.refs)
        return min(limits, default=PIECE_BYTES)

    def has_pushes(self, now: float) -> bool:
        return self._pushes_full_at - now <= (PUSHES_MAX - 1) * PUSH_EVERY_S

    def is_head_due(self, head: str, now: float) -> bool:
        return head in self.refs and self._is_due(self.refs[head], head, now)

    def is_file_paused(self, file: Digest, now: float) -> bool:
        return file in self.files and now < self.files[file].again_at

    def on_accepted(self, write: RefWrite, now: float) -> None:
        failed = self.refs.pop(write.ref, None)
        if failed is None:
            return
        self._spend_pushes(-2 * SEARCH_COST, now)
        if failed.error and failed.is_large:
            # The refs that were held may have waited for this history, so they are measured again.
            for each in self.refs.values():
                if not each.is_alone:
                    each.size_bytes = 0

    def on_extended(self, write: RefWrite) -> None:
        """Notes that a failed branch has more commits, and so still has what was refused."""
        failed = self.refs[write.ref]
        failed.write = write
        if not failed.is_large:
            failed.again_at = -inf

    def on_rewritten(self, write: RefWrite, now: float) -> None:
        """Notes that a failed ref has kept only a part of its history, which may be acceptable."""
        failed = self.refs[write.ref]
        failed.write = write
        failed.refused = write.new
        failed.is_rewritten = True
        if not failed.is_transient:
            failed.again_at = min(failed.again_at, now)

    def on_held(self, writes: Sequence[RefWrite], size_bytes: int, now: float) -> None:
        """Notes that these writes were not tried, because they would repeat refused history."""
        first, *others = self._split(writes, now)
        if not others:
            first.size_bytes = size_bytes
            if not first.is_alone:
                first.piece_bytes = min(each.piece_bytes for each in self.refs.values())
        self._spend_pushes(SEARCH_COST, now)

    def on_failed(
        self, errors: Mapping[RefWrite, MirrorFailed], attempt: Attempt, now: float
    ) -> None:
        """Notes which writes of an attempt have failed."""
        for failed in self._split(sorted(errors), attempt.began_at):
            error = errors[failed.write]
            is_same_outage = failed.is_transient and error.cause.is_transient
            is_paid_for = is_same_outage or (failed.may_pass and self._has_reserve(now))
            if not failed.attempts:
                failed.has_new_history = not attempt.repeated_share
            if not error.cause.is_transient:
                failed.refusals += 1
                failed.refused_at = min(failed.refused_at, now)
            failed.error = error
            failed.is_rewritten = False
            failed.attempts += 1
            failed.piece_bytes = attempt.piece_bytes
            failed.is_alone = len(attempt.writes) == 1
            if attempt.size_bytes:
                failed.refused = failed.write.new
            if failed.is_alone:
                failed.size_bytes = attempt.size_bytes
                failed.missing = attempt.missing
                failed.again_at = now + _pause_s_of(failed, error, now)
            if failed.is_large and not is_paid_for:
                self._spend_bytes(attempt.repeated_share, now)
        is_for_file = any(error.file for error in errors.values())
        self._spend_pushes(SEARCH_COST if is_for_file else 1, now)

    def on_file_failed(self, error: MirrorFailed, path: str, began_at: float, now: float) -> None:
        assert error.file
        earlier = self.files.get(error.file)
        is_outage = error.cause.is_transient
        if earlier and (is_outage or not earlier.error.cause.is_transient):
            first_at = earlier.first_at
        else:
            first_at = began_at if is_outage else now
        again_at = now + _pause_s(error, now - first_at)
        self.files[error.file] = FailedFile(error, path, first_at, again_at)
        self._spend_pushes(1, now)

    def _is_due(self, failed: FailedRef, head: str, now: float) -> bool:
        own_error = failed.error if failed.is_alone else None
        is_head = failed.write.ref == head
        if now < failed.again_at:
            return False
        if own_error and own_error.file and self.is_file_paused(own_error.file, now):
            return False
        if not failed.is_large:
            return is_head or self.has_pushes(now)
        if failed.is_transient or (failed.may_pass and failed.refusals == 1):
            return True
        # Retries leave one upload for the default branch, and for refs that may be acceptable.
        may_be_acceptable = failed.may_pass or failed.is_rewritten or not own_error
        if is_head or may_be_acceptable:
            return self._has_reserve(now)
        return self._bytes_full_at <= now

    def _has_reserve(self, now: float) -> bool:
        return self._bytes_full_at <= now + PAUSE_S_MAX

    def _split(self, writes: Sequence[RefWrite], now: float) -> list[FailedRef]:
        """Records sorted writes as two groups."""
        new = [each for each in writes if each.ref not in self.refs]
        for write in new:
            self.refs[write.ref] = FailedRef(write, now, PIECE_BYTES)
        # New refs bring their own pushes, so that they do not wait for the older ones' retries.
        self._spend_pushes(-min(2 * len(new), PUSHES_MAX), now)

        boundary = _boundary([each.ref for each in writes])
        for group in (writes[:boundary], writes[boundary:]):
            for write in group:
                self.refs[write.ref].group = group[0].ref
        return [self.refs[each.ref] for each in writes]

    def _spend_pushes(self, count: float, now: float) -> None:
        full_at = max(self._pushes_full_at, now) + count * PUSH_EVERY_S
        self._pushes_full_at = min(full_at, now + PUSHES_MAX * PUSH_EVERY_S)

    def _spend_bytes(self, share: float, now: float) -> None:
        if share:
            self._bytes_full_at = max(self._bytes_full_at, now) + share * PAUSE_S_MAX
        else:
            self._bytes_full_at = max(self._bytes_full_at, now + PAUSE_S_MAX)


@dataclass(slots=True)
class Attempt:
    """One attempt to write some refs together."""

    writes: Sequence[RefWrite]
    began_at: float
    piece_bytes: int
    size_bytes: int = 0
    """The size of the history that the target lacks, once a push of it has failed."""
    repeated_share: float = 0.0
    """The part of all refused history that it uploads again."""
    missing: Collection[Digest] = ()

    @property
    def tips(self) -> set[Oid]:
        return {each.new for each in self.writes} - {ZERO_OID}


def _pause_s(error: MirrorFailed, failing_s: float) -> float:
    """The pause doubles during an outage. A refusal gets four attempts in the first hour."""
    growth = 1 if error.cause.is_transient else 15
    return min(PAUSE_S_MIN + growth * failing_s, PAUSE_S_MAX)


def _pause_s_of(failed: FailedRef, error: MirrorFailed, now: float) -> float:
    if error.file:
        return 0.0  # the file has its own pause
    if not error.cause.is_transient:
        is_costly = failed.is_large and not failed.may_pass
        return PAUSE_S_MAX if is_costly else _pause_s(error, now - failed.refused_at)
    failing_s = now - failed.first_at
    return _pause_s(error, failing_s) if failed.is_large else min(1 + failing_s, PAUSE_S_MAX)


def _boundary(refs: Sequence[str]) -> int:
    """Returns where sorted names differ most, because hosts protect refs by their prefixes."""

    def rank(at: int) -> tuple[int, int]:
        shared = takewhile(bool, map(eq, refs[at - 1], refs[at], strict=False))
        return sum(shared), abs(2 * at - len(refs))

    return min(range(1, len(refs)), key=rank, default=0)

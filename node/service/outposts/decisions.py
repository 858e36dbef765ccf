"""Reconciliation of an outpost with its home (H1 to H5, H7, H8, H10). Each step in ``Ends`` returns
one atomic push.

A ref has three values: at home, at the outpost, and the *common* value, which is the last outpost
value seen by home. A ref has moved at home or at the outpost if its value there differs from the
common value.

    send     home applies the outpost's moves or stores them as conflict refs, and lists the moves
             in a receipt
    record   the outpost copies home's receipt, and stores the listed values as the new common
             values
    follow   the outpost adopts home's value for each ref that has not moved at the outpost

Every push requires the last receipt that its job read, and each receipt is unique. A job therefore
fences all earlier jobs by writing a new receipt to both repositories. It does so when it starts
(``claim``), and again after each unknown outcome.

``outposts/reconciler.py`` reads both ends, checks ancestry with git, and makes the pushes.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.outpost_refs import (
    Policy,
    common_ref,
    conflict_refs,
    is_kept,
    oid_of,
    receipt_ref,
)
from node.protocol.model.refs import Draft, RefTable
from node.protocol.model.register import Register

Contains = Callable[[Oid, Oid], bool]
"""Whether the second commit is in the history of the first commit."""


class Verdict(Enum):
    FOLLOW = "follow"
    """The outpost adopts the home repository's value."""
    SEND = "send"
    """The home repository adopts the outpost's value."""
    CONFLICT = "conflict"
    """The ref has moved both at the outpost and at home, so the conflict policy applies."""


class Values(NamedTuple):
    """One ref's home, outpost and common values.
    A value is ``ZERO_OID`` if the ref does not exist in that place."""

    ref: RefName
    home: Oid
    outpost: Oid
    common: Oid

    @property
    def equal(self) -> bool:
        return self.home == self.outpost == self.common

    @property
    def has_ancestry(self) -> bool:
        """Whether the home and outpost values can be compared by ancestry.
        This is false for tags and for deleted refs."""
        return ZERO_OID not in (self.home, self.outpost) and not self.ref.startswith("refs/tags/")


def compare(values: Values, contains: Contains) -> Verdict:
    _, home, outpost, common = values
    # The outpost has no change of its own, so it takes home's value (H4).
    if outpost in (common, home):
        return Verdict.FOLLOW
    if home == common:  # only the outpost has moved (H4)
        return Verdict.SEND
    if values.has_ancestry:
        if contains(home, outpost):
            return Verdict.FOLLOW
        if contains(outpost, home) and (common == ZERO_OID or contains(home, common)):
            return Verdict.SEND
    return Verdict.CONFLICT


class Processed(NamedTuple):
    """An outpost's ref value, recorded after the home repository has processed it."""

    ref: RefName
    oid: Oid
    at_ms: int
    """When the value was pushed to the outpost, for ``last-writer-wins`` (H10)."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """Lists the outpost's ref values that the home repository has processed.
    It is stored as a blob at ``receipt_ref``."""

    number: int = 0
    """Increases with every receipt, so a compare-and-set never mistakes a later receipt for an
    earlier one (H7)."""
    job: str = ""
    files_version: int = 0
    """All large files up to this version of the outpost have been copied to its home (H9)."""
    processed: tuple[Processed, ...] = ()
    object_format: ObjectFormat = ObjectFormat.SHA1
    """The object format of both repositories. It is not stored in the receipt's blob."""

    @property
    def content(self) -> bytes:
        lines = (f"{ref} {oid} {at_ms}" for ref, oid, at_ms in self.processed)
        return "\n".join((f"{self.number} {self.job} {self.files_version}", *lines)).encode()

    @property
    def oid(self) -> Oid:
        return self.object_format.oid_of(b"blob", self.content)

    @classmethod
    def parse(cls, content: bytes, object_format: ObjectFormat) -> Receipt:
        header, *lines = (line.split(" ") for line in content.decode().split("\n"))
        number, job, files_version = header
        processed = tuple(
            Processed(RefName(ref), Oid(oid), int(at_ms)) for ref, oid, at_ms in lines
        )
        return cls(int(number), job, int(files_version), processed, object_format)


class Push(NamedTuple):
    """One atomic push to either the outpost or its home repository."""

    updates: tuple[RefUpdate, ...]
    receipt: Receipt | None = None
    """The receipt that the push writes, if any."""
    note: str = ""
    """See ``Request.note``."""


@dataclass(frozen=True, slots=True)
class Ends:
    """The state of the outpost and its home repository, as read by one job.
    The job reads the outpost first."""

    region: str
    policy: Policy
    outpost: Register
    home: Register
    receipt: Receipt
    """The receipt stored at home."""

    def values(self, ref: RefName) -> Values:
        refs = self.outpost.refs
        return Values(
            ref, oid_of(self.home.refs, ref), oid_of(refs, ref), oid_of(refs, common_ref(ref))
        )

    @property
    def receipt_ref(self) -> RefName:
        return receipt_ref(self.outpost.repository)

    @property
    def recorded(self) -> bool:
        """Whether the home repository's receipt has been copied to the outpost.
        Until then, common values are stale (H8)."""
        at_home = oid_of(self.home.refs, self.receipt_ref)
        at_outpost = oid_of(self.outpost.refs, self.receipt_ref)
        return at_home in (ZERO_OID, at_outpost)

    def claimed_by(self, job: str) -> bool:
        return self.receipt.job == job

    def claim(self, job: str) -> Push:
        """Returns a push that writes a new receipt for ``job`` to the home repository."""
        receipt = Receipt(self.receipt.number + 1, job, self.receipt.files_version)
        return self._with_receipt((), receipt)

    def record(self) -> Push:
        """Returns a push that copies home's receipt to the outpost. It does not touch branches,
        which may have moved. It checks even unchanged common values, because a ``follow`` step may
        have updated them since the outpost was read."""
        refs = self.outpost.refs
        name = self.receipt_ref
        updates = (
            RefUpdate(common_ref(ref), self.values(ref).common, oid)
            for ref, oid, _ in self.receipt.processed
        )
        copy_receipt = RefUpdate(name, oid_of(refs, name), self.receipt.oid)
        return Push((*updates, copy_receipt), self.receipt)

    def send(
        self,
        pushed_ms: Mapping[RefName, int],
        home_ms: Mapping[RefName, int],
        refused: Collection[RefName],
        contains: Contains,
    ) -> Push:
        """Returns the push to the home repository. ``pushed_ms`` maps each ref to send to the time
        of its last move at the outpost. ``home_ms`` gives the time of each ref's last move at home,
        for ``last-writer-wins`` conflicts. ``refused`` lists the refs that must not be updated at
        home (H6)."""
        draft = Draft(self.home.refs, self.home.head)
        updates: list[RefUpdate] = []
        moved = map(self.values, pushed_ms)
        deletions_first = sorted(moved, key=lambda each: each.outpost != ZERO_OID)
        for values in deletions_first:
            ref = values.ref
            verdict = compare(values, contains)
            later = (
                verdict is Verdict.CONFLICT
                and self.policy == "last-writer-wins"
                and pushed_ms[ref] > home_ms[ref]
            )
            # Check home's old value, so no push at home is lost (H1).
            move = RefUpdate(ref, values.home, values.outpost)
            has_priority = verdict is Verdict.SEND or later
            wins = has_priority and ref not in refused and not draft.refuses(move)
            if wins:
                draft.apply(move)
                updates.append(move)
            if later or not wins:  # store the losing value in the same push (H3)
                updates += self._keep(draft, ref, values.home if wins else values.outpost)

        processed = tuple(
            Processed(ref, self.values(ref).outpost, at_ms) for ref, at_ms in pushed_ms.items()
        )
        files_version = self.outpost.position.version
        receipt = Receipt(self.receipt.number + 1, self.receipt.job, files_version, processed)
        return self._with_receipt(updates, receipt)

    def _keep(self, draft: Draft, ref: RefName, loser: Oid) -> list[RefUpdate]:
        if loser == ZERO_OID:
            return []
        return keep_value(draft, self.home.refs, conflict_refs(self.region, ref, loser), loser)

    def _with_receipt(self, updates: Iterable[RefUpdate], receipt: Receipt) -> Push:
        name = self.receipt_ref
        receipt = replace(receipt, object_format=self.home.object_format)
        # Require the receipt read by this job, so that the push fails if a later job has replaced
        # the receipt (H5).
        return Push((*updates, RefUpdate(name, oid_of(self.home.refs, name), receipt.oid)), receipt)

    def follow(self, refs: Iterable[RefName], contains: Contains) -> Push | None:
        """Return the push that copies home's values to the outpost.
        A blocked ref waits until the blocking ref is sent."""
        draft = Draft(self.outpost.refs, self.outpost.head)
        updates: list[RefUpdate] = []
        deletions_first = sorted(map(self.values, refs), key=lambda each: each.home != ZERO_OID)
        for values in deletions_first:
            if values.equal or compare(values, contains) is not Verdict.FOLLOW:
                continue
            if self.holds(values, contains):
                continue
            # Check the old value, so no outpost push is lost (H2).
            move = RefUpdate(values.ref, values.outpost, values.home)
            if not draft.refuses(move):
                draft.apply(move)
                move_common = RefUpdate(common_ref(values.ref), values.common, values.home)
                updates += _moving((move, move_common))

        receipt = oid_of(self.outpost.refs, self.receipt_ref)
        fence = [] if receipt == ZERO_OID else [RefUpdate(self.receipt_ref, receipt, receipt)]
        return Push((*updates, *fence)) if updates else None

    def holds(self, values: Values, contains: Contains) -> bool:
        """Whether the outpost must keep its ref value, until someone merges the value at home or
        deletes the conflict ref."""
        _, home, outpost, _ = values
        if self.policy != "manual" or home == outpost:
            return False
        if not is_kept(self.home.refs, self.region, values.ref, outpost):
            return False
        if not values.has_ancestry:
            return True
        return not (contains(home, outpost) or contains(outpost, home))


def keep_value(draft: Draft, home: RefTable, names: Iterable[RefName], oid: Oid) -> list[RefUpdate]:
    """Stores the value under the first of the names that is free, unless an earlier one has it."""
    for name in names:
        if oid_of(home, name) == oid:
            break
        update = RefUpdate(name, ZERO_OID, oid)
        if not draft.refuses(update):
            draft.apply(update)
            return [update]
    return []


def _moving(updates: Iterable[RefUpdate]) -> list[RefUpdate]:
    return [update for update in updates if update.old != update.new]

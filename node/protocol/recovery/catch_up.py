"""Catch-up (R2): which changes in a peer's history can be trusted, and which of their objects are
needed.

Objects are fetched first. The digest chain and the certificates are verified before a change is
trusted. Only a higher committed version is ever adopted, never merely a different one. ``promised``
and ``accepted`` never change (see ``acceptor.CommitOp``). A node that is far behind fetches a
snapshot (``snapshot.py``), and backfills the history later.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from node.protocol.messages import HistoryEntry, HistoryPage
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register


class HistoryRefused(Exception):
    """A peer's history cannot be verified, or does not continue the local history.
    If ``divergent`` is set, raise an alarm."""

    def __init__(self, reason: str, *, divergent: bool = False) -> None:
        super().__init__(reason)
        self.divergent = divergent


@dataclass(frozen=True, slots=True)
class Step:
    """One change to catch up on.
    ``needs_objects`` is false if a later deletion removed the change's objects."""

    change: Change
    certificate: Certificate | None
    needs_objects: bool


def steps(
    here: Position,
    page: HistoryPage,
    flaw: Callable[[Change, Certificate], str | None],
    known_committed: Collection[Position] = (),
) -> list[Step]:
    """Return the leading changes of ``page`` that are provably committed. A certificate or a
    position in ``known_committed`` proves one change, and the digest chain then proves all earlier
    ones. ``known_committed`` comes from verified claims, prepares, votes and statuses. It is needed
    if a coordinator failed before any voter received the certificate (V2).

    Raises:
        HistoryRefused: if the chain does not start at ``here``, or a certificate is flawed.
    """
    position = here
    out: list[Step] = []
    proved = 0
    for entry in page.entries:
        if entry.change.position.version <= here.version:
            _same_as_ours(here, entry)
            continue
        if entry.change.base != position:
            divergent = entry.change.base.version == position.version
            raise HistoryRefused(
                f"a peer's change is based on {entry.change.base}, not on {position}",
                divergent=divergent,
            )
        position = entry.change.position
        needs_objects = position.version > page.deleted_at_version
        out.append(Step(entry.change, entry.certificate, needs_objects))

        if entry.certificate is not None:
            if entry.certificate.position != position:
                raise HistoryRefused(
                    f"the certificate of version {position.version} has the wrong digest",
                    divergent=True,
                )
            reason = flaw(entry.change, entry.certificate)
            if reason:
                raise HistoryRefused(
                    f"the certificate of version {position.version} is invalid: {reason}"
                )
            proved = len(out)
        elif position in known_committed:
            proved = len(out)
    return out[:proved]


def deciders(here: Register, entries: Sequence[HistoryEntry]) -> dict[Position, VoterSet]:
    """Maps each base from ``here`` on to the voter set that decided the next change (P12).
    A creation names its own voters."""
    found: dict[Position, VoterSet] = {}
    voters = here.voters
    for entry in entries:
        change = entry.change
        if change.base.version < here.position.version:
            continue
        if not change.base.version:
            voters = change.voters or change.voters_before(voters)
        found[change.base] = voters
        handover = change.handover
        voters = handover.new if handover else voters
    return found


def leading_to(
    repository: RepoId, last: Position, entries: Sequence[HistoryEntry]
) -> list[HistoryEntry]:
    """Returns ``entries``. Raises ``HistoryRefused`` unless they form a chain up to the committed
    position ``last`` (K10)."""
    if not entries:
        raise HistoryRefused(f"the peer does not have version {last.version}")
    for entry in reversed(entries):
        change = entry.change
        proof = entry.certificate or change
        if change.repository != repository or change.position != last or proof.position != last:
            raise HistoryRefused(f"the peer's history does not lead to {last}")
        last = change.base
    return list(entries)


def _same_as_ours(here: Position, entry: HistoryEntry) -> None:
    position = entry.change.position
    if position.version == here.version and position != here:
        raise HistoryRefused(
            f"a peer committed {position}, but this node committed {here}", divergent=True
        )

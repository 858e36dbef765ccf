"""Checks that a refused push is never visible, and that no push makes two changes.

Every push creates new commits, so a commit's ID identifies its push. This check therefore needs no
versions or transaction IDs, and it also covers repositories that are renamed, or deleted and
recreated.
"""

from collections.abc import Iterable, Mapping, Sequence

from tests.longruns.nemesis.checks.chains import Change, Fault, Violation
from tests.longruns.nemesis.history import ZERO, Kind, Operation


def check_pushes(
    operations: Sequence[Operation], chains: Mapping[str, Sequence[Change]]
) -> list[Violation]:
    """``chains`` has the final history of each repository."""
    written: dict[str, list[str]] = {}
    for name, chain in chains.items():
        for change in chain:
            for request in change.requests:
                for oid in {update.new for update in request.updates}:
                    written.setdefault(oid, []).append(f"{name} at version {change.version}")
    read = {oid: each for each in reversed(operations) for _, oid in each.value or ()}
    return [
        found
        for each in operations
        if each.kind is Kind.PUSH
        for found in _violations(each, written, read)
    ]


def _violations(
    push: Operation, written: Mapping[str, list[str]], read: Mapping[str, Operation]
) -> Iterable[Violation]:
    oid = next((update.new for update in push.updates if update.new != ZERO), None)
    places = written.get(oid, [])
    reason = f"\n  told: {push.reason}" if push.reason else ""
    story = "".join(
        [
            f"{push}",
            reason,
            *(f"\n  {post}" for post in push.posts),
        ]
    )
    if len(places) > 1:
        yield Violation(Fault.APPLIED_TWICE, f"in {' and '.join(places)}: {story}")
    if not push.may_have_effect and (places or oid in read):
        where = f"in {places[0]}" if places else f"read by #{read[oid].number}"
        yield Violation(Fault.REFUSED_VISIBLE, f"{where}: {story}")

"""A node accepts only proven changes that extend its own history.
A divergent history is never treated as newer (R2)."""

from dataclasses import replace

import pytest

from node.protocol.messages import HistoryEntry, HistoryPage
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.recovery.catch_up import HistoryRefused, steps
from tests.simulation.scenarios.values import REPOSITORY, founding_certificate, genuine
from tests.support.values.machines import BASE, VOTERS, change

ONE = change("t1", packed=True)
TWO = change("t2", ONE.position)
THREE = change("t3", TWO.position)


def flaw(_: Change, certificate: Certificate) -> str | None:
    return certificate.flaw(VOTERS, genuine)


def page(
    *changes: Change, without: tuple[Change, ...] = (), deleted_at_version: int = 0
) -> HistoryPage:
    entries = tuple(
        HistoryEntry(each, None if each in without else founding_certificate(each, VOTERS), 0)
        for each in changes
    )
    return HistoryPage(REPOSITORY, entries, changes[-1].position, deleted_at_version)


def test_a_certified_chain_is_learned_in_order() -> None:
    assert [step.change for step in steps(BASE, page(ONE, TWO, THREE), flaw)] == [ONE, TWO, THREE]


def test_a_certificate_proves_history_only_up_to_its_own_change() -> None:
    assert [
        step.change for step in steps(BASE, page(ONE, TWO, THREE, without=(ONE, THREE)), flaw)
    ] == [ONE, TWO]
    assert steps(BASE, page(ONE, without=(ONE,)), flaw) == []


def test_a_committed_position_proves_all_earlier_changes() -> None:
    """A failing coordinator may lose a certificate, so the position in a prepare (V2) or promise
    also proves a commit."""
    uncertified = page(ONE, TWO, without=(ONE, TWO))
    assert [step.change for step in steps(BASE, uncertified, flaw, [ONE.position])] == [ONE]
    assert [step.change for step in steps(BASE, uncertified, flaw, [TWO.position])] == [ONE, TWO]
    assert steps(BASE, uncertified, flaw, [change("other").position]) == []


def test_already_known_changes_are_skipped() -> None:
    assert [step.change for step in steps(ONE.position, page(ONE, TWO), flaw)] == [TWO]


def test_a_different_digest_at_the_local_version_is_a_divergence() -> None:
    with pytest.raises(HistoryRefused) as refused:
        steps(change("other").position, page(ONE, TWO), flaw)
    assert refused.value.divergent


def test_a_different_digest_at_the_local_version_raises_an_alarm_even_without_newer_changes() -> (
    None
):
    with pytest.raises(HistoryRefused) as refused:
        steps(change("other").position, page(ONE), flaw)
    assert refused.value.divergent


def test_history_that_skips_a_version_is_refused() -> None:
    with pytest.raises(HistoryRefused) as refused:
        steps(BASE, page(TWO), flaw)
    assert not refused.value.divergent


def test_history_with_a_different_base_is_refused_as_divergent() -> None:
    with pytest.raises(HistoryRefused) as refused:
        steps(BASE, page(ONE, change("t3", change("other").position)), flaw)
    assert refused.value.divergent


def test_an_invalid_certificate_is_refused() -> None:
    entry = page(ONE).entries[0]
    assert entry.certificate is not None
    forged = replace(
        entry, certificate=replace(entry.certificate, votes=entry.certificate.votes[:1])
    )
    with pytest.raises(HistoryRefused, match="is invalid"):
        steps(BASE, replace(page(ONE), entries=(forged,)), flaw)
    other = replace(entry, certificate=founding_certificate(change("other"), VOTERS))
    with pytest.raises(HistoryRefused, match="the wrong digest"):
        steps(BASE, replace(page(ONE), entries=(other,)), flaw)


def test_changes_that_precede_a_deletion_need_no_objects() -> None:
    proved = steps(BASE, page(ONE, TWO, THREE, deleted_at_version=3), flaw)
    assert [step.needs_objects for step in proved] == [False, False, True]

"""Checks that no interleaving of cluster founding and operator mistakes breaks an invariant, and that each rule is needed."""

import pytest

from node.membership import recall
from node.protocol.recovery import founding as rules
from node.protocol.recovery.epochs import MemberState
from tests.simulation.exhaustive import founding
from tests.simulation.exhaustive.founding import BOUNDS, Bound, Broken, Explorer

GROWTH = Bound("", founders=1, emptied=1, returned=1)
LATE = Bound("", emptied=2, returned=1, pushes=1)


@pytest.mark.parametrize("bound", [GROWTH, LATE])
def test_a_small_search_finds_no_violation(bound):
    explorer = Explorer(bound)
    assert explorer.run() > 1000
    assert all(explorer.steps[step] for step in ("fence", "rejoin", "push"))


@pytest.mark.slow
def test_two_clusters_interfere_with_each_other_unless_founders_are_compared(monkeypatch):
    for module in ("node.protocol.recovery.founding", "node.peers.identity", "node.membership.recall"):
        monkeypatch.setattr(f"{module}.foreign", lambda own, other: False)
    with pytest.raises(Broken, match=r"intact directory is fenced|two clusters vote"):
        Explorer(Bound("", writable=False, emptied=3, returned=1, pushes=0)).run()


@pytest.mark.slow
def test_an_intact_node_is_wrongly_fenced_if_founding_has_no_second_round():
    with pytest.raises(Broken, match="intact directory is fenced"):
        Explorer(BOUNDS["first-start"]._replace(pushes=0), confirms=False).run()


def test_wiped_nodes_form_a_second_cluster_if_no_membership_file_is_saved(monkeypatch):
    monkeypatch.setattr(founding._Folder, "record", None)
    with pytest.raises(Broken, match="a second cluster"):
        Explorer(GROWTH).run()


def test_the_real_journal_is_fenced_if_an_empty_journal_counts_as_evidence(monkeypatch):
    monkeypatch.setattr(rules, "has_been_member", lambda epoch, record: record.state is not MemberState.NEW)
    with pytest.raises(Broken, match="intact directory is fenced"):
        Explorer(LATE).run()


def test_a_restored_founder_forks_the_history_without_its_saved_node_list(monkeypatch):
    async def do_nothing(*_):
        pass

    monkeypatch.setattr(recall, "_lacks_growth", lambda *_: False)
    monkeypatch.setattr(recall, "_save_nodes", do_nothing)
    with pytest.raises(Broken, match="two histories"):
        Explorer(GROWTH).run()

"""Checks that cluster founding is safe in every interleaving, even with operator mistakes, and that
each rule is needed."""

import pytest

from node.cluster.membership import recall
from node.protocol.recovery import founding as rules
from node.protocol.recovery.epochs import MemberState
from tests.simulation.exhaustive import founding
from tests.simulation.exhaustive.founding import BOUNDS, Bound, Broken, Explorer

GROWTH = Bound("", founders=1, emptied=1, returned=1)
LATE = Bound("", emptied=2, returned=1, pushes=1)


@pytest.mark.parametrize("bound", [GROWTH, LATE, LATE._replace(writable=False)])
def test_a_small_search_finds_no_violation(bound):
    explorer = Explorer(bound)
    assert explorer.run() > 1000
    assert all(explorer.steps[step] for step in ("fence", "rejoin", "push"))


@pytest.mark.slow
def test_two_clusters_interfere_with_each_other_unless_founders_are_compared(monkeypatch):
    for module in (
        "node.protocol.recovery.founding",
        "node.cluster.peers.identity",
        "node.cluster.membership.recall",
    ):
        monkeypatch.setattr(f"{module}.foreign", lambda own, other: False)
    with pytest.raises(Broken, match=r"intact directory is fenced|two clusters vote"):
        Explorer(Bound("", writable=False, permits=True, emptied=3, returned=1, pushes=0)).run()


@pytest.mark.slow
def test_skipping_the_second_founding_round_fences_a_healthy_node():
    with pytest.raises(Broken, match="intact directory is fenced"):
        Explorer(BOUNDS["first-start"]._replace(pushes=0), confirms=False).run()


def test_wiped_nodes_form_a_second_cluster_if_no_membership_file_is_saved(monkeypatch):
    monkeypatch.setattr(founding._Folder, "record", None)
    with pytest.raises(Broken, match="a second cluster"):
        Explorer(GROWTH).run()


def test_nodes_with_read_only_keys_form_a_second_cluster_if_they_need_no_permit(monkeypatch):
    bound = Bound("", writable=False, emptied=3, returned=1, pushes=0)
    Explorer(bound).run()
    always = property(lambda _: True, lambda *_: None)
    monkeypatch.setattr(founding._Folder, "may_found", always, raising=False)
    with pytest.raises(Broken, match="a second cluster"):
        Explorer(bound).run()


def test_remembering_an_empty_journal_wrongly_fences_the_real_journal(monkeypatch):
    monkeypatch.setattr(
        rules, "has_been_member", lambda epoch, record: record.state is not MemberState.NEW
    )
    with pytest.raises(Broken, match="intact directory is fenced"):
        Explorer(LATE).run()


def test_history_forks_if_founders_do_not_save_the_node_list(monkeypatch):
    async def do_nothing(*_):
        pass

    monkeypatch.setattr(recall, "_lacks_growth", lambda *_: False)
    monkeypatch.setattr(recall, "_save_nodes", do_nothing)
    with pytest.raises(Broken, match="two histories"):
        Explorer(GROWTH).run()

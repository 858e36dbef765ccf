"""``verify`` asks about a repository by itself only if the nodes' lists of copies leave a doubt."""

from dataclasses import replace

import pytest

from node.cli.client.rest import NodeSilent
from node.cli.diagnose import verify
from node.protocol.model.ids import ORIGIN, Position
from node.protocol.model.quorum import VoterSet
from node.service.repositories.snapshot_reports import Copy

VOTERS = VoterSet.of(("a", "b", "c"))
AT = Position(2, "1" * 64)
COPY = Copy("acme/web", "Acme/Site", "live", AT, VOTERS, unrestored=False, is_current=True)
OTHER = replace(COPY, id="acme/zoo", name="acme/zoo")
ABSENT = replace(COPY, position=ORIGIN, is_current=False)


def compared(monkeypatch, **lists):
    def all_copies(node):
        for copy in lists[node]:
            if copy is None:
                raise NodeSilent("it has stopped", sent=False)
            yield copy

    monkeypatch.setattr(verify, "all_copies", all_copies)
    agreeing = []
    doubtful = list(verify._doubtful([{"id": it, "url": it} for it in lists], agreeing.append))
    return [each["repo_id"] for each in agreeing], doubtful


def test_equal_copies_of_the_newest_voters_need_no_further_request(monkeypatch):
    moved = replace(COPY, voters=VOTERS.successor(("b", "c", "d"), 2))
    lists = {"a": [ABSENT], "b": [moved], "c": [moved], "d": [moved]}
    assert compared(monkeypatch, **lists) == (["acme/site"], [])


@pytest.mark.parametrize(
    "copies",
    [
        pytest.param([replace(COPY, position=Position(2, "2" * 64))], id="diverged"),
        pytest.param([replace(COPY, position=Position(1, "2" * 64))], id="behind"),
        pytest.param([replace(COPY, is_current=False)], id="set aside, or an older release"),
        pytest.param([ABSENT], id="without a copy"),
        pytest.param([], id="not listed"),
    ],
)
def test_one_doubtful_copy_leaves_only_its_repository_in_doubt(monkeypatch, copies):
    lists = {"a": [COPY, OTHER], "b": [COPY, OTHER], "c": [*copies, OTHER]}
    assert compared(monkeypatch, **lists) == (["acme/zoo"], ["acme/site"])


def test_a_node_that_fails_leaves_the_remaining_repositories_in_doubt(monkeypatch):
    lists = {"a": [COPY, OTHER], "b": [COPY, OTHER], "c": [COPY, None]}
    assert compared(monkeypatch, **lists) == (["acme/site"], ["acme/zoo"])


def test_trashed_and_uncreated_repositories_are_left_out(monkeypatch):
    copies = [ABSENT, replace(OTHER, state="trash")]
    assert compared(monkeypatch, a=copies, b=copies, c=copies) == ([], [])

"""Checks that no push follows a reported deletion in any interleaving, and that each part of N5 is
needed."""

import pytest

from node.service.read.reads import Reads
from tests.simulation.exhaustive.founding import Broken
from tests.simulation.exhaustive.labels import Bound, Explorer
from tests.simulation.planted.planting import replaced, rewritten

SMALL = Bound(transitions=3)
LATE_PUSH = "a push commits after a reader has seen the repository absent"
IS_PURGE = 'listing.last.action == "erased" and listing.until_ms'
CONFIRM = "await self._catalog.confirm(name, label)"
WAIT = "await self._outlast_deletion(name)"

PLANTED = {
    "a read does not wait for the label": (
        replaced(Reads, "_lacks_label", lambda *_: False),
        LATE_PUSH,
    ),
    "a read waits before it has checked the name": (
        rewritten(Reads, "_confirm", (WAIT, "pass"), (CONFIRM, f"{WAIT}; {CONFIRM}")),
        LATE_PUSH,
    ),
    "an earlier label counts": (
        rewritten(Reads, "_lacks_label", ("known.labeled <= listing.last.version", "False")),
        LATE_PUSH,
    ),
    "a node without a copy does not wait": (
        rewritten(Reads, "_lacks_label", ("known is None or", "known is not None and")),
        LATE_PUSH,
    ),
    "no erasure waits": (
        rewritten(Reads, "_lacks_label", (IS_PURGE, 'listing.last.action == "erased"')),
        LATE_PUSH,
    ),
    "a purge waits": (
        rewritten(Reads, "_lacks_label", (IS_PURGE, "False")),
        "a read waits for a repository that was already absent",
    ),
}


def test_a_small_search_finds_no_violation():
    explorer = Explorer(SMALL)
    explorer.run()
    assert set(explorer.steps) == {"label", "push", "judged again", "absent", "wait"}


@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_found(bug, monkeypatch):
    patch, violation = PLANTED[bug]
    monkeypatch.setattr(patch.owner, patch.name, patch.make(getattr(patch.owner, patch.name)))
    with pytest.raises(Broken, match=violation):
        Explorer(SMALL).run()


def test_a_late_push_commits_unless_it_is_judged_again():
    with pytest.raises(Broken, match=LATE_PUSH):
        Explorer(SMALL, judges_again=False).run()

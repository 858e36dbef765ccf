"""Checks the invariants of ``model.py``, and that each rule in the decision code is needed.
``tests/integration/service/outposts`` tests H6 and H9 to H11."""

import pytest

from node.protocol.model.outpost_refs import common_ref
from node.service.outposts import decisions as outposts
from node.service.outposts.decisions import Ends
from tests.simulation.outposts import model
from tests.simulation.outposts.model import Bound, Broken, Explorer
from tests.simulation.planted.planting import replaced, rewritten

LAST = "last-writer-wins"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "count", "jobs"), [("keep-both", 1, 2), ("manual", 1, 2), (LAST, 2, 1)]
)
def test_the_copies_converge_without_losing_commits_or_repeating_updates(policy, count, jobs):
    counts = Explorer(Bound(policy, count, jobs, moves=2)).run()
    assert min(counts["conflicts"], counts["rejected"], counts["quiet"]) > 0


def test_copying_a_receipt_also_verifies_unchanged_common_refs():
    """This rule (H8) has its own test, because the search would need three moves and two jobs to
    find a violation."""
    explorer = Explorer(Bound(LAST, 1, 2, 0))
    home, outpost = explorer._first().ends
    ends = explorer._ends(1, outpost.refs, home.refs)
    assert [ref for ref, *_ in ends.receipt.processed] == [model.BRANCH]
    assert common_ref(model.BRANCH) in [each.ref for each in ends.record().updates]


def _unconditional(picks):
    """Returns a patch that applies the updates selected by ``picks`` without checking their old
    values."""
    return rewritten(
        model, "_written", ("for each in updates):", f"for each in updates if not ({picks})):")
    )


AT_HOME = "not any(ref.startswith('refs/home/3') for ref in (*refs, *(u.ref for u in updates)))"
AHEAD = "home != outpost and values.has_ancestry and contains(outpost, home)"
BUGS = {
    "H1 home is overwritten": (
        "loss",
        Bound("keep-both", 1, 1, 2),
        _unconditional(f"each.ref == BRANCH and {AT_HOME}"),
    ),
    "H2 the outpost is overwritten": (
        "loss",
        Bound("keep-both", 1, 1, 2),
        _unconditional(f"each.ref == BRANCH and not {AT_HOME}"),
    ),
    "H3 the loser is not kept": (
        "loss",
        Bound("keep-both", 1, 1, 2),
        replaced(Ends, "_keep", lambda *_: []),
    ),
    "H3 home's losing value is not kept": (
        "loss",
        Bound(LAST, 1, 1, 2),
        rewritten(Ends, "send", ("later or not wins", "not wins")),
    ),
    "H4 the end with more commits wins": (
        "repetition",
        Bound("keep-both", 1, 1, 2),
        rewritten(
            outposts,
            "compare",
            (
                "if outpost in (common, home):",
                f"if {AHEAD}: return Verdict.SEND\n    if outpost in (common, home):",
            ),
        ),
    ),
    "H5 a late push to home is taken": (
        "repetition",
        Bound("keep-both", 1, 2, 2),
        _unconditional(f"'receipts' in each.ref and {AT_HOME}"),
    ),
    "H5 a late push to the outpost is taken": (
        "repetition",
        Bound("keep-both", 1, 2, 2),
        rewritten(Ends, "follow", ("(*updates, *fence)", "tuple(updates)")),
    ),
    "H5 a job does not claim": (
        "repetition",
        Bound("keep-both", 1, 2, 2),
        replaced(Ends, "claimed_by", lambda *_: True),
    ),
    "H7 receipts have no number": (
        "repetition",
        Bound(LAST, 1, 1, 3),
        rewritten(Ends, "send", ("self.receipt.number + 1", "self.receipt.number")),
    ),
    "H8 a ref that has moved on is not recorded": (
        "repetition",
        Bound("keep-both", 1, 1, 2, exists=False),
        rewritten(
            Ends,
            "record",
            (
                "in self.receipt.processed",
                "in self.receipt.processed if self.values(ref).outpost == oid",
            ),
        ),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_removing_any_rule_breaks_an_invariant(bug):
    invariant, bound, patch = BUGS[bug]
    with patch.planted(), pytest.raises(Broken, match=f"^{invariant}"):
        Explorer(bound).run()

"""Which names belong to the merge queue."""

import pytest

from node.protocol.model.candidate_refs import CandidateName, is_made_by_queue
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.reserved_refs import refusal_of

OWN = "a" * 40
OTHER = "b" * 40
SHORT = f"gh-readonly-queue/main/pr-1-{OWN}"
CANDIDATE = f"refs/heads/{SHORT}"


@pytest.mark.parametrize(
    "ref",
    [
        "refs/heads/gh-readonly-queue",
        "refs/heads/gh-readonly-queue/main",
        "refs/heads/GH-Readonly-Queue",
        "refs/heads/GH-Readonly-Queue/main/x",
        f"refs/tags/{SHORT}",
        f"refs/{SHORT}",
        f"refs/tags/origin/{SHORT}",
        f"refs/tags/{CANDIDATE}",
    ],
)
def test_only_a_restore_creates_a_reserved_name(ref):
    assert refusal_of(ref, ZERO_OID, OTHER)
    assert not refusal_of(ref, ZERO_OID, OTHER, is_restore=True)


@pytest.mark.parametrize(
    "ref",
    ["refs/heads/gh-readonly-queues", f"refs/heads/x/{SHORT}", "refs/tags/gh-readonly-queue/1"],
)
def test_a_similar_name_is_free(ref):
    assert not refusal_of(ref, ZERO_OID, OWN)


@pytest.mark.parametrize(
    ("old", "new"),
    [(ZERO_OID, OWN), (OWN, OTHER), (ZERO_OID, OTHER), (OTHER, OWN), (ZERO_OID, ZERO_OID)],
)
def test_no_client_writes_the_name_of_a_candidate(old, new):
    assert refusal_of(CANDIDATE, old, new)


@pytest.mark.parametrize(
    ("tips", "is_own"),
    [
        ({CANDIDATE: OWN}, True),
        ({CANDIDATE: OTHER, CandidateName.parse(CANDIDATE).marker: OWN}, True),
        ({CANDIDATE: OTHER}, False),
    ],
)
def test_the_queue_knows_its_candidates_by_their_commit_or_their_marker(tips, is_own):
    refs = RefTable().changed({name: Ref(oid) for name, oid in tips.items()})
    assert is_made_by_queue(refs, CANDIDATE) is is_own


@pytest.mark.parametrize(
    "ref", ["refs/heads/gh-readonly-queue/older", "refs/heads/gh-readonly-queue"]
)
@pytest.mark.parametrize("new", [ZERO_OID, "c" * 40])
def test_an_older_branch_can_be_moved_and_deleted(ref, new):
    assert not refusal_of(ref, OTHER, new)

"""Group commit: waiting requests are combined into one change, and invalid ones are refused before
any vote (C1)."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.protocol.consensus.batch import Pending, form
from node.protocol.consensus.recent_keys import KEYS_MAX, RecentKeys
from node.protocol.events import Submitted
from node.protocol.messages import INLINE_TOTAL_BYTES_MAX
from node.protocol.model.change import (
    REQUESTS_PER_CHANGE_MAX,
    Change,
    ChangeKind,
    RefUpdate,
    Request,
)
from node.protocol.model.ids import NodeId, RefName, TxnId
from node.protocol.model.reasons import Reason, reason_of
from node.protocol.model.register import Register
from tests.simulation.scenarios.values import REPOSITORY, oid, update
from tests.support.values.machines import ACCESS_REPOSITORY, VOTERS, submitted


def pending(txn: str, branch: str, old: str = "-", **more: bool) -> Pending:
    return Pending.of(submitted(txn, branch=branch, old=old, **more))


def push(txn: str, *updates: RefUpdate, atomic: bool = False, head: str = "") -> Pending:
    wanted = RefName(f"refs/heads/{head}") if head else None
    request = Request(TxnId(txn), "alice", NodeId("node-1"), 0, updates, wanted)
    return Pending.of(Submitted(ChangeKind.UPDATE, request, 9.0, atomic=atomic))


def whole(kind: ChangeKind, txn: str) -> Pending:
    name = str(REPOSITORY) if kind is ChangeKind.CREATE else ""
    return Pending.of(
        Submitted(kind, Request(TxnId(txn), "alice", NodeId("node-1"), 0), 9.0, name=name)
    )


def test_requests_are_combined_in_order() -> None:
    batch = form(ACCESS_REPOSITORY, [pending("t1", "a"), pending("t2", "b")])
    assert batch.change is not None
    assert batch.change.txns == ("t1", "t2")
    assert ACCESS_REPOSITORY.refuses(batch.change) is None


def test_a_rejected_request_does_not_affect_the_others() -> None:
    batch = form(
        ACCESS_REPOSITORY,
        [
            pending("t1", "a"),
            pending("t2", "a"),
            pending("t3", "a/b"),
            pending("t4", "b", "x"),
            pending("t5", "c"),
        ],
    )
    assert batch.change is not None
    assert batch.change.txns == ("t1", "t5")
    assert [one.txn for one, _ in batch.rejected] == ["t2", "t3", "t4"]


def test_a_non_atomic_push_applies_its_valid_refs_and_rejects_the_others() -> None:
    batch = form(ACCESS_REPOSITORY, [push("t1", update("a", "-", "x"), update("b", "z", "y"))])
    assert batch.change is not None
    assert [u.ref for u in batch.change.requests[0].updates] == ["refs/heads/a"]
    assert batch.included[0].rejections[0][0] == "refs/heads/b"


def test_an_atomic_push_is_all_or_nothing() -> None:
    batch = form(
        ACCESS_REPOSITORY, [push("t1", update("a", "-", "x"), update("b", "z", "y"), atomic=True)]
    )
    assert batch.change is None
    assert reason_of(batch.rejected[0][1]) is Reason.REF_ABSENT


def test_deletions_are_applied_first_to_avoid_directory_file_conflicts() -> None:
    here = ACCESS_REPOSITORY.applied(
        form(
            ACCESS_REPOSITORY, [push("t0", update("main", "-", "m"), update("a/b", "-", "x"))]
        ).change
        or _never()
    )
    batch = form(here, [push("t1", update("a", "-", "y"), update("a/b", "x", "-"))])
    assert batch.change is not None
    assert here.refuses(batch.change) is None


def test_a_push_that_updates_the_same_ref_twice_is_refused() -> None:
    batch = form(ACCESS_REPOSITORY, [push("t1", update("a", "-", "x"), update("a", "x", "y"))])
    assert batch.included[0].rejections == (
        (RefName("refs/heads/a"), "multiple updates for one ref"),
    )


def test_creations_and_deletions_are_never_batched() -> None:
    absent = Register(REPOSITORY, VOTERS)
    batch = form(absent, [whole(ChangeKind.CREATE, "t1"), pending("t2", "a")])
    assert batch.change is not None
    assert batch.change.kind == ChangeKind.CREATE
    assert batch.change.txns == ("t1",)
    assert batch.change.voters == VOTERS
    assert [one.txn for one in batch.left] == ["t2"]
    batch = form(
        ACCESS_REPOSITORY, [pending("t1", "a"), whole(ChangeKind.DELETE, "t2"), pending("t3", "b")]
    )
    assert batch.change is not None
    assert batch.change.txns == ("t1",)
    assert [one.txn for one in batch.left] == ["t2", "t3"]


def test_a_request_is_rejected_if_the_repository_is_unexpectedly_missing_or_present() -> None:
    absent = Register(REPOSITORY, VOTERS)
    assert [
        reason
        for _, reason in form(absent, [pending("t1", "a"), whole(ChangeKind.DELETE, "t2")]).rejected
    ] == ["repository does not exist"] * 2
    assert (
        reason_of(form(ACCESS_REPOSITORY, [whole(ChangeKind.CREATE, "t1")]).rejected[0][1])
        is Reason.REPOSITORY_EXISTS
    )


def test_requests_are_proposed_one_at_a_time_after_a_rejecting_vote() -> None:
    again = [one.again(alone=True) for one in (pending("t1", "a"), pending("t2", "b"))]
    batch = form(ACCESS_REPOSITORY, again)
    assert batch.change is not None
    assert batch.change.txns == ("t1.2",)
    assert [one.txn for one in batch.left] == ["t2.2"]


def test_the_size_of_a_change_is_limited() -> None:
    batch = form(
        ACCESS_REPOSITORY, [pending(f"t{n}", f"b{n}") for n in range(REQUESTS_PER_CHANGE_MAX + 3)]
    )
    assert len(batch.included) == REQUESTS_PER_CHANGE_MAX
    assert len(batch.left) == 3
    heavy = [pending(f"t{n}", f"b{n}") for n in range(3)]
    for one in heavy:
        one.submitted = replace(one.submitted, inline_bytes=INLINE_TOTAL_BYTES_MAX // 2)
    assert len(form(ACCESS_REPOSITORY, heavy).included) == 2
    assert len(form(ACCESS_REPOSITORY, heavy).left) == 1
    assert (
        len(
            form(
                ACCESS_REPOSITORY, [pending(f"t{n}", "x" * 900 + str(n)) for n in range(9)]
            ).included
        )
        == 9
    )


def test_the_first_push_moves_head_to_the_pushed_branch() -> None:
    batch = form(ACCESS_REPOSITORY, [pending("t1", "master")])
    assert batch.change is not None
    assert ACCESS_REPOSITORY.applied(batch.change).head == "refs/heads/master"


@pytest.mark.parametrize(
    ("pushes", "head"),
    [
        (["synced/git-annex synced/main", "main git-annex"], "main"),
        (["synced/git-annex synced/trunk", "git-annex", "trunk"], "trunk"),
        (["pristine-tar", "debian/latest"], "debian/latest"),
        (["dependabot/pip/idna gh-pages renovate/idna trunk"], "trunk"),
        (["gh-pages"], "gh-pages"),
        (["git-annex-docs", "main"], "git-annex-docs"),
    ],
)
def test_a_branch_that_a_tool_keeps_does_not_become_the_default(pushes, head):
    register = ACCESS_REPOSITORY
    for number, branches in enumerate(pushes):
        updates = [update(branch, "-", "a") for branch in branches.split()]
        register = register.applied(form(register, [push(f"t{number}", *updates)]).change)
    assert register.head == f"refs/heads/{head}"


def test_a_branch_that_a_tool_keeps_stays_the_default_if_a_change_has_chosen_it():
    batch = form(
        ACCESS_REPOSITORY,
        [pending("t1", "git-annex"), push("t2", head="git-annex"), pending("t3", "main")],
    )
    assert ACCESS_REPOSITORY.applied(batch.change).head == "refs/heads/git-annex"


def test_the_old_default_branch_can_be_deleted_after_the_default_is_changed() -> None:
    batch = form(
        ACCESS_REPOSITORY,
        [
            pending("t1", "main"),
            pending("t2", "b"),
            push("t3", head="b"),
            push("t4", update("main", "t1", "-")),
        ],
    )
    assert batch.change is not None
    assert batch.change.txns == ("t1", "t2", "t3", "t4")
    after = ACCESS_REPOSITORY.applied(batch.change)
    assert after.head == "refs/heads/b"
    assert list(after.refs) == ["refs/heads/b"]


def test_the_default_branch_moves_only_to_an_existing_branch() -> None:
    here = ACCESS_REPOSITORY.applied(
        form(ACCESS_REPOSITORY, [pending("t1", "main")]).change or _never()
    )
    batch = form(here, [push("t2", head="b"), push("t3", update("c", "-", "x"), head="b")])
    ((_, reason),) = batch.rejected
    assert "refs/heads/b is not a branch" in reason
    assert [one.rejections for one in batch.included] == [((RefName("HEAD"), reason),)]
    assert here.applied(batch.change or _never()).head == "refs/heads/main"


def test_each_attempt_has_its_own_id() -> None:
    first = pending("t1", "a")
    assert [first.again().txn, first.again().again().txn] == ["t1.2", "t1.3"]


updates = st.builds(
    update,
    st.sampled_from(["main", "a", "a/b", "b", "c"]),
    st.sampled_from("-xy"),
    st.sampled_from("-xyz"),
)
heads = st.sampled_from(["", "", "main", "a", "b"])
pushes = st.lists(
    st.tuples(st.lists(updates, max_size=3), st.booleans(), heads), min_size=1, max_size=8
)


@given(pushes)
def test_a_batch_has_the_same_effect_as_its_requests_in_sequence(
    many: list[tuple[list[RefUpdate], bool, str]],
) -> None:
    waiting = [
        push(f"t{n}", *each, atomic=atomic, head=head)
        for n, (each, atomic, head) in enumerate(many)
    ]
    together = form(ACCESS_REPOSITORY, waiting)
    assert len(together.included) + len(together.rejected) == len(waiting)
    one_by_one = ACCESS_REPOSITORY
    taken = []
    for n, (each, atomic, head) in enumerate(many):
        alone = form(one_by_one, [push(f"t{n}", *each, atomic=atomic, head=head)])
        if alone.change is not None:
            assert one_by_one.refuses(alone.change) is None
            one_by_one = one_by_one.applied(alone.change)
            taken.append(f"t{n}")
    assert [one.txn for one in together.included] == taken
    if together.change is not None:
        assert ACCESS_REPOSITORY.refuses(together.change) is None
        after = ACCESS_REPOSITORY.applied(together.change)
        assert after.refs == one_by_one.refs
        assert after.head == one_by_one.head


def _never() -> Change:
    raise AssertionError(oid("-"))


def test_a_creation_is_rejected_if_its_client_has_not_seen_the_latest_deletion() -> None:
    asked = replace(whole(ChangeKind.CREATE, "t1").submitted, after=4)
    absent = Register(REPOSITORY, VOTERS, deleted_at_version=4)
    assert form(absent, [Pending.of(asked)]).included
    (_, reason), *_ = form(replace(absent, deleted_at_version=6), [Pending.of(asked)]).rejected
    assert "deleted a moment ago" in reason


def keyed(txn, key):
    asked = submitted(txn, branch=txn)
    request = replace(asked.request, key=key)
    return Pending.of(
        replace(asked, request=request, searched_to=ACCESS_REPOSITORY.position.version)
    )


def test_two_copies_of_a_request_do_not_share_a_change():
    batch = form(ACCESS_REPOSITORY, [keyed("t1", "a"), keyed("t2", "b"), keyed("t3", "a")])
    assert batch.change.txns == ("t1", "t2")
    assert [each.txn for each in batch.left] == ["t3"]


def test_a_copy_is_rejected_even_after_its_key_is_forgotten():
    register = ACCESS_REPOSITORY
    keys = RecentKeys(register.position.version)
    for number in range(KEYS_MAX + 1):
        change = form(register, [keyed(f"t{number}", f"key-{number}")], keys).change
        register = register.applied(change)
        keys = keys.after(change)
        ((_, reason),) = form(register, [keyed("late", "key-0")], keys).rejected
        assert reason_of(reason) is Reason.SEARCH_OUTDATED
    assert len(keys.keys) == KEYS_MAX

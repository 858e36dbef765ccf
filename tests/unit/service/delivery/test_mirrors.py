"""Push mirrors on three simulated nodes, with the other host in memory."""

import asyncio
from dataclasses import replace

import pytest

from node.cli.backup.restore.omissions import omissions
from node.common.ports.errors import ReadUnavailable
from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.names import RESTORED_PUSH_KEY_PREFIX, RepositoryName
from node.records.access.descriptions import words
from node.records.access.edit import HookAbsent, HookExists
from node.records.access.records import RecordRefused, as_json
from node.records.access.rules import AccessRefused
from node.records.catalog.restoration import Restoration
from node.service.delivery.follower import Follower
from node.service.offboarding.offboarding import OffboardingRequest
from node.service.read.reads import Consistency
from node.service.write.command import Command
from tests.support.in_process.lost_disks import FIVE
from tests.support.in_process.runtime import OPERATOR, A, oid, push_to, simulated
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import ADA, BOB, EVE, HookCluster

ORIGIN = "https://other.example.org"
WEB = f"{ORIGIN}/copies/web.git"
TOKEN = "secret-token"
MAIN = "refs/heads/main"
TOPIC = "refs/heads/topic"
FOREIGN = oid(9999)


class MirrorCluster(HookCluster):
    """bob/web exists, and so does its empty target."""

    def __init__(self, **settings):
        super().__init__(mirror_targets=(ORIGIN,), **settings)
        self.theirs = self.other_host.repositories[WEB] = {}

    async def __aenter__(self):
        await super().__aenter__()
        await self.make("bob/web")
        return self

    async def mirror(self, pattern="bob/web", url=f"{ORIGIN}/copies/{{name}}.git", **fields):
        await asyncio.sleep(0.01)
        await self.service.mirrors.add(BOB, "copy", url, [pattern], TOKEN, **fields)

    async def voters(self, name="bob/web"):
        view = next(box.runtime.cluster for box in self.boxes.values() if box.up)
        return (await view.locator.find(view.catalog.id_of(name))).voters.nodes

    async def put(self, ref, number, name="bob/web"):
        """Sets a ref to a commit, or with 0 deletes it."""
        resolved = await self.service.access.resolve(RepositoryName.parse(name), ADA)
        refs = (await self.service.reads.read(resolved, Consistency.LINEARIZABLE)).refs
        old = refs[ref].oid if ref in refs else ZERO_OID
        command = Command(RefName(ref), old, oid(number))
        outcome = await push_to(self.service, resolved, [command], by=ADA)
        assert outcome.position, outcome

    async def state(self):
        return (await self.service.mirrors.state(BOB, "copy")).state

    async def reaches(self, state, within_s=10):
        async with asyncio.timeout(within_s):
            while (found := await self.service.mirrors.state(BOB, "copy")).state != state:  # noqa: ASYNC110
                await asyncio.sleep(0.2)
        return found

    async def fails_with(self, code, within_s=10):
        (problem,) = (await self.reaches("failing", within_s)).problems
        assert problem.code == code
        return problem

    def highest(self, metric, *labels):
        """Returns the highest value that any node reports, as the alerts do."""
        readings = (each for box in self.boxes.values() for each in box.runtime.readings())
        return max(each.value for each in readings if (each.name, each.labels) == (metric, labels))

    async def mirrored(self, **refs):
        """Adds a mirror of these branches, and waits for its first copy."""
        for branch, number in refs.items():
            await self.put(f"refs/heads/{branch}", number)
        await self.mirror()
        await self.reaches("current")


@simulated
async def test_a_first_copy_has_the_branches_and_tags_and_nothing_else():
    async with MirrorCluster() as cluster:
        for ref in (MAIN, "refs/tags/v1", "refs/notes/commits", "refs/reviews/1"):
            await cluster.put(ref, 1)
        await asyncio.sleep(70)
        await cluster.mirror("bob/*")
        await cluster.reaches("current")
        assert cluster.theirs == {MAIN: oid(1), "refs/tags/v1": oid(1)}


@simulated
async def test_force_pushes_and_deletions_arrive_and_many_pushes_become_one_update():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=5, topic=1)
        written = len(cluster.other_host.writes)
        for number in (9, 8, 7, 6, 4, 3, 2):
            await cluster.put(MAIN, number)
        await cluster.put(TOPIC, 0)
        await cluster.reaches("current", 3)
        assert cluster.theirs == {MAIN: oid(2)}
        assert len(cluster.other_host.writes) - written <= 3


@simulated
async def test_an_idle_mirror_and_a_push_to_other_refs_cause_no_request():
    async with MirrorCluster() as cluster:
        await cluster.put(MAIN, 1)
        await cluster.put(TOPIC, 1)
        await cluster.mirror(refs=[MAIN])
        await cluster.reaches("current")
        requests = cluster.other_host.requests.total()
        await cluster.put(TOPIC, 2)
        await asyncio.sleep(65)
        assert cluster.other_host.requests.total() == requests
        assert await cluster.state() == "current"
        assert cluster.other_host.requests.total() == requests + 1
        assert cluster.theirs == {MAIN: oid(1)}


@pytest.mark.parametrize(
    "change",
    [{MAIN: FOREIGN}, {MAIN: oid(1)}, {TOPIC: None}, {"refs/tags/theirs": FOREIGN}],
    ids=["commit", "rollback", "deletion", "creation"],
)
@simulated
async def test_an_idle_mirror_is_not_current_after_a_change_at_its_target(change):
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=2, topic=2)
        equal = dict(cluster.theirs)
        changed = {ref: value for ref, value in (equal | change).items() if value}
        for _ in range(2):  # the first permit does not cover the same change when it is repeated
            cluster.theirs.clear()
            cluster.theirs.update(changed)
            (problem,) = (await cluster.service.mirrors.state(BOB, "copy")).problems
            await asyncio.sleep(30)
            assert cluster.theirs == changed
            assert cluster.highest("mirrors_failing", "conflict") == 1
            await cluster.service.mirrors.overwrite(BOB, "copy", [problem.conflicts[0].id])
            await asyncio.sleep(3)
            assert cluster.theirs == equal
            assert await cluster.state() == "current"


@simulated
async def test_an_emptied_target_is_filled_again_before_the_mirror_is_current():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=2)
        cluster.theirs.clear()
        assert await cluster.state() == "current"
        assert cluster.theirs == {MAIN: oid(2)}


@simulated
async def test_an_idle_mirror_is_not_current_without_an_answer_from_its_target():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=2)
        cluster.other_host.away = True
        assert await cluster.state() == "unknown"
        await cluster.fails_with("target-unreachable", 60)
        cluster.other_host.away = False
        await cluster.reaches("current", 60)


@simulated
async def test_every_repository_of_an_owner_is_compared():
    async with MirrorCluster() as cluster:
        for name in "abc":
            cluster.other_host.repositories[f"{ORIGIN}/copies/{name}.git"] = {}
            await cluster.make(f"bob/{name}")
        await cluster.mirror("bob/*")
        await cluster.reaches("current")
        for refs in cluster.other_host.repositories.values():
            refs[TOPIC] = FOREIGN
        await cluster.state()
        await asyncio.sleep(3)
        assert len((await cluster.reaches("failing")).problems) == 4


@simulated
async def test_a_slow_comparison_is_not_repeated_at_once(monkeypatch):
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=2)
        refs_for = cluster.other_host.refs_for

        async def slowly(*arguments):
            await asyncio.sleep(15)
            return await refs_for(*arguments)

        monkeypatch.setattr(cluster.other_host, "refs_for", slowly)
        assert await cluster.state() == "unknown"
        assert cluster.highest("mirrors_failing", "target-unreachable") == 0
        await asyncio.sleep(60)
        assert await cluster.state() == "current"
        await asyncio.sleep(400)
        assert await cluster.state() == "unknown"


@simulated
async def test_a_mirror_is_never_shown_as_current_before_the_target_has_the_push():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        await cluster.put(MAIN, 2)
        assert (await cluster.service.mirrors.state(BOB, "copy")).state == "behind"


@simulated
async def test_the_state_is_unknown_without_a_majority():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        for node in cluster.nodes[1:]:
            await cluster[node].crash()
        assert (await cluster.service.mirrors.state(BOB, "copy")).state == "unknown"


@pytest.mark.parametrize("foreign", [FOREIGN, oid(1), None], ids=["commit", "reset", "deletion"])
@simulated
async def test_a_ref_that_somebody_else_has_moved_is_left_alone_until_it_is_overwritten(foreign):
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1, topic=2)
        cluster.theirs[TOPIC] = foreign
        if foreign is None:
            del cluster.theirs[TOPIC]
        await cluster.put(MAIN, 2)
        (conflict,) = (await cluster.fails_with("conflict")).conflicts
        assert conflict.ref == TOPIC

        await asyncio.sleep(21)
        await cluster.put(MAIN, 3)
        await until(lambda: cluster.theirs[MAIN] == oid(3), 3, 0.1)
        assert cluster.theirs.get(TOPIC) == foreign

        await cluster.service.mirrors.overwrite(BOB, "copy", [conflict.id])
        await cluster.reaches("current", 4)
        assert cluster.theirs == {MAIN: oid(3), TOPIC: oid(2)}


@simulated
async def test_a_permit_to_overwrite_covers_neither_a_newer_commit_nor_a_later_conflict():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        cluster.theirs[MAIN] = oid(9000)
        await cluster.put(MAIN, 2)
        (first,) = (await cluster.fails_with("conflict")).conflicts
        cluster.theirs[MAIN] = FOREIGN
        await cluster.service.mirrors.overwrite(BOB, "copy", [first.id])
        (second,) = (await cluster.fails_with("conflict")).conflicts
        assert cluster.theirs[MAIN] == FOREIGN

        await cluster.service.mirrors.overwrite(BOB, "copy", [second.id])
        await cluster.reaches("current")
        cluster.theirs[MAIN] = FOREIGN
        await cluster.put(MAIN, 3)
        await cluster.fails_with("conflict")
        assert cluster.theirs[MAIN] == FOREIGN


@simulated
async def test_a_lasting_conflict_does_not_let_the_mirror_undo_changes_to_other_refs():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1, stuck=1)
        cluster.theirs["refs/heads/stuck"] = FOREIGN
        await cluster.put(MAIN, 2)
        await cluster.put(TOPIC, 2)
        await asyncio.sleep(3)
        assert cluster.theirs[TOPIC] == oid(2)
        cluster.theirs[MAIN] = oid(1)
        del cluster.theirs[TOPIC]
        await asyncio.sleep(12)
        assert len((await cluster.fails_with("conflict")).conflicts) == 3
        assert cluster.theirs == {MAIN: oid(1), "refs/heads/stuck": FOREIGN}


@pytest.mark.parametrize("stopped", ["none", "sender", "all"])
@simulated
async def test_a_reset_and_a_deletion_at_the_target_outlast_a_refused_ref(stopped):
    stuck = "refs/heads/stuck"
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1, stuck=1)
        cluster.other_host.protected.add(stuck)
        for ref in (stuck, MAIN, TOPIC):
            await cluster.put(ref, 2)
        await asyncio.sleep(5)
        assert cluster.theirs == {MAIN: oid(2), TOPIC: oid(2), stuck: oid(1)}

        if stopped == "sender":
            await cluster[cluster.sender("bob/web")].crash()
        if stopped == "all":
            for node in cluster.nodes:
                await cluster[node].crash()
        cluster.theirs[MAIN] = oid(1)
        del cluster.theirs[TOPIC]
        cluster.other_host.protected.clear()
        if stopped == "all":
            for node in cluster.nodes:
                await cluster[node].start()

        await asyncio.sleep(90)
        assert cluster.theirs == {MAIN: oid(1), stuck: oid(2)}
        problem = await cluster.fails_with("conflict")
        assert {each.ref for each in problem.conflicts} == {MAIN, TOPIC}


@simulated
async def test_what_happened_under_a_former_name_deletes_nothing_at_the_new_target():
    async with MirrorCluster() as cluster:
        shop = cluster.other_host.repositories[f"{ORIGIN}/copies/shop.git"] = {}
        shop |= {MAIN: oid(5), TOPIC: oid(5)}
        await cluster.mirror("bob/*")
        await cluster.make("bob/draft")
        for ref, number in ((MAIN, 5), (TOPIC, 5), (TOPIC, 0), (MAIN, 4)):
            await cluster.put(ref, number, "bob/draft")
        await cluster.rename("bob/draft", "bob/shop")
        await asyncio.sleep(15)
        await cluster.fails_with("conflict")
        assert shop == {MAIN: oid(5), TOPIC: oid(5)}


@simulated
async def test_an_unexpected_error_is_shown():
    async def disk_full(node):
        raise OSError("no space left")

    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        cluster.other_host.before_push = disk_full
        await cluster.put(MAIN, 2)
        await cluster.fails_with("node-failed")


@simulated
async def test_a_conflict_ends_when_the_foreign_commit_is_merged_here():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        cluster.theirs[MAIN] = oid(50)
        await cluster.put(MAIN, 2)
        await cluster.fails_with("conflict")
        await cluster.put(MAIN, 51)
        await cluster.reaches("current", 4)
        assert cluster.theirs[MAIN] == oid(51)


@simulated
async def test_a_branch_that_somebody_else_has_moved_is_not_deleted():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1, topic=1)
        cluster.theirs[TOPIC] = FOREIGN
        await cluster.put(TOPIC, 0)
        await asyncio.sleep(15)
        await cluster.fails_with("conflict")
        assert cluster.theirs[TOPIC] == FOREIGN


@simulated
async def test_a_protected_branch_does_not_hold_back_the_other_refs():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=5)
        cluster.other_host.protected.add(MAIN)
        cluster.other_host.away = True
        await cluster.put(MAIN, 4)
        for number in range(1, 8):
            await cluster.put(f"refs/tags/v{number}", number)
        cluster.other_host.away = False
        await until(lambda: len(cluster.theirs) == 8, 60, 0.1)
        assert MAIN in (await cluster.fails_with("refs-refused")).text

        cluster.other_host.protected.clear()
        await cluster.reaches("current", 20)
        assert cluster.theirs[MAIN] == oid(4)


@simulated
async def test_a_refused_ref_is_tried_rarely_but_at_once_when_an_admin_asks():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        cluster.other_host.protected.add(TOPIC)
        await cluster.put(TOPIC, 2)
        await asyncio.sleep(15)
        cluster.other_host.protected.clear()
        await cluster.put(MAIN, 3)
        await asyncio.sleep(3)
        assert cluster.theirs == {MAIN: oid(3)}

        with pytest.raises(HookAbsent):
            await cluster.service.mirrors.retry(EVE, "copy")
        for _ in range(2):
            await cluster.service.mirrors.retry(BOB, "copy")
            await cluster.reaches("current", 3)
        assert len(cluster.service.access.state.hook("hook:copy").overwrite) == 1


@pytest.mark.parametrize("case", ["plain", "edited", "refused-before"])
@simulated
async def test_the_default_branch_overtakes_a_slow_push_which_still_arrives(case):
    has_begun = asyncio.Event()
    may_end = asyncio.Event()

    async def stall_once(node):
        if not has_begun.is_set():
            has_begun.set()
            await may_end.wait()

    async with MirrorCluster() as cluster:
        host = cluster.other_host
        await cluster.mirrored(main=1)
        if case == "refused-before":
            host.protected.add(MAIN)
            await cluster.put(MAIN, 2)
            await cluster.fails_with("refs-refused")
            host.protected.clear()
        host.before_push = stall_once
        await cluster.put(TOPIC, 3)
        await has_begun.wait()
        if case == "edited":
            await cluster.service.mirrors.retry(BOB, "copy")

        for number in (5, 4):
            await cluster.put(MAIN, number)
            await asyncio.sleep(3)
            assert cluster.theirs == {MAIN: oid(number)}
        requests = host.requests.total()
        await asyncio.sleep(5)
        assert host.requests.total() == requests

        may_end.set()
        await cluster.reaches("current")
        assert cluster.theirs == {MAIN: oid(4), TOPIC: oid(3)}


@pytest.mark.parametrize("change", ["remove", "disable", "transfer", "retry"])
@simulated
async def test_a_running_push_ends_with_its_mirror_or_its_right_but_not_with_an_edit(change):
    has_begun = asyncio.Event()

    async def slowly(node):
        if has_begun.is_set():
            await asyncio.Future()
        has_begun.set()
        await asyncio.sleep(3)

    async with MirrorCluster() as cluster:
        await cluster.mirror("bob/*")
        cluster.other_host.before_push = slowly
        await cluster.put(MAIN, 1)
        await has_begun.wait()
        changes = {
            "remove": lambda: cluster.service.mirrors.remove(BOB, "copy"),
            "disable": lambda: cluster.edit({"bob": {"disabled": True}}),
            "transfer": lambda: cluster.rename("bob/web", "eve/web"),
            "retry": lambda: cluster.service.mirrors.retry(BOB, "copy"),
        }
        await changes[change]()
        await asyncio.sleep(5)
        assert bool(cluster.theirs) == (change == "retry")


@simulated
async def test_adding_a_mirror_under_a_taken_name_changes_nothing():
    async with MirrorCluster() as cluster:
        await cluster.mirror()
        before = cluster.service.access.state.hook("hook:copy")
        with pytest.raises(HookExists, match="choose another name"):
            await cluster.mirror("bob/*")
        assert cluster.service.access.state.hook("hook:copy") == before


@simulated
async def test_a_revoked_token_is_tried_rarely_and_a_new_one_at_once():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        host = cluster.other_host
        host.tokens = {"new-token"}
        host.requests.clear()
        await cluster.put(MAIN, 2)
        await cluster.fails_with("token-refused")
        await asyncio.sleep(45)
        assert host.requests.total() <= 5
        await cluster.service.mirrors.set_token(BOB, "copy", "new-token")
        await cluster.reaches("current", 3)


@simulated
async def test_the_metrics_show_the_lag_and_its_cause_until_the_mirror_is_current():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        assert cluster.highest("mirror_updates_total", "ok") == 1
        assert cluster.highest("mirror_updates_total", "failed") == 0

        cluster.other_host.tokens = {"new-token"}
        await cluster.put(MAIN, 2)
        await asyncio.sleep(30)
        assert cluster.highest("mirror_updates_total", "failed") > 0
        assert cluster.highest("mirrors_failing", "token-refused") == 1
        assert 28 < cluster.highest("mirror_lag_seconds") <= 30
        assert cluster.highest("hook_oldest_seconds") == 0

        await cluster.service.mirrors.set_token(BOB, "copy", "new-token")
        await asyncio.sleep(10)
        assert cluster.highest("mirrors_failing", "token-refused") == 0
        assert cluster.highest("mirror_lag_seconds") == 0


@pytest.mark.parametrize("pattern", ["bob/web", "bob/*"])
@simulated
async def test_an_idle_mirror_keeps_its_token_if_the_target_refuses_the_new_one(pattern):
    async with MirrorCluster() as cluster:
        await cluster.mirror(pattern)
        with pytest.raises(RecordRefused, match="refuses the token"):
            await cluster.service.mirrors.set_token(BOB, "copy", "mistyped")
        await cluster.put(MAIN, 1)
        await cluster.reaches("current")


@simulated
async def test_another_voter_takes_over_and_knows_what_the_first_has_written():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=5, topic=5)
        first = cluster.sender("bob/web")
        cluster.other_host.protected.add(TOPIC)
        await cluster.put(TOPIC, 6)
        await cluster.put(MAIN, 7)
        await until(lambda: cluster.theirs[MAIN] == oid(7), 10, 0.1)
        await cluster[first].crash()
        cluster.other_host.protected.clear()
        await cluster.put(MAIN, 3)
        await cluster.reaches("current", 30)
        assert cluster.theirs == {MAIN: oid(3), TOPIC: oid(6)}


@simulated
async def test_the_first_copy_is_made_although_all_nodes_stop_before_it():
    async with MirrorCluster() as cluster:
        await cluster.hook("bob/*")
        await cluster.put(MAIN, 1)
        await asyncio.sleep(70)
        await cluster.mirror()
        for node in cluster.nodes:
            await cluster[node].crash()
        assert not cluster.theirs
        for node in cluster.nodes:
            await cluster[node].start()
        await until(lambda: cluster.theirs, 30, 0.1)


@pytest.mark.parametrize("newest", [3, 1], ids=["moved-on", "returned"])
@simulated
async def test_a_late_sender_leaves_the_newest_value(newest):
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        late = cluster.sender("bob/web")
        is_stalled = asyncio.Event()
        arrives = asyncio.Event()

        async def stall(node):
            if node == late and not arrives.is_set():
                is_stalled.set()
                await arrives.wait()

        cluster.other_host.before_push = stall
        await cluster.put(MAIN, 2)
        await is_stalled.wait()
        cluster.network.cut = {frozenset((late, node)) for node in cluster.nodes if node != late}
        await asyncio.sleep(10)
        await cluster.put(MAIN, newest)
        await cluster.reaches("current", 30)
        cluster.network.cut = set()
        await asyncio.sleep(10)

        arrives.set()
        await asyncio.sleep(5)
        values = [new for _, _, new in cluster.other_host.writes]
        # A lease cannot tell that the ref has returned, so the late sender corrects its own write.
        assert values == [*map(oid, [1, 2, 3] if newest == 3 else [1, 2, 1, 2, 1])]


@simulated
async def test_a_target_that_hangs_takes_no_slot_from_webhooks():
    async with MirrorCluster() as cluster:
        await cluster.hook("bob/*")
        await cluster.mirror("bob/*")
        cluster.other_host.away = True
        names = [f"bob/r{number}" for number in range(20)]
        await cluster.make(*names)
        await asyncio.sleep(2)
        await cluster.put(MAIN, 1)
        await until(lambda: any(each["refs"] for each in cluster.receiver.events), 2, 0.1)


@simulated
async def test_deleting_a_repository_deletes_nothing_and_its_successor_overwrites_nothing():
    async with MirrorCluster() as cluster:
        await cluster.put(MAIN, 5)
        await cluster.put(TOPIC, 5)
        await cluster.mirror("bob/*")
        await cluster.reaches("current")
        await cluster.drop("bob/web")
        await asyncio.sleep(5)
        await cluster.make("bob/web")
        await cluster.put(MAIN, 1)
        await cluster.fails_with("conflict")
        assert cluster.theirs == {MAIN: oid(5), TOPIC: oid(5)}


@simulated
async def test_a_renamed_repository_gets_a_whole_copy_under_its_new_name():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1, topic=2)
        await cluster.rename("bob/web", "bob/shop")
        assert (await cluster.fails_with("target-absent")).repository == "bob/shop"
        shop = cluster.other_host.repositories[f"{ORIGIN}/copies/shop.git"] = {MAIN: oid(1)}
        await cluster.reaches("current", 20)
        assert shop == cluster.theirs


@pytest.mark.parametrize("pattern", ["bob/web", "bob/*"])
@simulated
async def test_a_transferred_repository_is_no_longer_sent(pattern):
    async with MirrorCluster() as cluster:
        await cluster.put(MAIN, 1)
        await cluster.mirror(pattern)
        await cluster.reaches("current")
        await cluster.rename("bob/web", "eve/web")
        await cluster.put(MAIN, 2, "eve/web")
        await asyncio.sleep(30)
        assert cluster.theirs == {MAIN: oid(1)}


@simulated
async def test_the_mirror_of_a_disabled_creator_waits_for_a_handover():
    async with MirrorCluster() as cluster:
        await cluster.mirror()
        await cluster.reaches("current")
        await cluster.edit({"bob": {"disabled": True}})
        await cluster.put(MAIN, 1)
        await asyncio.sleep(3)
        (problem,) = (await cluster.service.mirrors.state(ADA, "copy")).problems
        assert problem.code == "owner-disabled"
        assert not cluster.theirs
        handover = OffboardingRequest("bob", removing=False, successor="ada")
        await cluster.service.offboarding.settle(ADA, handover, "")
        await asyncio.sleep(20)
        assert cluster.theirs


@simulated
async def test_the_mirror_of_a_disabled_owner_waits():
    async with MirrorCluster() as cluster:
        await cluster.mirror("bob/*")
        await cluster.reaches("current")
        await cluster.edit({"bob": {"disabled": True}})
        await cluster.put(MAIN, 1)
        await asyncio.sleep(3)
        (problem,) = (await cluster.service.mirrors.state(ADA, "copy")).problems
        assert problem.code == "owner-disabled"
        assert not cluster.theirs
        await cluster.edit({"bob": {"disabled": False}})
        await cluster.reaches("current", 20)
        assert cluster.theirs


@simulated
async def test_an_imported_mirror_is_paused_and_a_staging_copy_cannot_resume_it():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        exported = as_json(cluster.service.access.state.hook("hook:copy"), hashes=True)
        await cluster.service.mirrors.remove(BOB, "copy")
        await cluster.edit({"hook:copy": exported})
        await cluster.put(MAIN, 2)
        await asyncio.sleep(5)
        assert (await cluster.reaches("paused")).problems[0].code == "paused"

        await cluster.service.restorations.begin(Restoration("other"), by=OPERATOR)
        with pytest.raises(RecordRefused, match="gitquorum take-over"):
            await cluster.service.mirrors.resume(BOB, "copy")
        assert cluster.theirs == {MAIN: oid(1)}

        await cluster.service.restorations.take_over(by=OPERATOR)
        await cluster.reaches("paused")
        await cluster.service.mirrors.resume(BOB, "copy")
        await cluster.reaches("current")
        assert cluster.theirs == {MAIN: oid(2)}


@simulated
async def test_a_mirror_is_not_resumed_while_the_clocks_disagree():
    """A start in the future would hide every restore until then."""
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        await cluster.edit({"hook:copy": {"armed": ""}})
        wrong, _, stopped = cluster.nodes
        await cluster[stopped].crash()
        await cluster[wrong].crash()
        cluster[wrong].clock.ahead_ms = 500 * 86_400_000
        await cluster[wrong].start()
        await asyncio.sleep(10)
        with pytest.raises(ReadUnavailable, match="not resumed"):
            await cluster[wrong].service.mirrors.resume(BOB, "copy")


@simulated
async def test_a_restored_repository_is_resumed_whatever_time_the_restore_has():
    async with MirrorCluster() as cluster:
        await cluster.mirror("bob/*")
        await cluster.reaches("current")
        for number in (1, 2):
            command = Command(RefName(MAIN), oid(number - 1), oid(number))
            name = RepositoryName.parse("bob/web")
            for box in cluster.boxes.values():
                box.clock.ahead_ms = 86_400_000
            key = f"{RESTORED_PUSH_KEY_PREFIX}{number}"
            await push_to(cluster.service, name, [command], by=ADA, key=key)
            for box in cluster.boxes.values():
                box.clock.ahead_ms = 0
            await cluster.reaches("paused")
            assert cluster.theirs.get(MAIN) != oid(number)
            await cluster.service.mirrors.resume(BOB, "copy")
            await cluster.reaches("current")
            assert cluster.theirs[MAIN] == oid(number)


@simulated
async def test_one_resume_is_enough_for_a_restore_that_went_on_after_the_pause():
    async with MirrorCluster() as cluster:
        await cluster.mirror("bob/*")
        await cluster.reaches("current")
        for number in (1, 2):
            command = Command(RefName(MAIN), oid(number - 1), oid(number))
            key = f"{RESTORED_PUSH_KEY_PREFIX}{number}"
            name = RepositoryName.parse("bob/web")
            await push_to(cluster.service, name, [command], by=ADA, key=key)
            await cluster.reaches("paused")
        await cluster.service.mirrors.resume(BOB, "copy")
        await cluster.reaches("current")
        assert cluster.theirs[MAIN] == oid(2)


def test_the_access_log_and_a_restore_do_not_call_a_mirror_a_webhook():
    record = {"kind": "hook", "format": "mirror", "url": WEB, "repos": ["bob/web"]}
    assert next(words(None, record)) == "added a push mirror"
    assert list(omissions({"hook:copy": record}, {}, (), accounts=True)) == ["push mirror copy"]


def test_the_access_log_shows_that_a_resumed_mirror_starts_over():
    paused = {"kind": "hook", "format": "mirror", "url": WEB, "repos": ["bob/web"], "since": 1}
    assert list(words(paused, paused | {"since": 2})) == ["starts over with a first copy"]
    assert list(words(paused, paused)) == []


def test_the_access_log_does_not_show_a_retry_as_an_overwrite():
    record = {"kind": "hook", "format": "mirror", "url": WEB, "repos": ["bob/web"]}
    assert list(words(record, record | {"overwrite": ["0" * 19 + "1"]})) == ["tries again"]


@simulated
async def test_a_token_is_useless_in_a_record_with_another_url():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        await cluster.edit({"hook:copy": {"url": f"{ORIGIN}/eve/web.git"}})
        requests = cluster.other_host.requests.total()
        await cluster.put(MAIN, 2)
        await asyncio.sleep(5)
        await cluster.fails_with("token-unreadable")
        assert cluster.other_host.requests.total() == requests


@pytest.mark.parametrize(("copies", "state"), [(3, "paused"), (1, "current"), (0, "current")])
@simulated
async def test_mirrors_pause_if_all_nodes_start_from_copies(copies, state):
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        await asyncio.sleep(10)
        restarted = cluster.nodes[:copies] or cluster.nodes
        for node in restarted:
            await cluster[node].crash()
        for node in restarted:
            file = cluster[node].data_stamp
            file.stamp = replace(file.stamp, is_copy=bool(copies))
            await cluster[node].start()
        await asyncio.sleep(10)
        await cluster.put(MAIN, 2)
        await asyncio.sleep(5)
        await cluster.reaches(state)
        assert cluster.theirs[MAIN] == oid(1 if state == "paused" else 2)

        await cluster.service.mirrors.resume(BOB, "copy")
        await asyncio.sleep(20)
        await cluster.reaches("current")


@simulated
async def test_mirrors_pause_when_an_operator_accepts_a_loss():
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        survivor, *lost = cluster.nodes
        for node in lost:
            await cluster[node].crash()
        for node in lost:
            cluster[node].wipe()
            await cluster[node].start()
        await asyncio.sleep(10)
        await cluster[lost[0]].runtime.membership.rejoin_from(frozenset([survivor]))
        await asyncio.sleep(60)
        await cluster.reaches("paused")


@simulated
async def test_a_mirror_pauses_when_its_repository_is_recovered_from_one_copy():
    async with MirrorCluster(nodes=FIVE, replicas=3) as cluster:
        survivor, *lost = await cluster.voters()
        await cluster.mirror()
        await cluster.reaches("current")
        for node in lost:
            await cluster[node].crash()
        await cluster.settle(3)
        for node in lost:
            await cluster.drain(node, survivor)
        recover = cluster[survivor].service.recovery.recover
        for state in ("copying", "done"):
            report = await recover("operator", RepositoryName.parse("bob/web"), accept_loss=True)
            assert report.state == state
            await cluster.settle(5)
        await cluster.reaches("paused")


@pytest.mark.parametrize(
    ("url", "repos", "token", "refusal"),
    [
        ("https://elsewhere.example.org/web.git", ["bob/web"], TOKEN, "mirror_targets"),
        ("https://{name}.example.org/web.git", ["bob/*"], TOKEN, "invalid URL"),
        (f"https://bob:{TOKEN}@other.example.org/web.git", ["bob/web"], TOKEN, "no password"),
        (f"https://{TOKEN}@other.example.org/web.git", ["bob/web"], TOKEN, "no password or token"),
        ("https://other.example.org@elsewhere.example.org/a", ["bob/web"], TOKEN, "mirror_targets"),
        ("ssh://git@other.example.org/web.git", ["bob/web"], TOKEN, "only over HTTPS"),
        ("git@other.example.org:web.git", ["bob/web"], TOKEN, "only over HTTPS"),
        (f"{WEB}?x", ["bob/web"], TOKEN, "query"),
        (WEB, ["bob/*"], TOKEN, "needs {name}"),
        (WEB, ["bob/web"], f"{TOKEN}\nX: y", "without spaces"),
        (WEB, ["bob/web"], "wrong", "refuses the token"),
        (f"{ORIGIN}/copies/absent.git", ["bob/web"], TOKEN, "does not exist"),
    ],
)
@simulated
async def test_a_mirror_that_cannot_work_is_not_added(url, repos, token, refusal):
    async with MirrorCluster() as cluster:
        with pytest.raises(RecordRefused, match=refusal) as refused:
            await cluster.service.mirrors.add(BOB, "copy", url, repos, token)
        assert TOKEN not in str(refused.value)
        assert not await cluster.service.mirrors.states(BOB)


@simulated
async def test_a_writer_can_neither_add_a_mirror_nor_see_one():
    async with MirrorCluster() as cluster:
        await cluster.edit({"bob/web": {"grants": {"eve": "write"}}})
        with pytest.raises(AccessRefused):
            await cluster.service.mirrors.add(EVE, "theirs", WEB, ["bob/web"], TOKEN)
        assert not cluster.other_host.requests
        await cluster.mirror()
        assert not await cluster.service.mirrors.states(EVE)
        with pytest.raises(HookAbsent):
            await cluster.service.mirrors.set_token(EVE, "copy", "other")


@simulated
async def test_mirrors_and_webhooks_share_only_their_names():
    async with MirrorCluster() as cluster:
        await cluster.mirror()
        await cluster.hook("bob/web")
        assert [each.name for each in await cluster.service.hooks.states(BOB)] == ["ci"]
        assert [each.name for each in await cluster.service.mirrors.states(BOB)] == ["copy"]
        with pytest.raises(HookAbsent):
            await cluster.service.hooks.test(BOB, "copy")
        with pytest.raises(HookAbsent):
            await cluster.service.mirrors.remove(BOB, "ci")
        with pytest.raises(HookExists, match="push mirror"):
            await cluster.hook("bob/web", name="copy")


@simulated
async def test_the_sender_s_own_view_shows_a_failure_and_no_view_claims_success():
    def views():
        boxes = cluster.boxes.values()
        return {each.state for box in boxes for each in box.service.mirrors.overview(50)}

    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1)
        assert "current" not in views()
        cluster.theirs[MAIN] = FOREIGN
        await cluster.put(MAIN, 2)
        await cluster.fails_with("conflict")
        assert "failing" in views()


@simulated
async def test_a_new_mirror_and_a_restart_examine_only_the_repositories_it_covers(monkeypatch):
    def counted(self, row):
        examined.add(row.repository)
        return hooks_of(self, row)

    examined = set()
    hooks_of = Follower._hooks_of
    monkeypatch.setattr(Follower, "_hooks_of", counted)
    monkeypatch.setattr("node.service.delivery.follower.PAGE", 2)
    covered = {"bob/web", "bob/a", "bob/b"}
    async with MirrorCluster() as world:
        await world.make("ada/web", "bob/a", "bob/b", "eve/web")
        await world.hook("bob/web")
        for name in covered:
            world.other_host.repositories[f"{ORIGIN}/copies/{name.removeprefix('bob/')}.git"] = {}
            await world.put(MAIN, 1, name)
        await world.settle(70)

        examined.clear()
        await world.mirror("bob/*")
        await world.settle(70)
        assert examined - {"gitquorum/access"} == covered
        assert list(world.other_host.repositories.values()) == [{MAIN: oid(1)}] * 3

        examined.clear()
        await world[A].crash()
        await world[A].start()
        await world.settle(10)
        assert examined - {"gitquorum/access"} == covered

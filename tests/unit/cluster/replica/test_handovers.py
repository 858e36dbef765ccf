"""Tests handovers on running nodes: what is copied, whose vote counts, and when an old copy may be
removed."""

import asyncio

import pytest

from node.cluster.moves import handovers
from node.cluster.moves.handovers import NotMoved
from node.cluster.repair import backfill
from node.common.ports.errors import (
    DamagedPart,
    HistorySkipped,
    JournalDamaged,
    NotAVoter,
    ReadUnavailable,
)
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import (
    CheckCopy,
    Claim,
    Commit,
    Delegate,
    Delegated,
    Download,
    DownloadFile,
    History,
    Prepare,
    Query,
    Refused,
    Stage,
    StoreFiles,
    Summaries,
    TreeHashes,
)
from node.protocol.model.ids import Ballot
from node.protocol.model.names import RepositoryName
from node.protocol.recovery import snapshot
from node.protocol.unset import UNSET
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from tests.support.in_process.insides import rows
from tests.support.in_process.lost_disks import lose_disk, restored
from tests.support.in_process.moves import LARGE, Placed, hand_over
from tests.support.in_process.runtime import NAME, simulated
from tests.support.values.lfs import file_of, upload

LOGO = b"a large file"


def about(message, *kinds):
    return isinstance(message, kinds) and message.repository == NAME.key


def with_logo(cluster):
    return {
        node for node, box in cluster.boxes.items() if file_of(LOGO).sha256 in box.store.files.whole
    }


@simulated
async def test_only_voters_receive_objects_and_take_part_in_anti_entropy():
    async with Placed(anti_entropy_interval_s=2) as cluster:
        await upload(cluster, cluster.first, LOGO)
        await cluster.settle(5)
        staged = {to for _, to, message in cluster.network.log if about(message, Stage, StoreFiles)}
        assert staged == {cluster.second, cluster.leaver}
        cluster.network.log.clear()
        await cluster.settle(10)
        assert not [
            message for *_, message in cluster.network.log if isinstance(message, TreeHashes)
        ]
        with pytest.raises(NotAVoter):
            await cluster.read(cluster.spare)
        assert (
            cluster.holders()
            == with_logo(cluster)
            == {cluster.first, cluster.second, cluster.leaver}
        )


@simulated
async def test_a_repository_keeps_its_history_when_it_moves_to_another_node_and_back(monkeypatch):
    async with Placed(replaced_packs_keep_s=1) as cluster:
        first = cluster.first
        leaver = cluster[cluster.leaver]
        await upload(cluster, first, LOGO)
        await cluster.begin_move()
        await cluster.moved()
        await leaver.runtime.integrity.repair(NAME.key)
        await cluster.wait_for(
            lambda: (
                with_logo(cluster) == cluster.holders() == {first, cluster.second, cluster.spare}
            )
        )
        assert not rows(leaver.journal)[NAME.key].history

        monkeypatch.setattr(snapshot, "FAR", 0)
        await cluster.push(cluster.spare, 2, 1, content=b"two")
        await cluster.move_back()
        await cluster.wait_for(lambda: cluster.holders() == {first, cluster.second, leaver.node})
        assert cluster.network.sent[leaver.node, "SnapshotWanted"]
        history = await leaver.journal.history(NAME.key, 0, 99)
        assert [each.change.kind.value for each in history] == [
            "create",
            "update",
            "upload",
            "handover",
            "update",
            "handover",
        ]
        assert leaver.node in with_logo(cluster)
        assert await cluster.main(leaver.node) == 2
        assert not any(box.runtime.activity.alarms for box in cluster.boxes.values())

        repaired = []
        repair = leaver.journal.integrity.repair_history
        leaver.journal.integrity.repair_history = lambda entry: (
            repaired.append(entry) or repair(entry)
        )
        leaver.journal.damaged[NAME.key, DamagedPart.HISTORY, 2] = JournalDamaged(
            NAME.key, DamagedPart.HISTORY, "rot", 2
        )
        await cluster.wait_for(lambda: repaired)
        assert repaired[0].certificate == history[1].certificate is not None


@pytest.mark.parametrize("withheld", ["history", "files"])
@simulated
async def test_a_node_does_not_become_a_voter_before_its_copy_is_complete(monkeypatch, withheld):
    async with Placed() as cluster:
        monkeypatch.setattr(snapshot, "FAR", 0)
        await upload(cluster, cluster.first, LOGO)
        if withheld == "files":
            lost = cluster.lose(lambda _, to, message: isinstance(message, DownloadFile))
        else:
            lost = cluster.lose(
                lambda _, to, message: about(message, History) and not message.with_packs
            )
        await cluster.begin_move()
        await cluster.settle(6)
        assert lost
        assert cluster.spare in cluster.holders()
        assert cluster.voters().number == 0
        cluster.heal()
        await cluster.wait_for(lambda: cluster.voters().number == 1)


async def with_old_history(cluster, monkeypatch):
    """Makes all but two versions count as old, and withholds the first one from the backfill until
    the returned event is set."""
    monkeypatch.setattr(snapshot, "FAR", 0)
    monkeypatch.setattr(handovers, "RECENT_VERSIONS", 2)
    monkeypatch.setattr(backfill, "HISTORY_PAGE", 1)
    monkeypatch.setattr(backfill, "TURN_PAGES", 2)
    for number in range(2, 8):
        await cluster.push(cluster.first, number, number - 1)
    released = asyncio.Event()
    fill = backfill.fill

    async def slow_fill(env, storage, view, repository, *rest):
        left = await storage.journal.skipped(repository)
        if repository == NAME.key and len(left) <= 2 and not released.is_set():
            await asyncio.sleep(1)
        else:
            await fill(env, storage, view, repository, *rest)

    monkeypatch.setattr(backfill, "fill", slow_fill)
    return released


@simulated
async def test_a_newcomer_votes_without_old_history_and_the_old_copy_stays_meanwhile(monkeypatch):
    async with Placed() as cluster:
        released = await with_old_history(cluster, monkeypatch)
        spare = cluster[cluster.spare]
        await cluster.begin_move()
        await cluster.wait_for(lambda: cluster.spare in cluster.voters().nodes)
        await cluster.settle(20)
        assert 1 in await spare.journal.skipped(NAME.key)
        assert cluster.leaver in cluster.holders()
        assert cluster.progress(cluster.leaver).problem == ""
        (creation,) = await spare.service.inspector.history(NAME, 0, 1)
        assert creation.change.position.version == 1
        with pytest.raises(HistorySkipped):
            await spare.service.inspector.history(NAME, 0, 1, local=True)

        await cluster[cluster.second].crash()
        assert (await cluster.push(cluster.spare, 8, 7)).kind is OutcomeKind.COMMITTED
        await cluster[cluster.second].start()
        released.set()
        await cluster.moved()
        assert not await spare.journal.skipped(NAME.key)


@simulated
async def test_a_newcomer_that_is_needed_for_a_majority_waits_for_all_history(monkeypatch):
    async with Placed() as cluster:
        released = await with_old_history(cluster, monkeypatch)
        await cluster[cluster.second].crash()
        await cluster.begin_move()
        await cluster.settle(20)
        assert cluster.spare in cluster.holders()
        assert cluster.voters().number == 0
        assert cluster.progress(cluster.first).problem == ""
        released.set()
        await cluster.wait_for(lambda: cluster.voters().number == 1)


@simulated
async def test_a_drain_does_not_end_while_a_voter_lacks_old_access_history(monkeypatch):
    async with Placed() as cluster:
        monkeypatch.setattr(handovers, "RECENT_VERSIONS", 0)
        voters = cluster.voters(ACCESS_REPOSITORY).nodes
        leaver = voters[-1]
        replica = await cluster[voters[1]].replica(ACCESS_REPOSITORY)

        async def with_gap():
            return range(1, 2)

        replica.skipped = with_gap
        await cluster.drain(leaver, voters[0])
        await cluster.wait_for(lambda: leaver not in cluster.voters(ACCESS_REPOSITORY).nodes)
        await cluster.settle(30)
        assert cluster.progress(leaver).copies == 1
        del replica.skipped
        await cluster.wait_for(lambda: not cluster.progress(leaver).copies)


@simulated
async def test_a_newcomer_votes_without_the_archives_and_the_drain_waits_for_them(monkeypatch):
    async with Placed(6) as cluster:
        monkeypatch.setattr(handovers, "RECENT_VERSIONS", 0)
        voters = cluster.voters(ACCESS_REPOSITORY).nodes
        leaver = voters[-1]
        cluster.lose(lambda sender, _, it: sender not in voters and isinstance(it, DownloadFile))
        register = (await cluster[voters[0]].replica(ACCESS_REPOSITORY)).register
        await cluster[voters[0]].runtime.housekeeping.archiver.store(register, 1, b"an archive")
        await cluster.drain(leaver, voters[0])
        await cluster.wait_for(lambda: leaver not in cluster.voters(ACCESS_REPOSITORY).nodes)
        await cluster.settle(30)
        assert cluster.progress(leaver).copies == 1
        cluster.heal()
        await cluster.wait_for(lambda: not cluster.progress(leaver).copies)


@simulated
async def test_a_handover_requires_a_majority_of_the_new_voters_to_have_caught_up():
    async with Placed() as cluster:
        cluster.lose(lambda _, to, message: about(message, CheckCopy))
        with pytest.raises(NotMoved, match=r"caught up \(1/2\)"):
            await hand_over(cluster)
        assert (await cluster.push(cluster.first, 2, 1)).kind is OutcomeKind.COMMITTED


@simulated
async def test_an_old_copy_is_kept_until_every_voter_has_a_complete_copy():
    async with Placed() as cluster:
        await cluster[cluster.second].crash()
        await cluster.begin_move()
        await cluster.wait_for(
            lambda: f"{cluster.second} is unreachable" in cluster.progress(cluster.leaver).problem
        )
        assert cluster.leaver not in cluster.voters().nodes
        assert cluster.leaver in cluster.holders()
        assert cluster.progress(cluster.leaver).copies
        await cluster[cluster.second].start()
        await cluster.moved()
        await cluster.wait_for(lambda: not cluster.progress(cluster.leaver).copies)


@simulated
async def test_a_former_voter_does_not_act_as_a_voter_while_it_receives_a_new_copy():
    async with Placed() as cluster:
        old = cluster.voters()
        leaver = cluster[cluster.leaver]

        async def claim():
            await leaver.crash()
            await leaver.start()
            await cluster.settle(1)
            replies = []
            outbox = leaver.runtime.cluster.peers.outbox
            reply = outbox.reply
            outbox.reply = lambda to, number, message: replies.append(message)
            (await leaver.replica()).request(
                cluster.second, "1", Claim(NAME.key, old.digest, Ballot(99, cluster.second, 0), 1)
            )
            outbox.reply = reply
            return replies[0]

        await cluster.begin_move()
        await cluster.moved()
        moved = (await claim()).moved
        assert moved.voters == cluster.voters()
        assert moved.committed.version == 3

        cluster.lose(lambda _, to, message: about(message, Download))
        await cluster.move_back()
        await cluster.wait_for(lambda: cluster.voters(on=[leaver.node]) == old)
        assert isinstance(await claim(), Refused)
        assert (await leaver.replica()).status().set_aside


@simulated
async def test_a_read_that_waits_for_a_handover_asks_the_new_voters():
    async with Placed() as cluster:
        stale = {cluster.second, cluster.leaver}

        def hidden(sender, to, message):
            crossing = (sender in stale) != (to in stale)
            later = about(message, Claim, Prepare) and message.ballot.set_number
            return crossing and (
                later or about(message, Commit, Query, History) or isinstance(message, Summaries)
            )

        cluster.lose(hidden)
        for node in stale:
            cluster[node].runtime.cluster.peers.heartbeats.subscribe(lambda peer: UNSET)
        await hand_over(cluster)
        assert (await cluster.push(cluster.first, 2, 1)).kind is OutcomeKind.COMMITTED
        replica = await cluster[cluster.second].replica()
        read = asyncio.create_task(cluster.main(cluster.second))
        await asyncio.sleep(0.03)
        commits = [message for *_, message in cluster.network.log if about(message, Commit)]
        assert replica.in_doubt
        replica.request(
            cluster.first, "1", next(each for each in commits if each.position.version == 3)
        )
        with pytest.raises(ReadUnavailable):
            await read
        cluster.heal()
        await cluster.settle(3)
        assert await cluster.main(cluster.second) == 2


@simulated
async def test_a_replaced_voter_learns_of_a_missed_handover_without_any_client_request():
    async with Placed(anti_entropy_interval_s=2) as cluster:
        lost = cluster.lose(
            lambda _, to, message: to == cluster.leaver and about(message, Prepare, Commit)
        )
        await hand_over(cluster)
        assert lost["Prepare"]
        await cluster.wait_for(lambda: cluster.leaver not in cluster.holders(), 30)


@simulated
async def test_a_replaced_voter_learns_of_the_handover_while_the_other_old_voters_are_down():
    async with Placed(6) as cluster:
        await cluster.settle(3)
        await cluster[cluster.leaver].crash()
        await cluster.begin_move()
        await cluster.wait_for(lambda: cluster.leaver not in cluster.voters().nodes)
        await cluster.settle(10)
        await cluster[cluster.first].crash()
        await cluster[cluster.second].crash()
        await cluster[cluster.leaver].start()
        assert cluster.voters(on=[cluster.leaver]) != cluster.voters()
        await cluster.wait_for(lambda: cluster.voters(on=[cluster.leaver]) == cluster.voters(), 120)


@simulated
async def test_a_wiped_former_voter_postpones_its_restore_while_most_new_voters_are_behind():
    async with Placed() as cluster:
        behind = (cluster.second, cluster.spare)
        box = cluster[cluster.leaver]
        version = (await box.replica()).register.position.version

        def hidden(_, to, message):
            return (about(message, Commit) and to in behind) or (
                about(message, History) and message.since >= version
            )

        cluster.lose(hidden)
        await hand_over(cluster)
        await lose_disk(box)
        await cluster.wait_for(
            lambda: "a majority of its new voters is behind" in box.service.status.state().problem,
            30,
        )
        assert NAME.key in box.journal.epochs.unrestored
        cluster.heal()
        await restored(box)


@simulated
async def test_writes_at_a_replaced_voter_are_forwarded_once():
    async with Placed() as cluster:
        leaver = cluster.leaver
        outcomes = []
        moving = asyncio.create_task(hand_over(cluster))
        while not moving.done() or len(outcomes) < 3:
            tip = len(outcomes) + 1
            outcomes.append(await cluster.push(leaver, tip + 1, tip, content=b"%d" % tip))
        await moving
        outcomes += [
            await cluster.push(leaver, 900, tip + 1, content=LARGE + b"!"),
            await upload(cluster, leaver, LOGO),
        ]
        assert {each.kind for each in outcomes} == {OutcomeKind.COMMITTED}
        assert {vote.node for vote in outcomes[-1].votes} == set(cluster.voters().nodes)

        _, voter, last = [each for each in cluster.network.log if about(each[2], Delegate)][-1]
        assert (
            await cluster[voter].runtime.serving.on_question(leaver, last)
        ).outcome.position == outcomes[-1].position

        cluster[leaver].runtime.cluster.locator.pins[NAME.key] += 1
        lost = cluster.lose(lambda _, to, message: isinstance(message, Delegated))
        unknown = await cluster.push(leaver, 901, 900)
        assert unknown.kind == OutcomeKind.UNKNOWN
        assert unknown.base is None
        assert lost["Delegated"] == 1
        assert await cluster.main(cluster.first) == 901
        assert leaver in cluster.holders(), "a request still uses the copy"


@pytest.mark.parametrize("far", [0, 256], ids=["snapshot", "history"])
@simulated
async def test_moving_a_fork_does_not_download_the_packs_of_its_parent_again(monkeypatch, far):
    async with Placed() as cluster:
        monkeypatch.setattr(snapshot, "FAR", far)
        fork = RepositoryName("ada", "fork")
        await cluster[cluster.first].service.forks.fork(NAME, fork, by=Credential(), key=None)
        await cluster.begin_move()
        await cluster.moved(fork)
        downloads = [
            message for sender, _, message in cluster.network.log if sender == cluster.spare
        ]
        assert {
            each.repository
            for each in downloads
            if isinstance(each, Download) and each.size_bytes > 99_000
        } == {NAME.key}
        assert cluster[cluster.spare].store.repositories[str(fork)].packs


@simulated
async def test_a_repository_can_be_moved_even_if_a_large_file_is_lost_on_all_nodes():
    async with Placed() as cluster:
        await upload(cluster, cluster.first, LOGO)
        await cluster.settle(1)
        for box in cluster.boxes.values():
            box.store.files.whole.clear()
            box.runtime.activity.files.activity.set()
        await cluster.begin_move()
        await cluster.moved()
        assert cluster[cluster.spare].service.status.state().lfs_missing == 1


@simulated
async def test_a_voter_stores_a_late_certificate_for_a_handover():
    async with Placed() as cluster:
        cluster.network.rule = lambda _, to, message: 0.1 if about(message, Commit) else 0.001
        await hand_over(cluster)
        pushing = asyncio.create_task(cluster.push(cluster.first, 2, 1))
        # The push's claim has arrived, but the handover's commit has not.
        await cluster.settle(0.05)
        journal = cluster[cluster.second].journal
        assert (await journal.history(NAME.key, 2, 1))[0].certificate is None
        await pushing
        await cluster.settle(0.2)
        await journal.flush()
        assert (await journal.history(NAME.key, 2, 1))[0].certificate

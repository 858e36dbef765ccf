"""With a minority of wrong clocks, also while another node is down, nothing is erased early and no
credential lives longer."""

import pytest

from node.common.ports.errors import ReadUnavailable
from node.records.access.credentials import operators, sessions
from node.records.access.rules import SELF, AccessRefused, Credential, Right, Ruling
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.names import Client, committed
from tests.support.in_process.regions import Regions
from tests.support.in_process.runtime import NAME, OPERATOR, A, B, C, InProcessCluster, simulated
from tests.support.values.access import user

DAY_MS = 86_400_000
TRASH_ROUND_S = 65
SLOW_HEARTBEATS = {"heartbeat_s": 2.0, "suspect_after_s": 6.0}

either_way = pytest.mark.parametrize("days", [500, -500])


def clock_of(box):
    return box.runtime.env.clock


def pass_days(cluster, days):
    for node in cluster.nodes:
        cluster[node].clock.ahead_ms += days * DAY_MS


async def undecided(cluster, days):
    """Stops C, and restarts A and B so that they forget its clock.
    The clock of B is then off by ``days``."""
    await cluster[C].crash()
    cluster[B].clock.ahead_ms += days * DAY_MS
    for node in (A, B):
        await cluster[node].crash()
        await cluster[node].start()
    await cluster.settle(5)
    assert all(clock_of(cluster[node]).bounds().doubt_ms >= abs(days) * DAY_MS for node in (A, B))


async def token(cluster, name, days=None, minutes=None, node=A, *, rotate=False):
    await cluster[node].service.edits.edit(OPERATOR, {"ada": user("ada")})
    made = await cluster[node].service.edits.create_token(
        OPERATOR, TokenRequest("ada", name, None, days, rotate, minutes)
    )
    return Credential.of(made.secret)


async def ruling(box, by):
    return (await box.service.access.decide(by, Right.FETCH, SELF)).answer


def listing(cluster, node=A):
    return cluster[node].runtime.cluster.catalog.get(NAME.key)


async def trashed(cluster, node=A):
    committed(await Client(cluster, node).delete(str(NAME)))
    assert listing(cluster, node).state == "trash"


# ---------------------------------------------------------------- the source


@either_way
@simulated
async def test_a_majority_corrects_a_stamp_at_once_even_if_its_other_member_has_stopped(days):
    async with InProcessCluster() as cluster:
        await cluster.settle(2)
        await cluster[C].crash()
        await cluster.settle(5)
        cluster[B].clock.ahead_ms = days * DAY_MS
        assert clock_of(cluster[B]).wall_ms() == pytest.approx(cluster[A].clock.wall_ms(), abs=100)
        await cluster.settle(5)
        assert all(clock_of(cluster[node]).bounds().agreed for node in (A, B))


@simulated
async def test_two_clocks_that_are_wrong_in_turn_do_not_form_a_majority():
    async with InProcessCluster() as cluster:
        clock = clock_of(cluster[A])
        true = cluster[A].clock
        cluster[C].clock.ahead_ms = 500 * DAY_MS
        await cluster[A].runtime.cluster.peers.answers_ping(C, 1)
        cluster[C].clock.ahead_ms = 0
        cluster[B].clock.ahead_ms = 500 * DAY_MS
        await cluster[A].runtime.cluster.peers.answers_ping(B, 1)
        assert clock.bounds().earliest_ms > true.wall_ms()
        assert (await clock.confirmed()).earliest_ms <= true.wall_ms()
        await cluster[B].crash()
        await cluster.settle(10)
        cluster[C].clock.ahead_ms = 500 * DAY_MS
        await cluster.settle(10)
        assert clock.bounds().earliest_ms <= true.wall_ms()


@pytest.mark.parametrize("count", [1, 2, 7])
@simulated
async def test_every_node_knows_the_time_in_a_cluster_of_any_size(count):
    async with InProcessCluster(tuple(f"node-{n + 1}" for n in range(count))) as cluster:
        await cluster.settle(2)
        for node in cluster.nodes:
            for now in (
                clock_of(cluster[node]).bounds(),
                await clock_of(cluster[node]).confirmed(),
            ):
                assert now.agreed
            assert clock_of(cluster[node]).wall_ms() == cluster[node].clock.wall_ms()


@pytest.mark.long
@simulated
async def test_a_node_that_restarts_in_a_partition_adopts_a_peers_bounds_but_erases_nothing():
    async with Regions() as cluster:
        cluster.linked = False
        box = cluster[cluster.replica]
        await box.crash()
        box.clock.ahead_ms = -500 * DAY_MS
        await box.start()
        await cluster.settle(5)
        assert clock_of(box).bounds().agreed
        assert clock_of(box).wall_ms() == pytest.approx(cluster[A].clock.wall_ms(), abs=1000)
        with pytest.raises(ReadUnavailable):
            await clock_of(box).confirmed()


# ---------------------------------------------------------------- the trash


@simulated
async def test_a_fast_clock_does_not_empty_the_trash_while_a_node_is_down():
    async with InProcessCluster(**SLOW_HEARTBEATS) as cluster:
        committed(await Client(cluster).create(str(NAME)))
        await trashed(cluster)
        await undecided(cluster, 500)
        for fast, right in ((B, A), (A, B)):  # either node may be the one that empties the trash
            cluster[fast].clock.ahead_ms = 500 * DAY_MS
            cluster[right].clock.ahead_ms = 0
            await cluster.settle(TRASH_ROUND_S)
            assert listing(cluster).state == "trash"
        pass_days(cluster, 8)
        await cluster.settle(TRASH_ROUND_S + 10)
        assert listing(cluster).state == "erased"


@either_way
@simulated
async def test_a_deletion_through_a_wrong_clock_stays_in_the_trash_for_the_usual_time(days):
    async with InProcessCluster(**SLOW_HEARTBEATS) as cluster:
        committed(await Client(cluster).create(str(NAME)))
        await undecided(cluster, days)
        await trashed(cluster, B)
        await cluster[C].start()
        await cluster.settle(TRASH_ROUND_S + 10)
        assert listing(cluster).state == "trash"
        left_ms = listing(cluster).until_ms - cluster[A].clock.wall_ms()
        assert left_ms / DAY_MS == pytest.approx(7, abs=0.01)


# ---------------------------------------------------------------- credentials


@either_way
@simulated
async def test_a_credential_that_may_have_expired_is_neither_accepted_nor_rejected(days):
    async with InProcessCluster(access="tokens") as cluster:
        expired = await token(cluster, "a", 1)
        valid = await token(cluster, "b", 30)
        lasting = await token(cluster, "c")
        access = cluster[A].service.access
        ticket = access.ticket(lasting, NAME.key, Right.READ)
        cookie = access.begin_session(OPERATOR)
        pass_days(cluster, 3)
        await undecided(cluster, days)
        doubtful = Ruling.UNKNOWN if days < 0 else Ruling.UNIDENTIFIED
        for box in (cluster[A], cluster[B]):
            access = box.service.access
            assert await ruling(box, lasting) is Ruling.ALLOWED
            assert await ruling(box, valid) is (Ruling.ALLOWED if days < 0 else Ruling.UNKNOWN)
            for by in (
                expired,
                await access.credential(ticket, tickets=True),
                access.session(cookie),
            ):
                assert await ruling(box, by) is doubtful
        await cluster[C].start()
        await cluster.settle(5)
        assert [await ruling(cluster[B], by) for by in (expired, valid)] == [
            Ruling.UNIDENTIFIED,
            Ruling.ALLOWED,
        ]


@either_way
@simulated
async def test_no_credential_is_issued_with_a_longer_lifetime(days):
    async with InProcessCluster(access="tokens") as cluster:
        await undecided(cluster, days)
        lasting = await token(cluster, "lasting", node=B)
        access = cluster[B].service.access
        for wish in ({"days": 30}, {"minutes": 5}, {"rotate": True}):
            with pytest.raises(AccessRefused, match="cannot tell the time"):
                await token(cluster, "lasting" if "rotate" in wish else "short", node=B, **wish)
        with pytest.raises(AccessRefused, match="cannot tell the time"):
            access.begin_session(lasting)
        with pytest.raises(ReadUnavailable, match="cannot tell the time"):
            await cluster[B].service.nodes.invite(
                "operator", "node-4", cluster[B].runtime.nodes.records[C]
            )
        assert access.ticket(lasting, NAME.key, Right.READ) == ""
        long = await token(cluster, "long", 1000, node=B)
        await access.refresh()
        assert (
            access.state.token(long.sha256).token.ends - cluster[A].service.access.now.date()
        ).days <= 1000


@simulated
async def test_a_session_that_a_fast_clock_has_issued_does_not_last_longer():
    async with InProcessCluster((A,), access="tokens") as cluster:
        by = await token(cluster, "a")
        box = cluster[A]
        by = box.service.access.session(box.service.access.begin_session(by))
        for days, expected in ((0, by), (500, Credential())):
            cookie = sessions.begin(
                by,
                "gitquorum",
                A,
                (box.clock.wall_ms() + days * DAY_MS) // 1000,
                cluster.signers[A].sign,
            )
            assert box.service.access.session(cookie) == expected


@either_way
@simulated
async def test_an_operator_can_use_a_node_whose_clocks_cannot_decide(days):
    async with InProcessCluster(access="tokens") as cluster:
        await undecided(cluster, days)
        for box in (cluster[A], cluster[B]):
            access = box.service.access
            now_s = box.clock.wall_ms() // 1000
            sign = cluster.signers[box.node].sign
            new, old = [
                await access.credential(
                    operators.secret("gitquorum", box.node, now_s - age_s, sign)
                )
                for age_s in (0, 700)
            ]
            assert new.operator
            assert not old.operator
            assert access.session(access.begin_session(new)) == new


@pytest.mark.parametrize(("days", "expected"), [(0, Ruling.ALLOWED), (-500, Ruling.UNKNOWN)])
@simulated
async def test_a_long_access_age_lets_tokens_outlast_a_lone_restart_unless_the_clock_is_wrong(
    days, expected
):
    async with InProcessCluster(
        access="tokens", access_max_age_s=86_400, **SLOW_HEARTBEATS
    ) as cluster:
        by = await token(cluster, "a", 30)
        box = cluster[B]
        box.clock.ahead_ms = days * DAY_MS
        await cluster.settle(30)
        for node in cluster.nodes:
            await cluster[node].crash()
        cluster.grace_s = 1.0
        await box.start()
        await cluster.settle(10)
        assert not clock_of(box).bounds().known
        assert await ruling(box, by) is expected


@either_way
@simulated
async def test_requests_are_forwarded_while_the_clocks_disagree(days):
    async with InProcessCluster() as cluster:
        await undecided(cluster, days)
        for sender, to in ((A, B), (B, A)):
            signature, txn = cluster[sender].service.routing.sign(to, b"request")
            assert cluster[to].service.routing.verify(signature, b"request") == (sender, txn)


async def restarted_without_majority(cluster, *nodes):
    """Restarts only these nodes, six hours later. The clock of B has stood still meanwhile."""
    await cluster.settle(30)
    for node in cluster.nodes:
        await cluster[node].crash()
        cluster[node].clock.ahead_ms = 0 if node == B else DAY_MS // 4
    cluster.grace_s = 1.0
    for node in nodes:
        await cluster[node].start()
        await cluster.settle(10)
    assert not clock_of(cluster[B]).bounds().known


@simulated
async def test_a_peer_that_starts_later_keeps_a_slow_node_from_accepting_an_expired_token():
    nodes = (A, B, C, "node-4", "node-5")
    async with InProcessCluster(
        nodes, access="tokens", access_max_age_s=86_400, **SLOW_HEARTBEATS
    ) as cluster:
        expired = await token(cluster, "a", minutes=60)
        valid = await token(cluster, "b", 30)
        await restarted_without_majority(cluster, B, A)
        assert [await ruling(cluster[B], by) for by in (expired, valid)] == [
            Ruling.UNKNOWN,
            Ruling.ALLOWED,
        ]


@simulated
async def test_a_slow_node_that_restarts_alone_does_not_reject_a_new_secret():
    async with InProcessCluster(
        access="tokens", access_max_age_s=86_400, **SLOW_HEARTBEATS
    ) as cluster:
        await token(cluster, "a")
        await restarted_without_majority(cluster, B)
        secret = operators.secret(
            "gitquorum", A, cluster[A].clock.wall_ms() // 1000, cluster.signers[A].sign
        )
        assert (
            await ruling(cluster[B], await cluster[B].service.access.credential(secret))
            is Ruling.UNKNOWN
        )


@simulated
async def test_a_machine_that_sleeps_during_a_partition_does_not_accept_an_expired_token():
    async with InProcessCluster(
        access="tokens", access_max_age_s=86_400, **SLOW_HEARTBEATS
    ) as cluster:
        expired = await token(cluster, "a", minutes=60)
        valid = await token(cluster, "b", 30)
        await cluster.settle(30)
        for node in (A, C):
            await cluster[node].crash()
        # The boot clock, which advances the peers' readings, has stood still.
        cluster[B].clock.ahead_ms = DAY_MS // 4
        await cluster.settle(10)
        assert [await ruling(cluster[B], by) for by in (expired, valid)] == [
            Ruling.UNKNOWN,
            Ruling.ALLOWED,
        ]

"""In each pool, one greedy account does not keep out another's request, and loses no slot."""

import asyncio
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from api.git.budget import BYTES_MAX, SMALL_BYTES, Budget, Share
from node.cluster.replica import old_records
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.fair_shares import FairShares
from node.common.tasks import cancel_all
from node.config.capacity import Capacity
from node.service.access import last_uses
from node.service.delivery import sender
from node.service.lfs import missing
from node.service.read.shared_fetches import FetchSlots
from node.service.workers.lanes import Lanes
from tests.support.fakes.fakes import FakeObjects, LoopClock
from tests.support.fakes.hooks import HANGS
from tests.support.in_process.runtime import simulated
from tests.support.in_process.site import site
from tests.unit.service.delivery.hook_cluster import BOB, EVE, TARGET, HookCluster


async def slots_of_greedy(turn, requests):
    """bob makes requests that never end, and ada must get a turn without waiting.
    Returns how many of bob's requests run."""
    running = []

    async def hold(client, number):
        async with turn(client, number):
            running.append(client)
            await asyncio.Event().wait()

    tasks = [asyncio.create_task(hold("bob", number)) for number in range(requests)]
    tasks.append(asyncio.create_task(hold("ada", 0)))
    await asyncio.sleep(0.001)
    ran = running.copy()
    await cancel_all(tasks)
    assert "ada" in ran
    assert ran.count("bob") < requests, "bob has not reached his limit"
    return ran.count("bob")


def in_one_repository(limiter):
    return lambda client, _: limiter.turn("acme/web", client)


def in_many_repositories(limiter):
    return lambda client, number: limiter.turn(f"{client}/r{number}", client)


def by_owner(limiter):
    return lambda client, number: limiter.turn(f"{client}/r{number}")


def by_account(limiter):
    return lambda client, _: limiter.turn(client)


def by_client(limiter):
    return lambda client, _: limiter.turn(client, client)


POOLS = {
    ("writes", "repository"): [in_one_repository, in_many_repositories],
    ("reads", "repository"): [in_one_repository, in_many_repositories],
    ("packs", "repository"): [in_one_repository],
    ("pushes judged by pre_receive", "repository"): [in_one_repository],
    ("searches for missing files", "repository"): [in_one_repository],
    ("checks for lost files", "repository"): [in_one_repository],
    ("reports of reviews", "repository"): [in_many_repositories],
    ("writes of pull requests", "group of pull requests"): [in_many_repositories],
    ("writes of pull requests", "client"): [by_client],
    ("counts of pull requests", "account"): [by_client],
    ("reads of old access records", "repository"): [in_one_repository],
    ("queries for last uses", "repository"): [in_one_repository],
    ("forks", "repository"): [in_many_repositories],
    ("searches for objects", "repository"): [by_owner],
    ("sweep previews", "repository"): [by_owner],
    ("reads of statuses and releases", "repository"): [by_owner],
    ("writes", "group of statuses or releases"): [],  # a lock for each ref
    ("uploads", "account"): [by_account],
    ("asset uploads", "account"): [by_account],
    ("uploads from forms", "account"): [by_account],
    ("checks of allowances", "account"): [by_account],
    ("archives of folders or with large files", "client"): [by_account],
    ("REST writes", "ref"): [in_many_repositories],
    ("lists", "repository"): [in_one_repository],
    ("lists", "client"): [by_client],
    ("GraphQL queries", "client"): [by_client],
    ("searches", "client"): [by_client],
    ("pages", "client"): [by_client],
    ("REST requests", "client"): [by_client],
    ("slow pages", "kind"): [in_one_repository, in_many_repositories],
    ("slow REST requests", "kind"): [in_one_repository, in_many_repositories],
    ("anonymous pages", "node"): [],
    ("anonymous REST requests", "node"): [],
}
"""How the callers of each limiter use it."""


@pytest.mark.slow
async def test_every_limiter_of_a_node_lets_another_account_in(tmp_path, monkeypatch):
    limiters = []
    construct = ConcurrencyLimiter.__init__

    def record(limiter, what, **limits):
        construct(limiter, what, **limits)
        limiters.append(((what, limits.get("each", "repository")), limits))

    with monkeypatch.context() as patch:
        patch.setattr(ConcurrencyLimiter, "__init__", record)
        Lanes.for_rest(Capacity())
        async with site(tmp_path):
            assert dict(limiters).keys() == POOLS.keys()

    for (what, each), limits in limiters:
        for use in POOLS[what, each]:
            is_spread = use in (in_many_repositories, by_owner)
            slots = limits["at_once" if is_spread else "at_once_each"]
            turn = use(ConcurrencyLimiter(what, **limits))
            assert await slots_of_greedy(turn, slots + 2) == slots, what


class Answer:
    def __init__(self, *clients):
        self.clients = set(clients)


@simulated
async def test_the_fetches_let_another_account_in():
    turns = FetchSlots(16, LoopClock())
    assert await slots_of_greedy(lambda client, _: turns.turn(Answer(client)), 40) == 16


@simulated
async def test_a_queued_fetch_starts_when_an_account_with_nothing_running_joins_it():
    turns = FetchSlots(2, LoopClock())
    shared = Answer("bob")

    async def fetch():
        async with turns.turn(shared):
            return turns.load.running

    async with turns.turn(Answer("bob")), turns.turn(Answer("bob")):
        queued = asyncio.create_task(fetch())
        await asyncio.sleep(1)
        assert not queued.done()
        shared.clients.add("ada")
        turns.joined("ada")
        assert await queued == 3


@simulated
async def test_the_memory_for_large_requests_lets_another_account_in():
    budget = Budget(BYTES_MAX // 4, waiting_max=4)

    @asynccontextmanager
    async def turn(client, _):
        with Share(budget, BYTES_MAX // 4, client) as share:
            await share.charge(2 * SMALL_BYTES)
            yield

    assert await slots_of_greedy(turn, 8) == 4
    assert budget.held == 0


@simulated
async def test_the_repository_tokens_of_one_owner_leave_the_reserve_to_others():
    turns = FetchSlots(4, LoopClock())
    budget = Budget(BYTES_MAX // 4, waiting_max=8)
    limiter = ConcurrencyLimiter.for_node("packs", at_once=4, wait_s=1)

    @asynccontextmanager
    async def memory(client):
        with Share(budget, BYTES_MAX // 4, client) as share:
            await share.charge(2 * SMALL_BYTES)
            yield

    def with_tokens(turn):
        return lambda owner, number: turn(f"{owner}/r{number % 2}/token{number}")

    for turn in (
        memory,
        lambda each: turns.turn(Answer(each)),
        lambda each: limiter.turn("", each),
    ):
        assert await slots_of_greedy(with_tokens(turn), 8) == 4


@simulated
async def test_a_full_queue_of_searches_for_missing_files_lets_another_owner_in():
    searched = []

    async def stall(name, packs):
        searched.append(name)
        await asyncio.Event().wait()

    storage = SimpleNamespace(store=SimpleNamespace(repacker=SimpleNamespace(named_in=stall)))
    files = missing.MissingFiles(storage, AsyncMock(), MagicMock())
    packs = {1: MagicMock()}
    greedy = [f"bob/r{number}" for number in range(missing.SEARCHES_WAITING_MAX + 5)]
    for name in (*greedy, "ada/web"):
        await files.of(MagicMock(repository=name, marked_packs=(), packs=packs), wait_s=1)
        if name == greedy[-1]:
            assert len(searched) == missing.SEARCHES_MAX
    await files.close()
    assert len(searched) == missing.SEARCHES_MAX + 1


@simulated
async def test_stalled_reads_of_old_access_records_let_another_account_in(monkeypatch):
    async def stall(*_):
        await asyncio.Event().wait()

    archives = SimpleNamespace(holding=lambda wanted: {"archive": wanted})
    monkeypatch.setattr(asyncio, "to_thread", AsyncMock(return_value=archives))
    replica = MagicMock(read_blobs=AsyncMock(return_value={}))
    records = old_records.OldRecords(
        SimpleNamespace(get=AsyncMock(return_value=replica)), None, None
    )
    records.copies = AsyncMock(side_effect=stall)
    clients = [*["bob"] * (old_records.READS_MAX + 2), "ada"]
    reads = [asyncio.create_task(records.blobs(None, {"oid": 1}, each)) for each in clients]
    await asyncio.sleep(1)
    assert records.copies.await_count == old_records.READS_MAX + 1
    await cancel_all(reads)


@simulated
async def test_stalled_queries_for_last_uses_let_another_account_in():
    async with HookCluster() as world:
        uses = world.service.last_uses
        tokens = world.service.access.state.user("ada").tokens
        for _ in range(last_uses.QUERIES_MAX):
            uses._querying.enter("", "bob")
        queries = {name: asyncio.create_task(uses.of(tokens, name)) for name in ("bob", "ada")}
        done, _ = await asyncio.wait(queries.values(), timeout=last_uses.QUERY_TIMEOUT_S / 2)
        assert done == {queries["ada"]}
        assert await queries["bob"]


@simulated
async def test_a_push_charges_its_pack_and_its_write_to_the_pusher(monkeypatch):
    charged = set()
    receive = FakeObjects.receive
    enter = ConcurrencyLimiter.enter

    def record_pack(*arguments, client, **options):
        charged.add(("packs", client))
        return receive(*arguments, client=client, **options)

    def record_turn(limiter, key, client):
        charged.add((limiter._what, client))
        enter(limiter, key, client)

    async with HookCluster() as world:
        await world.make("bob/web")
        monkeypatch.setattr(FakeObjects, "receive", record_pack)
        monkeypatch.setattr(ConcurrencyLimiter, "enter", record_turn)
        await world.move("bob/web", by=BOB)
    assert charged >= {("packs", "bob"), ("writes", "bob")}


async def _two_repositories_with_one_sender(world):
    names = (f"eve/r{number}" for number in range(30))
    other = next(name for name in names if world.sender(name) == world.sender("bob/web"))
    await world.make("bob/web", other)
    return other


@pytest.mark.long
@simulated
async def test_hanging_receivers_do_not_delay_the_webhook_of_another_account():
    async with HookCluster() as world:
        other = await _two_repositories_with_one_sender(world)
        for number in range(sender.AT_ONCE + 2):
            await world.hook("bob/web", name=f"dead-{number}")
        await world.hook(other, by=EVE, url=f"{TARGET}/well")
        world.receiver.status = lambda posted: 200 if posted.url.endswith("/well") else HANGS
        await world.move("bob/web")
        await world.settle(2)
        assert world.receiver.open == sender.AT_ONCE
        await world.move(other)
        await world.settle(2)
        assert world.spans() == [(other, 1, 2)]


@pytest.mark.long
@simulated
async def test_stalled_targets_do_not_delay_the_mirror_of_another_account(monkeypatch):
    started = []

    async def stall(_, name, mirror, *arguments):
        started.append(mirror.by)
        await asyncio.Event().wait()

    async def add(by, name, repository):
        url = f"{TARGET}/{name}.git"
        world.other_host.repositories[url] = {}
        await world.service.mirrors.add(by, name, url, [repository], "secret-token")

    monkeypatch.setattr(sender.MirrorDelivery, "deliver", stall)
    async with HookCluster(mirror_targets=(TARGET,)) as world:
        other = await _two_repositories_with_one_sender(world)
        for number in range(sender.MIRRORS_AT_ONCE + 2):
            await add(BOB, f"stalled-{number}", "bob/web")
        await world.settle(3)
        await add(EVE, "copy", other)
        await world.settle(3)
        assert started == ["bob"] * sender.MIRRORS_AT_ONCE + ["eve"]


@pytest.mark.parametrize(("size", "most"), [(1, 1), (2, 3), (8, 10)])
def test_a_pool_is_never_used_beyond_its_size_and_its_reserve(size, most):
    chance = Random(size)
    shares = FairShares(size)
    holders = []
    peak = 0
    for _ in range(2000):
        client = chance.choice("aaaaaabbcdefghijkl")
        if holders and chance.random() < 0.3:
            shares.release(holders.pop(chance.randrange(len(holders))))
        elif shares.admits(client):
            assert len(holders) < size or client not in holders
            shares.take(client)
            holders.append(client)
        peak = max(peak, len(holders))
    assert peak == most


def test_the_reserve_stays_open_while_one_client_is_beyond_the_size():
    shares = FairShares(2, ["bob"] * 4)
    assert shares.admits("ada")
    assert not shares.admits("")

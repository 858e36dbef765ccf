"""Identical fetches share a response, queued fetches get progress reports, and a slow reader delays
no other reader."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Hashable

import pytest

from node.common.net.bulk.piece_size import unsent_bytes
from node.common.ports.errors import Busy, DiskFull, FetchFailed
from node.service.read import shared_fetches
from node.service.read.shared_answer import (
    GRACE_S,
    MEMORY_BYTES,
    NOTICE_S,
    PACE_BYTES_PER_S,
    POLL_S,
    QUICK_BYTES_PER_S,
    READ_BYTES,
    AnswerReader,
    Waiting,
)
from node.service.read.shared_fetches import KEEP_S, WAIT_S, Fetches
from tests.support.fakes.fakes import FakeObjects, FakeSpool, LoopClock
from tests.support.in_process.runtime import simulated

PIECE_BYTES = 64 * 1024
MANY = 4 * MEMORY_BYTES // PIECE_BYTES
"""The number of pieces in a response that does not fit into memory."""


class Git:
    """A fake ``git upload-pack``.
    Each run yields ``pieces`` distinct chunks, one every ``takes_s`` seconds."""

    def __init__(self, pieces: int = 3, takes_s: float = 0.0, breaks_at: int | None = None) -> None:
        self.pieces = pieces
        self.takes_s = takes_s
        self.breaks_at = breaks_at
        self.started = self.running = 0

    async def __call__(self) -> AsyncGenerator[bytes]:
        self.started += 1
        self.running += 1
        try:
            for number in range(self.pieces):
                await asyncio.sleep(self.takes_s)
                if number == self.breaks_at:
                    raise FetchFailed("pack has 1 unresolved delta")
                yield piece(number)
        finally:
            self.running -= 1


def piece(number: int) -> bytes:
    return number.to_bytes(4) * (PIECE_BYTES // 4)


def whole(git: Git) -> bytes:
    return b"".join(map(piece, range(git.pieces)))


class Node(FakeObjects):
    """A fake store that records the spools created by fetches."""

    def __init__(self, turns: int, room: int = 1 << 40) -> None:
        super().__init__()
        self.spools: list[FakeSpool] = []
        self.room = room
        self.fetches = Fetches(turns, LoopClock(), self, 0)
        self.fetch: Callable[[Hashable, Git], AnswerReader] = self.fetches.fetch

    def free_bytes(self) -> int:
        return self.room

    def spool(self) -> FakeSpool:
        self.spools.append(FakeSpool())
        return self.spools[-1]

    @property
    def left(self) -> int:
        """The number of spools that are still open."""
        return sum(not spool.closed for spool in self.spools)


async def read(reader: AnswerReader, every_s: float = 0.0) -> bytes:
    """Returns the whole response without its progress reports, pausing after every piece."""
    came = []
    try:
        async for each in reader:
            if isinstance(each, bytes):
                came.append(each)
                await asyncio.sleep(every_s)
    finally:
        await reader.aclose()
    return b"".join(came)


def reading(reader: AnswerReader, every_s: float = 0.0) -> asyncio.Task[bytes]:
    return asyncio.create_task(read(reader, every_s))


# ---------------------------------------------------------------- identical requests


@pytest.mark.parametrize("pieces", [3, MANY])
@simulated
async def test_forty_eight_identical_fetches_share_one_git_process(pieces: int) -> None:
    node = Node(turns=1)
    git = Git(pieces, takes_s=0.01)
    tasks = []
    for _ in range(48):
        tasks.append(reading(node.fetch("same", git), every_s=0.001))
        await asyncio.sleep(0.001)
    assert set(await asyncio.gather(*tasks)) == {whole(git)}
    assert git.started == 1


@simulated
async def test_a_stalled_reader_does_not_affect_other_readers_of_the_same_response() -> None:
    node = Node(turns=1)
    git = Git(MANY)
    stalled = node.fetch("same", git)
    await anext(stalled)
    began_at = LoopClock().now()
    assert await read(node.fetch("same", git)) == whole(git)
    other = Git()
    assert await read(node.fetch("other", other)) == whole(other), "its turn is free as well"
    assert LoopClock().now() - began_at < 1
    assert await read(stalled) == whole(git)[PIECE_BYTES:], "late, and whole"


@simulated
async def test_a_late_reader_gets_the_beginning_from_memory_and_the_rest_from_the_spool() -> None:
    node = Node(turns=1)
    git = Git(MANY)
    await read(node.fetch("same", git))
    await read(node.fetch("same", git))
    late = node.fetch("same", git)
    node.spools[-1].content = bytes(PIECE_BYTES) + node.spools[-1].content[PIECE_BYTES:]
    assert await anext(late) == piece(0)
    assert await anext(late) == whole(git)[PIECE_BYTES : PIECE_BYTES + READ_BYTES]
    await late.aclose()


@simulated
async def test_the_second_identical_fetch_caches_its_response_for_a_minute() -> None:
    node = Node(turns=2)
    git = Git()
    await read(node.fetch("once", git))
    assert node.left == 0
    await asyncio.sleep(KEEP_S + 1)
    for _ in range(2):
        assert await read(node.fetch("twice", git)) == whole(git)
    # The second one was made to be kept.
    assert git.started == 3
    assert node.left == 1
    for _ in range(3):
        await asyncio.sleep(KEEP_S - 1)
        assert await read(node.fetch("twice", git)) == whole(git)
    assert git.started == 3
    await asyncio.sleep(KEEP_S + 1)
    assert node.left == 0


@simulated
async def test_a_failed_response_is_not_reused() -> None:
    node = Node(turns=1)
    broken = Git(breaks_at=2, takes_s=1.0)
    git = Git()
    tasks = [reading(node.fetch("same", broken)) for _ in range(3)]
    for task in tasks:
        with pytest.raises(FetchFailed, match="unresolved delta"):
            await task
    assert await read(node.fetch("same", git)) == whole(git)
    assert broken.started == 1


@simulated
async def test_a_response_is_not_shared_once_its_beginning_has_been_discarded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(shared_fetches, "ALONE_BYTES_MAX", 2 * MEMORY_BYTES)
    node = Node(turns=4)
    git = Git(MANY, takes_s=0.01)
    first = reading(node.fetch("same", git), every_s=0.01)
    await asyncio.sleep(0.01 * (MANY - 2))
    others = [reading(node.fetch("same", git)) for _ in range(5)]
    assert set(await asyncio.gather(first, *others)) == {whole(git)}
    assert git.started == 2, "one for who came too late, and for all after them"


@simulated
async def test_cached_responses_are_evicted_to_make_room_for_active_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(shared_fetches, "STORED_BYTES_MAX", 5 * MEMORY_BYTES)
    node = Node(turns=1)
    git = Git(MANY)
    for key in ("a", "b", "c"):
        for _ in range(2):
            assert await read(node.fetch(key, git)) == whole(git)
        assert (
            sum(len(spool.content) for spool in node.spools if not spool.closed) <= 5 * MEMORY_BYTES
        )
    await node.fetches.close()
    assert node.left == 0


class FullSpool(FakeSpool):
    async def append(self, content: bytes) -> None:
        raise DiskFull("disk full")


@simulated
async def test_a_stalled_reader_cannot_monopolize_spool_space(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise a few slow clients could occupy the spool indefinitely."""
    monkeypatch.setattr(shared_fetches, "STORED_BYTES_MAX", 10 * MEMORY_BYTES)
    node = Node(turns=16)
    stalled = [node.fetch(key, Git(MANY)) for key in "ab"]
    steady = reading(node.fetch("c", Git(MANY)), every_s=0.9 * PIECE_BYTES / PACE_BYTES_PER_S)
    for reader in stalled:
        await anext(reader)
    await asyncio.sleep(20)
    git = Git(MANY, takes_s=0.05)
    crowd = []
    for _ in range(3):
        crowd.append(reading(node.fetch("same", git)))
        await asyncio.sleep(1)
    assert set(await asyncio.gather(*crowd)) == {whole(git)}
    assert git.started == 1
    assert await steady == whole(git)
    with pytest.raises(Busy, match="read too slowly"):
        await anext(stalled[0])


@simulated
async def test_a_full_disk_slows_responses_down_but_does_not_corrupt_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    git = Git(MANY)
    for node in (Node(turns=1, room=0), Node(turns=1)):
        monkeypatch.setattr(node, "spool", FullSpool)
        tasks = [reading(node.fetch("same", git), every_s) for every_s in (0.0, 0.01)]
        assert set(await asyncio.gather(*tasks)) == {whole(git)}


# ---------------------------------------------------------------- queueing


@simulated
async def test_queued_fetches_are_told_their_position_and_are_served_in_order() -> None:
    node = Node(turns=1)
    git = Git(pieces=3, takes_s=4.0)
    served: list[int] = []
    words: list[list[int]] = [[], [], []]

    async def fetch(number: int) -> None:
        reader = node.fetch(number, git)
        async for each in reader:
            if isinstance(each, Waiting):
                words[number].append(each.before)
            elif number not in served:
                served.append(number)
        await reader.aclose()

    await asyncio.gather(*map(fetch, range(3)))
    assert served == [0, 1, 2]
    assert words == [[], [0, 0], [1, 1, 0, 0]]
    assert NOTICE_S * 2 < 12 < NOTICE_S * 3


@simulated
async def test_a_fetch_that_waits_for_a_repository_check_holds_no_slot() -> None:
    node = Node(turns=1)
    checked = reading(node.fetches.fetch("a", Git(), ready=lambda: asyncio.sleep(1)))
    await asyncio.sleep(0)
    assert await read(node.fetch("b", Git())) == whole(Git())
    assert not checked.done()
    assert await checked == whole(Git())


@simulated
async def test_the_queue_order_is_computed_once_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    """Computing the order separately for each of 2,000 waiting fetches would overload the node."""
    order = shared_fetches.FetchSlots._order
    found = list[float]()

    def counted(turns: shared_fetches.FetchSlots) -> object:
        found.append(LoopClock().now())
        return order(turns)

    monkeypatch.setattr(shared_fetches.FetchSlots, "_order", counted)
    node = Node(turns=1)
    heard = list[object]()

    async def wait(reader: AnswerReader) -> None:
        heard.extend([await anext(reader) for _ in range(3)])

    endless = node.fetch("endless", Git(takes_s=10 * WAIT_S))
    waiting = [node.fetch(number, Git()) for number in range(100)]
    await asyncio.gather(*map(wait, waiting))
    assert heard.count(Waiting(99)) == 3
    assert len(found) <= 3 * NOTICE_S
    await node.fetches.close()
    await endless.aclose()


@simulated
async def test_the_wait_for_a_slot_is_long_but_bounded() -> None:
    node = Node(turns=1)
    endless = reading(node.fetch("a", Git(takes_s=10 * WAIT_S)))
    with pytest.raises(Busy, match="60 minutes"):
        await read(node.fetch("b", Git()))
    endless.cancel()
    await asyncio.gather(endless, return_exceptions=True)
    assert await read(node.fetch("b", Git())) == whole(Git())


@simulated
async def test_a_client_disconnect_cancels_its_running_or_queued_fetch() -> None:
    node = Node(turns=1)
    git = Git(takes_s=1.0)
    first = reading(node.fetch("a", git))
    second = reading(node.fetch("b", git))
    unread = node.fetch("c", git)
    await asyncio.sleep(0.5)
    await unread.aclose()
    await unread.aclose()
    for task in (second, first):
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    await asyncio.sleep(0)
    assert await read(node.fetch("d", git)) == whole(git)
    assert git.running == 0
    assert node.left == 0
    assert git.started == 2


@simulated
async def test_a_stopping_node_terminates_every_git_process() -> None:
    node = Node(turns=1)
    git = Git(takes_s=1.0)
    tasks = [reading(node.fetch(key, git)) for key in "ab"]
    await asyncio.sleep(0.5)
    await node.fetches.close()
    assert git.running == 0
    for task in tasks:
        with pytest.raises(Busy, match="stopping"):
            await task


@simulated
async def test_a_clone_does_not_wait_for_all_queued_fetches_of_a_build_farm() -> None:
    node = Node(turns=2)
    done = list[str]()

    async def clone(client: str, key: str) -> None:
        await read(node.fetches.fetch(key, Git(takes_s=1.0), client=client))
        done.append(client)

    tasks = []
    for number, client in enumerate(["farm"] * 8 + ["ada"]):
        tasks.append(asyncio.create_task(clone(client, f"{client} {number}")))
        await asyncio.sleep(0.001)
    shared = asyncio.create_task(clone("bob", "farm 7"))
    await asyncio.gather(*tasks, shared)
    assert done[:2] == ["farm", "farm"]
    assert sorted(done[2:5]) == ["ada", "bob", "farm"], "what bob asked for, too, has his turn"
    assert len(done) == 10


# ---------------------------------------------------- slow readers, where there is no room to store


@simulated
async def test_a_slow_reader_keeps_its_slot_if_no_fetch_is_waiting() -> None:
    node = Node(turns=1, room=0)
    git = Git(MANY)
    assert await read(node.fetch("a", git), every_s=60) == whole(git)


@simulated
async def test_slow_readers_are_evicted_and_steady_readers_are_not() -> None:
    node = Node(turns=3, room=0)
    git = Git(MANY)
    unread = node.fetch("unread", git)
    trickling = reading(node.fetch("trickling", git), every_s=1.5 * PIECE_BYTES / PACE_BYTES_PER_S)
    steady = reading(node.fetch("steady", git), every_s=0.9 * PIECE_BYTES / PACE_BYTES_PER_S)
    await asyncio.sleep(20)
    began_at = LoopClock().now()
    other = Git()
    assert await read(node.fetch("other", other)) == whole(other)
    assert LoopClock().now() - began_at < 3 * POLL_S
    with pytest.raises(Busy, match="read too slowly"):
        await anext(unread)
    with pytest.raises(Busy, match="read too slowly"):
        await trickling
    assert await steady == whole(git)


def at(kib_per_s: float) -> float:
    """Returns how many seconds it takes to read one piece at this speed."""
    return PIECE_BYTES / 1024 / kib_per_s


@simulated
async def test_slow_readers_delay_a_small_fetch_by_only_about_a_minute() -> None:
    node = Node(turns=16, room=0)
    git = Git(20 * MANY)
    slow = [reading(node.fetch(number, git), at(50 if number else 40)) for number in range(16)]
    await asyncio.sleep(60)
    began_at = LoopClock().now()
    assert await read(node.fetch("small", Git())) == whole(Git())
    assert 10 < LoopClock().now() - began_at < 60
    with pytest.raises(Busy, match="read too slowly"):
        await slow[0]
    assert not any(task.done() for task in slow[1:]), "one is enough"
    await node.fetches.close()
    await asyncio.gather(*slow, return_exceptions=True)


@simulated
async def test_a_slow_reader_keeps_its_slot_while_other_fetches_wait_only_briefly() -> None:
    node = Node(turns=2, room=0)
    git = Git(2 * MANY)
    slow = reading(node.fetch("slow", git), at(40))
    brief = Git(takes_s=1.0)
    queue = [reading(node.fetch("first", brief)), reading(node.fetch("second", brief))]
    while not slow.done():
        queue.append(reading(node.fetch(len(queue), brief)))
        await queue.pop(0)
    assert await slow == whole(git)
    await asyncio.gather(*queue)


@simulated
async def test_a_fast_reader_keeps_its_slot_no_matter_how_long_others_wait(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(shared_fetches, "STRICTER_S", 1.0)
    node = Node(turns=1, room=0)
    git = Git(10 * MANY)
    quick = reading(node.fetch("quick", git), at(600))
    began_at = LoopClock().now()
    await read(node.fetch("small", Git()))
    assert LoopClock().now() - began_at > 2 * QUICK_BYTES_PER_S / PACE_BYTES_PER_S
    assert await quick == whole(git)


@simulated
async def test_a_reader_that_stops_reading_is_soon_treated_as_slow() -> None:
    node = Node(turns=1, room=0)
    git = Git(MANY)
    quick_at_first = node.fetch("a", git)
    for _ in range(20):
        await anext(quick_at_first)
    began_at = LoopClock().now()
    await read(node.fetch("b", Git()))
    assert (
        GRACE_S
        < LoopClock().now() - began_at
        < GRACE_S + PIECE_BYTES / PACE_BYTES_PER_S + 3 * POLL_S
    )


@simulated
async def test_a_reader_is_dropped_if_it_reads_a_shared_response_too_slowly() -> None:
    node = Node(turns=1, room=0)
    git = Git(MANY)
    stalled = node.fetch("same", git)
    await anext(stalled)
    assert await read(node.fetch("same", git)) == whole(git)
    with pytest.raises(Busy, match="read too slowly"):
        await anext(stalled)


@simulated
async def test_a_reader_that_slows_down_within_a_large_piece_is_judged_by_its_progress() -> None:
    left = 0
    unsent_bytes.set(lambda: left)
    reader = Node(turns=1).fetch("a", Git(12 * MEMORY_BYTES // PIECE_BYTES))
    await asyncio.sleep(1)
    while left < 2 * MEMORY_BYTES:
        left = len(await anext(reader))
    for _ in range(30):
        await asyncio.sleep(1)
        left -= PACE_BYTES_PER_S
        assert not reader.slow
    await asyncio.sleep(11)
    assert reader.slow
    await reader.aclose()

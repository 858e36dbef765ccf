"""Fakes of the ports, for tests: a network that loses and delays messages, and objects in memory.

The fake journal is in ``tests.support.fakes.journal``. ``Network.rule`` decides how long each
message takes or whether it is lost, and ``FakeObjects.failures`` injects disk errors. The fakes use
no disk, socket or thread, so whole clusters run on one event loop, and on simulated time if the
loop provides it.
"""

import asyncio
import random
from collections import Counter
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Container,
    Coroutine,
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager, aclosing, nullcontext, suppress
from dataclasses import dataclass, field
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from types import TracebackType

import msgspec
from dulwich.object_format import DEFAULT_OBJECT_FORMAT
from dulwich.pack import PackData

from node.common.ports.epochs import Origin, Origins
from node.common.ports.errors import (
    DiskRefused,
    NoAnswer,
    NodeError,
    NotOnPeer,
    PackRefused,
    PeerRefused,
    PeerUnreachable,
    RepositoryAbsent,
    TransportError,
)
from node.common.ports.object_checker import Finding, Spend, Suspicion
from node.common.ports.object_reader import Export, Log, RemoteArchive
from node.common.ports.objects import EMPTY_PACK, FileVersion, WriteOut, already_on_disk
from node.common.ports.stored import as_bytes
from node.common.ports.transport import Answers, MessageSink, TaggedMessage
from node.protocol.messages import (
    TINY_PACK_BYTES_MAX,
    AnyDownload,
    DownloadFile,
    InlinePack,
    Message,
    Ping,
    Pong,
    Query,
    Status,
)
from node.protocol.model.change import Change, ChangeKind, Needs, PackRef, RefUpdate
from node.protocol.model.ids import Digest, NodeId, Oid, RefName, RepoId, TxnId
from node.protocol.model.lfs import file_named_by
from node.protocol.model.names import RepositoryName, looks_like_txn
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register
from node.protocol.reads.staleness import Instant
from node.protocol.wire import DirectReply, DirectRequest
from tests.support.fakes.files import MemoryFiles

LATENCY_S = 0.001
CHUNK_BYTES = 64 * 1024


DirectHandler = Callable[[NodeId, DirectRequest], Coroutine[None, None, DirectReply]]
DownloadHandler = Callable[
    [NodeId, AnyDownload], Coroutine[None, None, AsyncIterator[bytes] | None]
]


@dataclass
class Answering:
    """Implements ``ports.Respondent`` with two functions."""

    on_question: DirectHandler
    on_download: DownloadHandler


class LoopClock:
    """The running loop's own time, real or simulated."""

    ahead_ms = 0
    """The offset of this machine's wall clock."""

    def now(self) -> float:
        """A thread, such as one that renders a long page, gets the latest reading."""
        with suppress(RuntimeError):
            self._latest = asyncio.get_running_loop().time()
        return self._latest

    def wall_ms(self) -> int:
        return 1_700_000_000_000 + int(self.now() * 1000) + self.ahead_ms

    def instant(self) -> Instant:
        return Instant(self.now(), self.wall_ms() / 1000)


class SeededEntropy:
    """Random numbers that a test can repeat."""

    def __init__(self, seed: str) -> None:
        self._random = random.Random(seed)
        self._prefix = f"tx-{sha256(seed.encode()).hexdigest()[:6]}"
        self._count = 0

    def uniform(self, upper: float) -> float:
        return self._random.random() * upper

    def txn_id(self) -> TxnId:
        txn = self.next_txn
        self._count += 1
        return txn

    def has_txn_form(self, text: str) -> bool:
        """Tests also invent IDs, which begin with a letter."""
        return looks_like_txn(text) or not text[:1].isdigit()

    @property
    def next_txn(self) -> TxnId:
        """Returns the next ``txn_id`` value without consuming it."""
        return TxnId(f"{self._prefix}-{self._count + 1}")


# ---------------------------------------------------------------- the network

Rule = Callable[[NodeId, NodeId, Message], float | None]
"""Maps (sender, receiver, message) to a delay in seconds. ``None`` drops the message.
The rule also applies to replies."""


@dataclass(slots=True)
class _RunningNode:
    """A running node."""

    transport: FakeTransport | None = None
    direct: DirectHandler | None = None
    download: DownloadHandler | None = None
    origins: Origins | None = None
    senders: Container[NodeId] | None = None
    """The senders with a public key known to this node. ``None`` means all nodes."""
    voucher: Callable[[bytes], Awaitable[bytes | None]] | None = None

    def refuses(self, sender: NodeId, origin: Origin | None, message: Message) -> bool:
        """Checks the sender in the same way as ``broker.codec``."""
        if self.senders is not None and sender not in self.senders:
            return True
        checked = origin and self.origins and not isinstance(message, Ping | Pong)
        return bool(checked and not self.origins.admits(sender, origin.epoch))


class Network:
    """All traffic between nodes.
    ``rule`` is called for every message; ``sent`` counts messages by (sender, kind)."""

    def __init__(self) -> None:
        self.rule: Rule = lambda sender, to, message: LATENCY_S
        self.down: set[NodeId] = set()
        """The nodes that are not running. Connections to them are refused."""
        self.cut: set[frozenset[NodeId]] = set()
        """The pairs of nodes that cannot reach each other."""
        self.blocked: set[tuple[NodeId, NodeId]] = set()
        """The first node of each pair cannot connect to the second, but can answer it."""
        self.bytes_max: dict[tuple[NodeId, NodeId], int] = {}
        """Larger messages from the first node to the second are lost."""
        self.lost = 0
        """How many messages these two faults have stopped."""
        self.brokerless: frozenset[NodeId] = frozenset()
        self.sent: Counter[tuple[NodeId, str]] = Counter()
        self.log: list[tuple[NodeId, NodeId, Message]] = []
        self.places: dict[NodeId, _RunningNode] = {}

    def without_broker(self, *nodes: NodeId) -> None:
        """Disconnects exactly these nodes from the broker, and reconnects all others.
        Direct HTTP still works."""
        self.brokerless = frozenset(nodes)
        for place in self.places.values():
            if place.transport is not None:
                place.transport.changed.set()

    def attach(
        self,
        node: NodeId,
        direct: DirectHandler,
        download: DownloadHandler,
        origins: Origins | None = None,
    ) -> None:
        """Registers a node's handlers. ``origins`` supplies the node's journal epoch.
        If omitted, epochs are not checked."""
        place = self.places.setdefault(node, _RunningNode())
        place.direct = direct
        place.download = download
        place.origins = origins

    async def connect(self, sender: NodeId, to: NodeId) -> None:
        """Blocks forever if a firewall drops the attempt."""
        if (sender, to) in self.blocked:
            await self._lose()

    async def _lose(self) -> None:
        self.lost += 1
        await asyncio.sleep(1e9)

    async def carry(
        self, sender: NodeId, to: NodeId, message: Message, payload: bytes = b""
    ) -> _RunningNode:
        """Waits until the message arrives. If the message is lost, the call blocks forever."""
        if sender in self.down or to in self.down or to not in self.places:
            raise PeerUnreachable(f"{to} refused the connection")
        self.sent[sender, type(message).__name__] += 1
        self.log.append((sender, to, message))
        bytes_max = self.bytes_max.get((sender, to))
        if bytes_max and len(payload or msgspec.json.encode(message, enc_hook=str)) > bytes_max:
            await self._lose()
        delay_s = None if frozenset((sender, to)) in self.cut else self.rule(sender, to, message)
        await asyncio.sleep(1e9 if delay_s is None else delay_s)
        if to in self.down or sender in self.down:
            await asyncio.sleep(1e9)
        return self.places[to]


class FakeTransport:
    """Implements ``ports.Transport`` over a ``Network``. Messages are not batched."""

    name = "fake"

    def __init__(self, network: Network, me: NodeId, origins: Origins) -> None:
        self._network = network
        self._me = me
        self._origins = origins
        self._sink: MessageSink | None = None
        self._posting: set[asyncio.Task[None]] = set()
        self.changed = asyncio.Event()

    @property
    def up(self) -> bool:
        return self._sink is not None and self._me not in self._network.brokerless

    async def turned(self) -> None:
        await self.changed.wait()
        self.changed.clear()

    @property
    def detail(self) -> str:
        return "in memory" if self.up else "no broker"

    async def start(self, sink: MessageSink) -> None:
        self._sink = sink
        self._network.places.setdefault(self._me, _RunningNode()).transport = self
        self.changed.set()

    async def stop(self) -> None:
        self._sink = None
        self._network.places.setdefault(self._me, _RunningNode()).transport = None
        self.changed.set()
        for task in self._posting:
            task.cancel()
        await asyncio.gather(*self._posting, return_exceptions=True)

    async def renew_copies(self, *, empty: bool) -> None:
        """Does nothing, because this transport keeps no copies."""

    def post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        if not self.up or to in self._network.brokerless:
            raise PeerUnreachable("no broker")
        for tagged in messages:
            task = asyncio.create_task(self._carry(to, tagged, self._origins.own))
            self._posting.add(task)
            task.add_done_callback(self._posting.discard)

    async def _carry(self, to: NodeId, tagged: TaggedMessage, origin: Origin) -> None:
        try:
            place = await self._network.carry(self._me, to, tagged.message)
            if place.transport is None:
                raise PeerUnreachable(f"{to} does not serve")
        except PeerUnreachable as error:
            if self._sink is not None:
                self._sink.undeliverable(to, str(error))
        else:
            if not place.refuses(self._me, origin, tagged.message):
                place.transport.arrive(self._me, tagged, origin)

    def arrive(self, sender: NodeId, tagged: TaggedMessage, origin: Origin) -> None:
        if self._sink is not None and self._origins.counts(sender, origin):
            self._sink.deliver(sender, [tagged])


class FakePeers:
    """Implements ``ports.Direct`` over a ``Network``."""

    def __init__(self, network: Network, me: NodeId, origins: Origins | None = None) -> None:
        self._network = network
        self._me = me
        self._origins = origins

    async def request(self, to: NodeId, message: DirectRequest, *, timeout_s: float) -> DirectReply:
        try:
            async with asyncio.timeout(timeout_s):
                own = self._origins.own if self._origins else None
                await self._network.connect(self._me, to)
                place = await self._network.carry(self._me, to, message)
                if place.direct is None:
                    raise PeerUnreachable(f"{to} does not serve")
                if place.refuses(self._me, own, message):
                    raise PeerRefused(f"{to} does not know the sender")
                reply = await place.direct(self._me, message)
                origin = place.origins.own if place.origins else None
                await self._network.carry(to, self._me, reply)
        except TransportError:
            raise
        except NodeError as error:  # a real peer would answer 503
            raise PeerRefused(f"{to} refused: {error}") from error
        except TimeoutError as error:
            raise NoAnswer(f"no answer from {to}") from error
        if (
            origin
            and self._origins
            and not isinstance(reply, Pong)
            and not self._origins.admits(to, origin.epoch)
        ):
            raise NoAnswer(f"{to} belongs to another cluster")
        if (
            isinstance(reply, Status)
            and origin
            and self._origins
            and not self._origins.counts(to, origin)
        ):
            raise NoAnswer(f"the answer of {to} is outdated")
        return reply

    async def show_voucher(self, to: NodeId, voucher: bytes) -> bytes:
        place = await self._network.carry(self._me, to, voucher)
        answer = None if place.voucher is None else await place.voucher(voucher)
        if answer is None:
            raise PeerUnreachable(f"{to} refused the voucher")
        await self._network.carry(to, self._me, answer)
        return answer

    async def query_batch(
        self, to: NodeId, queries: Collection[Query], *, timeout_s: float
    ) -> Answers:
        """Sends each query separately. Raises an error only if every query fails."""
        ends = await asyncio.gather(
            *(self.request(to, query, timeout_s=timeout_s) for query in queries),
            return_exceptions=True,
        )
        answers = {
            query: end
            for query, end in zip(queries, ends, strict=True)
            if not isinstance(end, BaseException)
        }
        if not answers and isinstance(ends[0], BaseException):
            raise ends[0]
        return answers

    async def download(
        self, to: NodeId, message: AnyDownload, *, stall_s: float
    ) -> AsyncIterator[bytes]:
        try:
            async with asyncio.timeout(stall_s):
                await self._network.connect(self._me, to)
                place = await self._network.carry(self._me, to, message)
        except TimeoutError as error:
            raise NoAnswer(f"no answer from {to}") from error
        chunks = await place.download(self._me, message) if place.download else None
        left = message.size_bytes - message.offset
        if chunks is None:
            raise NotOnPeer(f"{message.name} is not at {to}")
        async for chunk in as_bytes(piece async for piece in chunks):
            try:
                async with asyncio.timeout(stall_s):
                    await self._network.carry(to, self._me, message, chunk)
            except TimeoutError as error:
                raise NoAnswer(f"{to} stalled") from error
            left -= len(chunk)
            yield chunk
        # Files only: fake packs are shorter than their declared size.
        if left and isinstance(message, DownloadFile):
            raise NoAnswer(f"{to} sent {left} bytes too few")

    async def stop(self) -> None:
        return None


# ---------------------------------------------------------------- objects


def pack_of(content: bytes) -> tuple[PackRef, InlinePack]:
    """Returns a fake pack, whose content is not in git's format."""
    index = b"index of " + sha256(content).digest()
    digest = Digest(sha256(content).hexdigest())
    reference = PackRef(
        f"pack-{digest[:40]}",
        digest,
        max(len(content), 32),
        Digest(sha256(index).hexdigest()),
        max(len(index), 32),
    )
    return reference, InlinePack(digest, content, index)


@dataclass(slots=True)
class FakeRepository:
    """The state of a repository as seen by stock git."""

    head: RefName
    refs: dict[RefName, Oid] = field(default_factory=dict)
    packs: dict[str, InlinePack] = field(default_factory=dict)


class FakeQuarantine:
    """Implements ``ports.Quarantine`` for one pack."""

    def __init__(self, store: FakeObjects, name: str, content: bytes) -> None:
        self._store = store
        self._name = name
        self._pairs = (pack_of(content),) if content else ()
        small = len(content) <= TINY_PACK_BYTES_MAX
        self.packs = tuple(pack for pack, _ in self._pairs)
        self.inline = tuple(inline for _, inline in self._pairs if small)

    async def examine(
        self, updates: Sequence[RefUpdate]
    ) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        return tuple(updates), {}

    async def descends(self, old: Oid, new: Oid) -> bool | None:
        """Treats ``new`` as a descendant of ``old`` if its ID is not lower.
        Returns ``None`` if no ref points to ``old``."""
        self._store.check("descends")
        repository = self._store.repositories.get(self._name)
        return old <= new if repository and old in repository.refs.values() else None

    async def containing(self, commit: Oid, tips: Collection[Oid]) -> list[Oid]:
        return sorted(tip for tip in set(tips) if commit <= tip)

    async def fork(self, old: Oid, new: Oid) -> Oid | None:
        return min(old, new)

    async def message(self, commit: Oid) -> str:
        return ""

    async def run_pre_receive(
        self,
        program: Path,
        updates: Sequence[RefUpdate],
        environment: Mapping[str, str],
        say: Callable[[str], None],
    ) -> str:
        self._store.check("judge")
        return ""

    async def complete(self, tips: Collection[Oid], refs: RefTable) -> None:
        self._store.check("complete")

    async def pointers(self, *, are_expected: bool = True) -> Mapping[Oid, Digest]:
        """Returns the LFS pointers.
        A fake pack counts only if it consists of a single pointer and nothing else."""
        named = ((pack, file_named_by(inline.pack)) for pack, inline in self._pairs)
        return {Oid(pack.sha256[:40]): file for pack, file in named if file}

    async def lfs_urls(self, commits: Sequence[Oid]) -> set[str]:
        return set()

    async def differences(
        self, old: Oid | None, new: Oid, is_wanted: Callable[[str], bool]
    ) -> set[FileVersion]:
        """Fake commits have no files."""
        return set()

    async def versions_between(
        self, tips: Collection[Oid], known: Collection[Oid], is_wanted: Callable[[str], bool]
    ) -> set[FileVersion]:
        return set()

    async def has_file(self, commit: Oid, path: str) -> bool:
        return False

    async def known(self, oids: Collection[Oid], packs: Sequence[PackRef]) -> Collection[Oid]:
        return {Oid(pack.sha256[:40]) for pack in packs}.intersection(oids)

    async def promote(self) -> None:
        self._store.check("promote")
        self._store.staged |= {
            pack.sha256: inline for pack, inline in self._pairs if not self.inline
        }

    async def discard(self) -> None:
        return None

    async def __aenter__(self) -> FakeQuarantine:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        return None


class FakeSpool:
    """Implements ``ports.Spool`` in memory."""

    def __init__(self) -> None:
        self.content = b""
        self.closed = False

    async def append(self, content: bytes) -> None:
        await asyncio.sleep(0)
        self.content += content

    async def read(self, at: int, size_max: int) -> bytes:
        assert not self.closed
        await asyncio.sleep(0)
        return self.content[at : at + size_max]

    def close(self) -> None:
        self.closed = True


class FakeObjects:
    """Implements ``ports.ObjectStore`` in memory. Like a disk, it survives a restart.
    ``crash`` drops the volatile state."""

    repacker = obsolete_packs = None

    def __init__(self) -> None:
        self.repositories: dict[str, FakeRepository] = {}
        self.rescued: dict[str, FakeRepository] = {}
        self.staged: dict[str, InlinePack] = {}
        self.small: dict[str, InlinePack] = {}
        self.held: dict[str, set[str]] = {}
        self.failures: dict[str, Exception] = {}
        """Maps a method name to the exception to raise from that method."""
        self.suspicions: dict[str, Suspicion] = {}
        """Maps a repository to those of its files that another program has modified."""
        self.free = 1 << 40
        self.streams_open = 0
        self.files = MemoryFiles()
        self.reader = self.checker = self.repairer = self.cleanup = self

    def check(self, method: str) -> None:
        if method in self.failures:
            raise self.failures[method]

    def crash(self) -> None:
        self.small.clear()
        self.held.clear()

    async def receive(
        self,
        repository: RepositoryName,
        txn: TxnId,
        head: bytes,
        rest: AsyncIterator[bytes] | None = None,
        shallow: Sequence[Oid] = (),
        *,
        urgent: bool = False,
        write_out: WriteOut = already_on_disk,
        source_bytes: int = 0,
        object_format: ObjectFormat = ObjectFormat.SHA1,
        client: str = "",
    ) -> FakeQuarantine:
        """Receives a pack. Only a tiny one is inline, so that tests can make large packs
        cheaply."""
        await write_out()
        self.check("receive")
        content = head if rest is None else head + b"".join([chunk async for chunk in rest])
        return FakeQuarantine(self, str(repository), b"" if content == EMPTY_PACK else content)

    def validating_together(
        self, packs: Sequence[bytes], txn: TxnId, client: str
    ) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    def path(self, name: str) -> Path:
        return Path("/nowhere") / f"{name}.git"

    async def missing(self, change: Change | Needs) -> tuple[PackRef, ...]:
        await asyncio.sleep(0)
        self.check("missing")
        here = self._of(change)
        absent = tuple(
            p
            for p in change.packs
            if not {p.sha256} & (self.small.keys() | self.staged.keys() | here.keys())
        )
        for pack in change.packs:
            if pack not in absent:
                self.held.setdefault(pack.sha256, set()).add(change.position.digest)
        return absent

    async def stage_inline(
        self, packs: Iterable[tuple[PackRef, InlinePack]], *, own: bool = False
    ) -> None:
        self.check("stage_inline")
        for pack, inline in packs:
            if sha256(inline.pack).hexdigest() != pack.sha256:
                raise PackRefused("checksum mismatch")
            self.small[pack.sha256] = inline

    def inline(self, packs: Iterable[PackRef]) -> tuple[InlinePack, ...]:
        return tuple(self.small[pack.sha256] for pack in packs if pack.sha256 in self.small)

    def at_hand(
        self, change: Change, along: Sequence[InlinePack] = ()
    ) -> tuple[InlinePack, ...] | None:
        """The fast path for staging.
        On an injected failure or bad checksum it returns ``None``, and the slow path raises."""
        if self.failures or any(
            sha256(inline.pack).hexdigest() != inline.sha256 for inline in along
        ):
            return None
        self.small |= {inline.sha256: inline for inline in along}
        held = self.inline(change.packs)
        if len(held) < len(change.packs):
            return None
        for pack in change.packs:
            self.held.setdefault(pack.sha256, set()).add(change.position.digest)
        return held

    async def read_small(self, name: str, packs: Sequence[PackRef]) -> tuple[InlinePack, ...]:
        self.check("read_small")
        here = self.repositories[name].packs if name in self.repositories else {}
        found = (self.small.get(pack.sha256) or here.get(pack.sha256) for pack in packs)
        return tuple(inline for inline in found if inline is not None)

    def blobs_in_memory(self, packs: Sequence[PackRef]) -> Mapping[Oid, bytes]:
        return {}

    async def read_blobs(self, name: str, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        """Reads blobs from the packs, which must be in git's real format."""
        self.check("read_blobs")
        found: dict[Oid, bytes] = {}
        for inline in self.repositories[name].packs.values():
            with PackData(
                "", DEFAULT_OBJECT_FORMAT, BytesIO(inline.pack), len(inline.pack)
            ) as pack:
                for entry in pack.iter_unpacked():
                    found[Oid(entry.sha().hex())] = b"".join(entry.obj_chunks or ())
        return {oid: found[oid] for oid in oids if oid in found}

    async def stage_downloaded(
        self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]
    ) -> None:
        self.check("stage_downloaded")
        if pack.sha256 in self.staged:
            return
        content = b"".join([chunk async for chunk in read(False, 0)])
        index = b"".join([chunk async for chunk in read(True, 0)])
        if sha256(content).hexdigest() != pack.sha256:
            raise PackRefused("checksum mismatch")
        self.staged[pack.sha256] = InlinePack(pack.sha256, content, index)

    async def stage_linked(self, name: str, pack: PackRef) -> bool:
        found = self.repositories.get(name, FakeRepository(RefName(""))).packs.get(pack.sha256)
        if found:
            self.staged[pack.sha256] = found
        return found is not None

    async def discard(self, change: Change | Needs) -> None:
        self.check("discard")
        self._release(change)

    async def apply(
        self, changes: Sequence[Change], after: Register, packs: Sequence[InlinePack]
    ) -> None:
        await asyncio.sleep(0)
        self.check("apply")
        if changes[0].kind is ChangeKind.DELETE:
            self.repositories.pop(after.name, None)
            self._release(changes[0])
            return
        self._show(
            self._add(after, [pack for change in changes for pack in change.packs], packs), after
        )
        for change in changes:
            self._release(change)

    async def write_objects(
        self, register: Register, needs: Needs, packs: Sequence[InlinePack]
    ) -> None:
        await asyncio.sleep(0)
        self.check("apply")
        self._add(register, needs.packs, packs)
        self._release(needs)

    async def clear(self, register: Register) -> None:
        self.check("apply")
        listed = {each.pack.sha256 for each in register.packs.values()}
        for name in [name for name in self.repositories if name.lower() == register.repository]:
            old = self.repositories.pop(name)
            if name == register.name:
                kept = {key: pack for key, pack in old.packs.items() if key in listed}
                if kept:
                    self.repositories[name] = old
                    old.packs = kept

    async def drop(self, name: str) -> None:
        self.check("apply")
        self.repositories.pop(name, None)

    def _add(
        self, after: Register, wanted: Sequence[PackRef], packs: Sequence[InlinePack]
    ) -> FakeRepository:
        repository = self.repositories.setdefault(after.name, FakeRepository(after.head))
        along = {inline.sha256: inline for inline in packs}
        for pack in wanted:
            found = (
                along.get(pack.sha256)
                or self.small.get(pack.sha256)
                or self.staged.get(pack.sha256)
            )
            found = found or repository.packs.get(pack.sha256)
            if found is None:
                raise DiskRefused(
                    f"objects are missing: {pack.name} is neither staged nor in the repository"
                )
            repository.packs[pack.sha256] = found
        return repository

    async def write_small_packs(
        self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]
    ) -> None:
        self.check("apply")
        if name not in self.repositories:
            raise RepositoryAbsent(f"{name} is not on this node's disk")
        self.repositories[name].packs |= {inline.sha256: inline for _, inline in packs}

    async def rewrite_torn(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """Does nothing, because a fake pack is never torn."""

    async def write_refs(self, register: Register) -> None:
        self.check("write_refs")
        if register.exists:
            self._show(
                self.repositories.setdefault(register.name, FakeRepository(register.head)), register
            )
        else:
            self.repositories.pop(register.name, None)

    async def sync(self, name: str) -> str:
        self.check("sync")
        return ""

    async def remove_leftovers(self, packs_in_use: set[str] | None) -> Mapping[str, int]:
        gone = self.staged.keys() - packs_in_use if packs_in_use is not None else set()
        for sha in list(gone):
            del self.staged[sha]
        return {"stages": len(gone)}

    async def tidy(self, name: str, *, at_start: bool) -> Mapping[str, int]:
        return {}

    async def untidy(self, names):
        return []

    async def folders(self) -> AsyncGenerator[str]:
        for name in list(self.repositories):
            yield name

    async def namesakes(self, key: RepoId) -> Sequence[str]:
        return [name for name in self.repositories if name.lower() == key]

    async def trash(self, name: str) -> None:
        del self.repositories[name]

    async def keep_aside(self, name: str) -> str:
        self.rescued[name] = self.repositories.pop(name)
        return name

    async def keep_copy(self, name: str, listed: Collection[str], label: str) -> str:
        """Does nothing. Fake packs are never removed, so they need no backup copy."""
        return ""

    async def close(self) -> None:
        return None

    async def open_pack(
        self, name: str, pack: PackRef, index: bool, offset: int
    ) -> AsyncIterator[bytes] | None:
        repository = self.repositories.get(name)
        found = self.staged.get(pack.sha256) or (
            repository.packs.get(pack.sha256) if repository else None
        )
        if found is None:
            return None
        return self._stream((found.index if index else found.pack)[offset:])

    async def _stream(self, content: bytes) -> AsyncGenerator[bytes]:
        self.streams_open += 1
        try:
            for at in range(0, len(content), CHUNK_BYTES):
                yield content[at : at + CHUNK_BYTES]
        finally:
            self.streams_open -= 1

    async def upload_pack(
        self, name: str, *, protocol: str, request: bytes
    ) -> AsyncGenerator[bytes]:
        if name not in self.repositories:
            raise RepositoryAbsent(f"{name} is not on this node's disk")
        async with aclosing(self._stream(b"pack for " + request)) as pieces:
            async for piece in pieces:
                yield piece

    def spool(self) -> FakeSpool:
        return FakeSpool()

    async def suspicion(self, name: str) -> Suspicion:
        return self.suspicions.get(name, Suspicion(False))

    async def trust(self, name: str, suspicion: Suspicion) -> None:
        self.suspicions.pop(name, None)

    async def verify_presence(self, name: str, packs: Sequence[PackRef]) -> Sequence[Finding]:
        here = self.repositories[name].packs if name in self.repositories else {}
        return [
            Finding("pack", f"{pack.name} is not here", pack)
            for pack in packs
            if pack.sha256 not in here
        ]

    async def intact_packs(self, name: str, packs: Sequence[PackRef]) -> frozenset[PackRef]:
        """Reports no pack as intact, so that every pack goes through ``verify_pack``, which the
        tests observe."""
        return frozenset()

    async def verify_index(self, name: str) -> Finding | None:
        return None

    async def verify_refs(self, register: Register) -> Sequence[Finding]:
        here = self.repositories.get(register.name)
        if here is None or not register.exists:
            return (
                [Finding("repository", "it is not as the journal says")]
                if (here is not None) != register.exists
                else []
            )
        refs = {name: ref.oid for name, ref in register.refs.items()}
        return (
            []
            if (here.refs, here.head) == (refs, register.head)
            else [Finding("refs", "not as the journal says")]
        )

    async def verify_pack(self, name: str, pack: PackRef, spend: Spend) -> Finding | None:
        found = (
            self.repositories[name].packs.get(pack.sha256) if name in self.repositories else None
        )
        if found is not None:
            await spend(len(found.pack))
        whole = found is not None and sha256(found.pack).hexdigest() == pack.sha256
        return None if whole else Finding("pack", f"{pack.name} is corrupt", pack)

    async def verify_objects(self, name: str) -> Finding | None:
        return None

    async def rescue(self, register: Register, label: str) -> str:
        here = self.repositories.pop(register.name, None)
        if here is not None:
            self.rescued[label] = here
        return label if here is not None else ""

    async def repair_refs(self, register: Register) -> None:
        await self.write_refs(register)

    async def repair_index(self, name: str) -> None:
        return None

    async def drop_graph(self, name: str) -> None:
        return None

    async def restore_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        self.repositories[name].packs |= {inline.sha256: inline for _, inline in packs}

    async def restage(
        self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]
    ) -> None:
        self.staged.pop(pack.sha256, None)
        await self.stage_downloaded(pack, read)

    async def restore_pack(self, name: str, pack: PackRef) -> None:
        self.repositories[name].packs[pack.sha256] = self.staged.pop(pack.sha256)

    def export(self, name: str, wanted: Export | RemoteArchive | Log) -> AsyncGenerator[bytes]:
        return self.upload_pack(name, protocol="", request=repr(wanted).encode())

    async def size_bytes(self, name: str) -> int:
        if name not in self.repositories:
            raise RepositoryAbsent(f"{name} is not on this disk")
        return sum(len(inline.pack) for inline in self.repositories[name].packs.values())

    def used_share(self) -> float:
        return 0.0

    def free_bytes(self) -> int:
        return self.free

    def _of(self, change: Change | Needs) -> dict[str, InlinePack]:
        names = (name for name in self.repositories if name.lower() == change.repository)
        return next((self.repositories[name].packs for name in names), {})

    def _release(self, change: Change | Needs) -> None:
        for pack in change.packs:
            holders = self.held.get(pack.sha256, set())
            holders.discard(change.position.digest)
            if not holders:
                self.staged.pop(pack.sha256, None)

    @staticmethod
    def _show(repository: FakeRepository, register: Register) -> None:
        repository.head = register.head
        repository.refs = {name: ref.oid for name, ref in register.refs.items()}

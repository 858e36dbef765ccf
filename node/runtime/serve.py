"""``gitquorum serve`` runs one node in the foreground. It builds the adapters and the front end
around ``runtime.py``.

The order of startup matters. The node first locks the data directory and opens the journal, so a
second process is refused before it touches anything. It then replays, starts the protocol, and
starts the front end. Shutdown is in reverse order.

If the journal vanishes, the node repeats these steps with a new journal (``reopen.py``). The old
front end keeps running until that journal is open, to report what the node is waiting for. Then all
clients are disconnected, as in a crash.
"""

import asyncio
import ctypes
import faulthandler
import gc
import os
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import cast

import structlog
from pydantic import ValidationError

from api.app import create_app
from api.forwarding.upstream import Upstream
from api.git.smart_http import SmartHttp
from api.github.request import rest_workers
from api.replicate import PATH as REPLICATE_PATH
from api.request_log import RequestLog
from api.server.connection import Connections
from api.server.limits import Limits
from api.server.server import serve as serve_http
from api.ssh.call import SshContext
from api.ssh.listener import SshListener
from api.web.app import Web
from broker.amqp import AmqpTransport
from broker.codec import Codec
from broker.direct import DirectTransport, HttpPeers
from broker.direct_server import DirectServer
from node.cluster.membership.recall import recall
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.partition import GatedEndpoint, GatedPeers, GatedTransport, Isolation
from node.cluster.peers.pod_addresses import own_addresses
from node.cluster.peers.retry_budget import RetryBudget
from node.common.answers.nodes import IgnoredSetting
from node.common.crypto.broker_tls import broker_context
from node.common.crypto.hook_keys import HookKeys
from node.common.crypto.host_keys import HostKeys
from node.common.crypto.keys import KeyRefused, Keyring, public_text, read_private
from node.common.crypto.peer_tls import PeerTls
from node.common.crypto.renewal import repair_pair
from node.common.crypto.tls import CertificateRefused
from node.common.logs import configure
from node.common.net.bulk.threads import allow_threads
from node.common.net.dialer import Dialer
from node.common.net.resolver import ADDRESSES
from node.common.net.sockets import SystemSockets
from node.common.platform import descriptors
from node.common.platform.interpreter import watch_python
from node.common.platform.system import VERSION, SystemClock, SystemEntropy
from node.common.ports.epochs import Origins
from node.common.ports.errors import NodeError
from node.common.ports.hooks import HookEdges
from node.common.ports.large_files import Bucket
from node.common.ports.mirrors import MirrorEdges
from node.common.ports.transport import Direct, DirectEndpoint, Respondent, Transport
from node.common.tasks import cancel_all
from node.common.text.files import InvalidFile, read_toml
from node.config import Config, plain
from node.config.capacity import Capacity
from node.config.keys import server_certificate
from node.migrations.first_settings import STAYS_OPEN, migrate_settings
from node.protocol.messages import Ping, Pong
from node.protocol.model.ids import NodeId
from node.records.catalog.nodes import NodeRecord
from node.runtime.adapters import Adapters
from node.runtime.runtime import Runtime
from node.runtime.telemetry.port import MetricsPort
from node.runtime.telemetry.readings import each, of_limiter
from node.runtime.telemetry.scrapes import Scrapes, Source
from node.runtime.telemetry.text import Reading
from node.service.cluster.ignored_settings import IgnoredSettings, log_ignored, overridden_settings
from node.service.delivery.mail.mailer import mail_server
from node.service.delivery.mirrors.targets import HttpTargets
from node.service.delivery.receivers import HttpReceivers
from node.service.workers.backups import BackupProcesses
from node.service.workers.index.adapter import IndexProcesses
from node.service.workers.pool import Workers
from node.service.workers.pulls.commits import commits_for_writes
from node.storage.access_stamp import AccessStampFile
from node.storage.address_file import stored_in
from node.storage.data_stamp import DiskDataStamp
from node.storage.environment import check_environment
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from node.storage.hook_cursors import SqliteCursors
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.startup.reopen import Open, reopen_journal
from node.storage.list_index import SqliteIndexFolder
from node.storage.node_list import DiskFolder, load_nodes, make_state_folder
from node.storage.reset import reset_if_requested
from node.storage.uses import SqliteUses
lazy from node.storage.lfs.bucket import S3Bucket  # importing botocore costs time and memory

log = structlog.get_logger()

SWITCH_INTERVAL_S = 0.0001
"""Stops a busy event loop from starving the journal's thread, which gives up the GIL at each SQLite
call. With Python's default of 5 ms, a push took 41 s while the loop was saturated. With this value,
it took 7 ms."""

PROBE_S = 10.0
LEARN_ACCESS_S = 3.0

GRACE_HEARTBEATS = 3
"""How many heartbeat intervals a node waits for proof of earlier membership before it founds a
cluster or serves alone."""

GC_THRESHOLDS = 20_000, 2, 3
"""With Python's first threshold, a batch of repositories is scanned many times before it ends. The
others keep full collections as frequent as by default, because only those free evicted replicas."""

M_ARENA_MAX = -8
"""The ``mallopt`` parameter from malloc.h."""


def serve(config_path: Path, log_file: Path | None = None) -> None:
    """Run until SIGTERM or SIGINT. Exits 1 with one clear line when the node cannot start."""
    one_heap()
    faulthandler.enable(2)  # if the interpreter crashes, log a traceback
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        check_environment()
        opened = migrate_settings(config_path)
        config = Config.from_file(config_path)
        configure(config.log_level, log_file)
        descriptors.raise_file_limit(config.connections_max)
        if opened:
            log.warning("access stays open", reason=STAYS_OPEN)
        overridden = list(overridden_settings(read_toml(config_path), os.environ))
        asyncio.run(_serve(config, overridden))
    except ValidationError as error:
        sys.stderr.write(f"gitquorum: {config_path}: {plain(error)}\n")
        raise SystemExit(1) from None
    except (NodeError, KeyRefused, CertificateRefused, InvalidFile, OSError) as error:
        sys.stderr.write(f"gitquorum: {error}\n")
        raise SystemExit(1) from None


def one_heap() -> None:
    """Limits glibc to one heap.
    Each per-thread heap wastes 2 MB, and Python's threads run one at a time anyway."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt:
        mallopt(M_ARENA_MAX, 1)


async def _serve(config: Config, overridden: list[IgnoredSetting]) -> None:
    await asyncio.to_thread(make_state_folder, config.data_dir, config.private_key)
    former = await asyncio.to_thread(reset_if_requested, config.data_dir, config.private_key)
    if former:
        log.warning("node reset", kept=str(former))
    known = await asyncio.to_thread(load_nodes, config.data_dir, config.private_key)
    if known and config.me in known.having("removed"):
        raise NodeError(
            f"{config.me} was removed from its cluster; to use this machine again, "
            "add it as a new node"
        )
    keys = _Keys(config)

    def open_(lost: str) -> SqliteJournal:
        has_cluster = config.existing_cluster or load_nodes(config.data_dir, config.private_key)
        members = None if has_cluster else config.voters
        # In an existing cluster, a shared URL means only that one of the entries is stale.
        if members and len(set(config.urls.values())) < len(config.members):
            raise NodeError("two members share a URL")
        return SqliteJournal.open(
            config.data_dir,
            node=config.me,
            cluster=config.cluster,
            members=members,
            lost=lost,
        )

    following: SqliteJournal | None = await asyncio.to_thread(open_, "")
    for ignored in overridden:
        log_ignored(ignored)
    again = False
    while (journal := following) is not None:
        try:
            async with stored_in(config.data_dir, ADDRESSES):
                following = await _live(config, keys, journal, open_)
        except (NodeError, OSError) as error:
            if not again:
                raise
            # The journal was lost again before /health was available.
            log.error("journal not reopened", reason=str(error))
            following = await reopen_journal(journal, open_, lambda wants: None)
        again = True
    log.info("node stopped", node=config.node_id)


class _Keys:
    """The node's keys. They are read once, and outlast a lost journal."""

    def __init__(self, config: Config) -> None:
        if config.tls_certificate and config.tls_key:
            repaired = repair_pair(config.tls_certificate, config.tls_key)
            if repaired:
                log.warning("certificate repaired", key=str(config.tls_key))
        self.signer = _keyring(config)
        self.certificate = server_certificate(config)
        self.hook_keys = (
            HookKeys(config.hook_key).current if config.uses_hook_key else lambda: (b"",)
        )
        self.host_keys = HostKeys(config.ssh_host_keys) if config.ssh_url else None


async def _live(
    config: Config, keys: _Keys, journal: SqliteJournal, open_: Open
) -> SqliteJournal | None:
    """Run the node until its journal is lost.
    Returns the next journal, or ``None`` if the process was told to stop."""
    store = await asyncio.to_thread(DiskObjects, config.data_dir, _limits(config))
    epochs = SeenEpochs(journal.epochs)
    clock = SystemClock()
    outside = await asyncio.to_thread(DiskFolder.outside, config.data_dir, config.private_key)
    folders = DiskFolder.of_data(config.data_dir), outside
    nodes, identity = await recall(config, journal.epochs, *folders, clock.wall_ms())
    budget = RetryBudget(clock)
    network = _Network(config, keys, journal, nodes, epochs, budget)

    cursors = await asyncio.to_thread(SqliteCursors.beside, config.data_dir, journal)
    mirrors = MirrorEdges(
        HttpTargets(config.mirror_targets), store.outgoing, DiskDataStamp(config.data_dir)
    )
    for_rest = rest_workers(store.git_environment, Capacity.of(config))
    for_pages = Workers(store.git_environment, capacity=Capacity.of(config))
    adapters = Adapters(
        clock=clock,
        entropy=SystemEntropy(),
        signer=keys.signer,
        journal=journal,
        store=store,
        transport=network.transport,
        fallback=network.fallback,
        direct=network.direct,
        epochs=epochs,
        hooks=HookEdges(keys.hook_keys, HttpReceivers(), cursors, mirrors, mail_server(config)),
        budget=budget,
        access_stamp=AccessStampFile(config.data_dir),
        uses=SqliteUses(config.data_dir),
        index_folder=SqliteIndexFolder(config.data_dir),
        certificate=keys.certificate,
        host_keys=keys.host_keys,
        bucket=_bucket(config),
        nodes=nodes,
        identity=identity,
        sockets=SystemSockets(),
        backups=BackupProcesses(config.private_key.parent, config.data_dir),
        search_index=IndexProcesses(config.data_dir, store.git_environment, for_pages),
        commits=partial(commits_for_writes, for_rest),
        show_voucher=network.http_peers.show_voucher,
        probe=partial(_probe, config, keys.signer, epochs),
    )

    runtime = Runtime(config, adapters, grace_s=GRACE_HEARTBEATS * config.heartbeat_s)
    hosts = await asyncio.to_thread(_hosts)
    runtime.cluster.peers.pod_addresses.announce(own_addresses(config.urls[config.me], hosts))
    front = _FrontEnd(config, runtime, network, store, for_pages, for_rest)

    async def follow() -> SqliteJournal:
        await runtime.journal_abandoned.wait()
        following = await reopen_journal(
            journal, open_, lambda wants: setattr(runtime.membership, "wants", wants)
        )
        front.cut.set()
        return following

    task = asyncio.create_task(follow(), name="follow")
    python = asyncio.create_task(
        watch_python(runtime.readiness.degradation.on_python_changed), name="python"
    )
    told_to_stop = True
    try:
        metrics = _metrics(config, runtime, partial(front.readings, journal, store))
        told_to_stop = await _run(runtime, front, metrics)
    finally:
        await cancel_all([python])
        await front.close()
        if not front.cut.is_set():
            task.cancel()
        (following,) = await asyncio.gather(task, return_exceptions=True)
        if told_to_stop and isinstance(following, SqliteJournal):
            await following.close()
    return following if isinstance(following, SqliteJournal) and not told_to_stop else None


class _Network:
    """The paths to the other nodes.
    They follow the list of nodes, and a drill can cut them through ``isolation``."""

    def __init__(
        self,
        config: Config,
        keys: _Keys,
        journal: SqliteJournal,
        nodes: Nodes,
        epochs: SeenEpochs,
        budget: RetryBudget,
    ) -> None:
        signer = keys.signer
        signer.set_keys(nodes.public_keys, nodes.retired_keys)
        nodes.subscribe(lambda: signer.set_keys(nodes.public_keys, nodes.retired_keys))
        self.codec = codec = Codec(
            config.signed_cluster, config.me, signer, epochs, members=nodes, levels=journal.levels
        )
        self.mutual = PeerTls(signer.private, signer.public_keys) if keys.certificate else None
        self.dialer = Dialer(nodes.hints, first_s=config.suspect_after_s / 2)
        self.http_peers = HttpPeers(
            codec,
            nodes.urls,
            budget,
            None if config.mutual_tls == "off" else self.mutual,
            self.dialer,
        )
        nodes.subscribe(lambda: self.http_peers.set_urls(nodes.urls))
        self._over_http = DirectTransport(codec, self.http_peers)

        self.direct: Direct = self.http_peers
        self.transport: Transport = self._over_http
        self.fallback: Transport | None = None
        if config.transport == "amqp":
            assert config.amqp_url is not None, "checked by Config"
            self.fallback = self._over_http
            self.transport = AmqpTransport(
                codec,
                url=config.amqp_url,
                members=nodes,
                inspect_length=config.inspect_length,
                queue_type=config.queue_type,
                tls=broker_context(config.amqp_ca),
            )

        self.isolation = isolation = Isolation() if config.drills or config.drill_token else None
        if isolation is not None:
            self.transport = GatedTransport(self.transport, isolation)
            self.direct = GatedPeers(self.direct, isolation)
            self.fallback = self.fallback and GatedTransport(self.fallback, isolation)

    def endpoint(self, respondent: Respondent) -> DirectEndpoint:
        server = DirectServer(self.codec, respondent, transport=self._over_http)
        return server if self.isolation is None else GatedEndpoint(server, self.isolation)


class _FrontEnd:
    """The HTTP and SSH ports, and the worker processes behind them."""

    def __init__(
        self,
        config: Config,
        runtime: Runtime,
        network: _Network,
        store: DiskObjects,
        for_pages: Workers,
        for_rest: Workers,
    ) -> None:
        self.cut = asyncio.Event()
        """Set to disconnect all clients at once."""
        self._config = config
        self._runtime = runtime
        self._network = network
        service = runtime.service
        readiness = runtime.readiness
        link = runtime.base.traces.link if config.otlp_url else None
        self._capacity = capacity = Capacity.of(config)
        allow_threads(capacity.transfer_threads)
        self._workers = for_pages
        self._for_rest = for_rest
        smart_http = SmartHttp(service, config)
        self._request_log = request_log = RequestLog(debug=config.log_level == "debug", link=link)
        limits = _connection_limits(config, service.status.ignored_settings)
        runtime.cluster.peers.outages.fit_to(limits.connections_max)
        self._connections = Connections(limits, request_log)
        upstream = Upstream(service.routing, network.http_peers.tls, network.dialer)
        ssh = SshContext(
            service,
            config,
            request_log,
            smart_http.budget,
            smart_http.rate_limiter,
            upstream,
            readiness.lists,
        )
        self._app = create_app(
            service,
            config,
            direct=network.endpoint(runtime.serving),
            smart_http=smart_http,
            web=Web(service, config, self._workers) if config.pages else None,
            rest_workers=self._for_rest,
            isolation=network.isolation,
            integrity=runtime.integrity,
            rejoins=runtime.membership,
            exchange_keys=runtime.admin.shared_keys.exchange,
            request_log=request_log,
            upstream=upstream,
            ssh=ssh,
            list_gate=readiness.lists,
        )
        host_keys = runtime.adapters.host_keys
        self._ssh = SshListener(ssh, host_keys, readiness.accepts_ssh, readiness.on_ssh_changed)

    async def serve(self) -> bool:
        """Serves clients until a signal arrives or ``cut`` is set.
        Returns whether the process was told to stop."""
        async with self._ssh.open():
            return await serve_http(
                self._app,
                self._config,
                connections=self._connections,
                certificate=self._runtime.adapters.certificate,
                peers=self._network.mutual,
                on_draining=self._drain,
                busy=lambda: self._ssh.busy() or self._runtime.readiness.is_still_balanced,
                cut=self.cut,
            )

    def _drain(self) -> None:
        self._runtime.drain()
        self._ssh.drain(0 if self.cut.is_set() else self._connections.limits.drain_s)

    async def close(self) -> None:
        await self._workers.close()
        await self._for_rest.close()

    def readings(self, journal: SqliteJournal, store: DiskObjects) -> Iterator[Reading]:
        """Yields the adapters' metrics."""
        yield from each("requests_total", self._request_log.counts)
        yield from each("request_seconds", self._request_log.seconds)
        yield from each("connections", self._connections.by_side(REPLICATE_PATH))
        yield from of_limiter("connections", self._connections.load)
        yield from of_limiter("ssh", self._ssh.load)
        for gate, workers in ("pages", self._workers), ("contents", self._for_rest):
            yield from of_limiter(gate, workers.lanes.load)
            for lane, waited_s in workers.lanes.waited_s.items():
                yield Reading("slot_wait_seconds_total", waited_s, (gate, lane))
        yield Reading("capacity_cores", self._capacity.cores)
        yield Reading("capacity_memory_bytes", self._capacity.memory_bytes)
        yield from of_limiter("packs", store.load)
        yield from each("messages_refused_total", self._network.codec.refused)
        yield from each("git_seconds", store.git_seconds)
        yield Reading("journal_sync_seconds", journal.sync_seconds)
        yield Reading("build_info", 1, (VERSION, store.git_version, self._config.transport))


async def _run(
    runtime: Runtime, front: _FrontEnd, metrics: AbstractAsyncContextManager[None]
) -> bool:
    """Runs the node, and returns whether it was told to stop.
    Metrics are served during the replay, which may take long."""
    try:
        async with metrics:
            await runtime.start()
            await _learn_access(runtime)
            return await front.serve()
    finally:
        await runtime.stop()


async def _learn_access(runtime: Runtime) -> None:
    """Waits briefly for the access records before the port opens, provided that the other nodes are
    up. After a quick restart, a load balancer may send requests immediately, and the node needs the
    records to authorize them."""
    give_up_at = asyncio.get_running_loop().time() + LEARN_ACCESS_S
    while runtime.readiness.ready("write") and asyncio.get_running_loop().time() < give_up_at:
        if await runtime.service.access.probe():
            return


@asynccontextmanager
async def _metrics(config: Config, runtime: Runtime, adapters: Source) -> AsyncIterator[None]:
    if config.metrics_port is None:
        yield
        return
    with closing(Scrapes(config, (runtime.readings, adapters), runtime.nodes)) as scrapes:
        port = MetricsPort(scrapes.text, runtime.readiness.passes_probe)
        async with port.open(config.metrics_host, config.metrics_port):
            yield


def _hosts() -> str:
    try:
        return Path("/etc/hosts").read_text(errors="replace")
    except OSError:
        return ""


def _keyring(config: Config) -> Keyring:
    public = {NodeId(member.id): member.public_keys for member in config.members}
    retired = {NodeId(member.id): member.retired_keys for member in config.members}
    return Keyring(config.me, read_private(config.private_key), public, retired)


async def _probe(
    config: Config,
    own: Keyring,
    origins: Origins,
    node: NodeId,
    record: NodeRecord,
) -> Pong:
    """Implements ``Probe``.
    It uses its own keys and connection, so that a wrong address does not affect other traffic."""
    public_keys = {config.me: (public_text(own.private),), node: record.public_keys}
    signer = Keyring(config.me, own.private, public_keys)
    mutual = None if config.mutual_tls == "off" else PeerTls(signer.private, signer.public_keys)
    codec = Codec(config.signed_cluster, config.me, signer, origins)
    peers = HttpPeers(codec, {node: record.url}, mutual=mutual)
    try:
        return cast(Pong, await peers.request(node, Ping(), timeout_s=PROBE_S))
    finally:
        await peers.stop()


def _bucket(config: Config) -> Bucket | None:
    if config.lfs_store is None:
        return None
    return S3Bucket(config)


def _connection_limits(config: Config, ignored: IgnoredSettings) -> Limits:
    fitting = descriptors.connections_that_fit(config.connections_max)
    if fitting < config.connections_max:
        ignored.limit_connections(fitting, descriptors.needed_for(config.connections_max))
    return replace(Limits.of(config), connections_max=fitting)


def _limits(config: Config) -> GitLimits:
    capacity = Capacity.of(config)
    return GitLimits(
        memory_bytes_max=config.git_memory_bytes_max,
        memory_together_bytes_max=config.git_memory_together_bytes_max or config.memory_bytes // 2,
        cpu_s_max=config.git_cpu_s_max,
        inflated_bytes_max=config.inflated_bytes_max,
        pack_bytes_max=config.pack_bytes_max,
        free_bytes_min=config.free_bytes_min,
        pushes_max=config.pushes_max or capacity.pushes,
        fetches_max=config.fetches_max or capacity.fetches,
        pack_threads=capacity.pack_threads,
        index_threads=capacity.index_threads,
    )

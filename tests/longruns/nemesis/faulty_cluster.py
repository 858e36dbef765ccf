"""The cluster under test: node processes, usually a private RabbitMQ, and a network between them
that can be cut.

Where permitted, each node has its own file system (ext4 on a loop device), so that one disk can be
filled. If there is a C compiler, each node also has its own wall clock, and its syncs can be
delayed (``wall_clock.c`` and ``slow_syncs.c``, preloaded). Processes are tracked and killed only by
their process IDs.
"""

import asyncio
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import aiohttp

from broker.topology import OPERATOR, VHOST, definitions
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import regions, shared_keys
from node.cli.deploy.local.home import SSH_ABOVE, Cluster, ClusterNode, Home
from node.cli.deploy.local.init import init, make_files
from node.cli.deploy.local.processes import node_command, node_environment
from node.cli.deploy.local.rabbitmq import PrivateRabbitmq, server_script
from node.cli.deploy.local.settings_file import settings_toml
from node.common.crypto.host_keys import read_host_keys
from node.common.text.files import read_toml
from node.protocol.model.ids import NodeId
from node.storage.files import write_private_text
from tests.longruns.nemesis.proxy import BROKER, Network
from tests.support.cluster import slow_syncs
from tests.support.cluster.brokers import ADMIN, rabbitmqctl
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.management import Management, word
from tests.support.cluster.wall_clock import WALL_CLOCK, compiler
from tests.support.values.ssh import new_key

MAINTENANCE = {
    "GITQUORUM_JOIN_PACKS": "8",
    "GITQUORUM_JOIN_QUIET_S": "20",
    "GITQUORUM_REPLACED_PACKS_KEEP_S": "2",
    "GITQUORUM_BITMAP_OBJECTS": "300",
    "GITQUORUM_HISTORY_DAYS": "0.0002",
}
"""Settings that make nodes constantly repack, delete packs and build bitmaps.
History counts as old after only 17 s."""

NODES = (1, 2, 3)
PLACED_NODES = (1, 2, 3, 4, 5)
REPLICAS = 3
HOME = "us"
FAR = "eu"
FAR_NODES = 3
NUMBERS_MAX = 60
"""The maximum number of nodes in one run, including removed ones.
Each node reserves a dozen ports."""
RECENT = 10
RENAMED_OWNERS = ("renamed", "transferred")
"""The owners of the repositories that are renamed (``renames.py``)."""
DELEGATED = re.compile(r"^gitquorum_requests_delegated_total\S* (\S+)$", re.MULTILINE)
WIPES_MAX = 100
PATIENCE_S = 600.0
"""How long to wait for anything that must happen eventually, such as a start, a rejoin or a repair.
Each normally takes seconds. On an overloaded machine and under other faults it can take minutes,
which is not a bug."""
DISK_BYTES = 4 * 1024**3
"""The size of a node's file system. Its image is sparse, so only written data takes space."""
FREE_BYTES_MIN = 256 * 1024**2
"""The default of ``Config.free_bytes_min``, which the nodes do not override."""


def missing() -> str:
    """Returns why a cluster with a broker cannot run on this machine, or "" if it can."""
    return "" if server_script() else "rabbitmq-server is not installed"


def own_disks() -> bool:
    """Whether each node can have a file system of its own."""
    return (
        os.geteuid() == 0 and bool(shutil.which("mkfs.ext4")) and Path("/dev/loop-control").exists()
    )


@dataclass
class Node:
    """One node of the cluster. ``process`` is its most recent process."""

    number: int
    place: ClusterNode
    key: str
    process: subprocess.Popen[bytes] | None = None
    paused: bool = False
    mounted: bool = False

    @property
    def name(self) -> str:
        return self.place.id

    @property
    def alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def url(self) -> str:
        return self.place.url

    @property
    def clock(self) -> Path:
        return self.place.folder / "clock"

    @property
    def filler(self) -> Path:
        return self.place.data / ".filler"

    def log(self) -> str:
        with suppress(FileNotFoundError):
            return self.place.log.read_text(errors="replace")
        return ""

    def free_bytes(self) -> int:
        found = os.statvfs(self.place.data)
        return found.f_bavail * found.f_frsize


@dataclass
class FaultyCluster:
    """A cluster whose processes, disks, clocks and network can be made to fail.
    Call ``open`` first and ``close`` last."""

    folder: Path
    disks: bool = field(default_factory=own_disks)
    compiler: bool = field(default_factory=lambda: compiler() is not None)
    nodes: dict[int, Node] = field(default_factory=dict)
    closed: bool = False
    """Whether the cluster has accounts, which SSH and the load balancer's faults require."""
    token: str = ""
    """An admin's token, once it has been created."""
    placed: bool = False
    """Whether the cluster uses placement: five nodes, three copies of each repository, a node list
    and a repository list."""
    regions: bool = False
    """Whether there are more nodes in a second region.
    Clients and faults treat them like any other member."""
    broker: bool = True
    """Whether the nodes vote through RabbitMQ. Otherwise they use the direct transport."""
    settings: Mapping[str, str] = field(default_factory=dict)
    """Environment variables for every node, in addition to ``MAINTENANCE``."""

    def __post_init__(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        home = PLACED_NODES if self.placed else NODES
        self.far = tuple(len(home) + 1 + each for each in range(FAR_NODES * self.regions))
        self.members: tuple[int, ...] = (*home, *self.far)
        self.listed = self.placed or self.regions
        self._founders = len(self.members)
        self.draining = 0
        self.delegated: dict[tuple[int, int], int] = {}
        """How many requests each process has delegated to other nodes, as last polled.
        The key is (node number, process ID)."""
        self.urls: dict[int, str] = {}
        self.ssh_urls: dict[int, str] = {}
        self.fault_groups = {
            group: asyncio.Lock() for group in ("nodes", "wires", "disks", "members", "clients")
        }
        """A lock for each group of faults, held while one of its faults runs."""
        self.network = Network(
            (f"node-{each}" for each in self.members), (f"node-{each}" for each in self.far)
        )
        self.rabbit = PrivateRabbitmq(self.folder / "broker")
        self.session: aiohttp.ClientSession | None = None
        self._home = Home(self.folder / "cluster")
        self._wallet = CredentialStore(self._home)
        self._amqp_port = 0
        self._libraries = ""
        self._admin = Management("", "", "")

    @property
    def at_home(self) -> tuple[int, ...]:
        return tuple(number for number in self.members if number not in self.far)

    # ------------------------------------------------------------ lifecycle

    async def open(self) -> None:
        self._cluster = await asyncio.to_thread(self._make)
        if self.compiler:
            await asyncio.to_thread(self._build_libraries)
        for number, member in zip(
            self.members, read_toml(self._cluster.nodes[0].config)["members"], strict=True
        ):
            self.nodes[number] = Node(
                number, self._cluster.node(str(number)), member["public_keys"][0]
            )
        if self.broker:
            await self.broker_start()
        await self.network.open(self._port_of)
        for node in self.nodes.values():
            await self._prepare(node)
            self._publish(node)
        for number in self.members:
            await self.start(number, wait=False)
        for number in self.members:
            await self.ready(number)
        if self.listed:
            await self.insist(
                "PATCH",
                "/-/nodes",
                {"replicas": REPLICAS} | ({"home": HOME} if self.regions else {}),
            )
        for number in self.far:
            await self.insist("PATCH", f"/-/nodes/node-{number}", {"region": FAR})
        if self.closed:
            await self._admit()

    async def insist(
        self, method: str, path: str, body: Mapping[str, Any], done: Collection[int] = (200,)
    ) -> Any:
        """Repeats a request until it succeeds, and returns the body.
        New nodes may not trust each other yet."""
        give_up_at = time.monotonic() + PATIENCE_S
        while (answer := await self.ask(1, method, path, {}, body))[0] not in done:
            assert time.monotonic() < give_up_at, f"{method} {path}: {answer}"
            await asyncio.sleep(0.5)
        return answer[1]

    async def _admit(self) -> None:
        """Creates an account with a token and a key."""
        record = {
            "kind": "user",
            "admin": True,
            "keys": {"desk": {"key": new_key(self.folder / "id")}},
        }
        await self.insist("PATCH", "/access", {"ada": record})
        self.token = await self.new_token("all")
        host_keys = read_host_keys(self.nodes[1].place.folder / "ssh.key")
        (self.folder / "known_hosts").write_text("".join(f"* {key.public}\n" for key in host_keys))

    async def new_token(self, name: str) -> str:
        body = {"for": "ada", "name": name, "may": "all", "days": None, "rotate": True}
        return (await self.insist("POST", "/tokens", body, (201,)))["token"]

    @property
    def authorization(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def _build_libraries(self) -> None:
        clock = self.folder / "wall_clock.so"
        command = [compiler() or "cc", "-O2", "-shared", "-fPIC", "-o", str(clock), str(WALL_CLOCK)]
        subprocess.run(command, check=True, capture_output=True)
        self._libraries = f"{clock} {slow_syncs.build(self.folder)}"

    def _make(self) -> Cluster:
        access = "tokens" if self.closed else "open"
        count = len(self.members)
        return init(
            self._home, nodes=count, base_port=free_port_range(count), name="nemesis", access=access
        )

    def _port_of(self, name: str) -> int:
        return self._amqp_port if name == BROKER else self.nodes[number_of(name)].place.port

    async def _prepare(self, node: Node) -> None:
        self._configure(node)
        self.set_clock(node.number, 0)
        if self.disks:
            await asyncio.to_thread(self._mount, node)

    def _publish(self, node: Node) -> None:
        self.urls[node.number] = node.url
        self.ssh_urls[node.number] = f"ssh://git@127.0.0.1:{node.place.port + SSH_ABOVE}"

    def _configure(self, node: Node) -> None:
        """Routes the node's connections to peers and to the broker through proxy links, from the
        node's next start on."""

        def member(peer: Node) -> dict[str, Any]:
            url = (
                peer.url
                if peer is node
                else f"http://127.0.0.1:{self.network.link(node.name, peer.name).port}"
            )
            return {"id": peer.name, "url": url, "public_keys": [peer.key]}

        settings = read_toml(node.place.config)
        # Every node stores everything, and deletions are permanent, until a run changes that.
        settings.pop("replicas", None)
        settings["trash_days"] = 0
        settings |= self._transport(node)
        settings |= {
            "existing_cluster": len(self.nodes) > self._founders,
            "members": [
                member(self.nodes[number]) for number in sorted({*self.members, node.number})
            ],
        }
        if node.number in self.far:
            settings["access_max_age_s"] = regions.ACCESS_MAX_AGE_S
        write_private_text(node.place.config, settings_toml(settings, "the nemesis"))

    def _transport(self, node: Node) -> dict[str, str]:
        if not self.broker:
            return {"transport": "direct"}
        port = self.network.link(node.name, BROKER).port
        login = f"{quote(node.name)}:{self.passwords[node.name]}"
        url = f"amqp://{login}@127.0.0.1:{port}/{quote(VHOST, safe='')}"
        return {"transport": "amqp", "amqp_url": url}

    async def new_machine(self) -> Node:
        """Starts a node that is not in the cluster's node list yet."""
        number = len(self.nodes) + 1
        first = self.nodes[1].place
        place = self._home.local_node(f"node-{number}", free_port_range(1))
        node = self.nodes[number] = Node(number, place, make_files(place))
        shared_keys.complete((first.folder, place.folder))
        own = {
            "node_id": place.id,
            "port": place.port,
            "ssh_port": place.port + SSH_ABOVE,
            "metrics_port": place.metrics_port,
        }
        settings = {name: own.get(name, value) for name, value in read_toml(first.config).items()}
        write_private_text(place.config, settings_toml(settings, "the nemesis"))
        await self.network.add(node.name, self._port_of)
        await self._prepare(node)
        await self.start(number, wait=False)
        return node

    def listed_url(self, node: Node) -> str:
        return f"http://127.0.0.1:{self.network.link(node.name, node.name).port}"

    def enlist(self, number: int) -> None:
        """Makes a node available to clients and faults."""
        self.members = (*self.members, number)
        self._publish(self.nodes[number])
        for member in self.members:
            self._configure(self.nodes[member])

    def sign_without(self, number: int) -> None:
        """Stops using this node's key to sign operator requests.
        Removing the node will invalidate the key."""
        self._home.save(
            replace(
                self._cluster,
                nodes=tuple(self.nodes[each].place for each in self.members if each != number),
            )
        )
        self._wallet = CredentialStore(self._home)

    async def retire(self, number: int) -> None:
        """Stops a removed node, and destroys its disk."""
        node = self.nodes[number]
        self.members = tuple(each for each in self.members if each != number)
        del self.urls[number], self.ssh_urls[number]
        await self.kill(number)
        node.process = None
        await self.network.remove(node.name)
        await self._unmount(node)
        (node.place.folder / "disk").unlink(missing_ok=True)

    async def _unmount(self, node: Node) -> None:
        if node.mounted:
            await asyncio.to_thread(
                subprocess.run, ["umount", "--lazy", str(node.place.data)], check=True
            )
            node.mounted = False

    async def close(self) -> None:
        """Stops all processes, and returns when none is running."""
        for node in self.nodes.values():
            await asyncio.to_thread(self._end, node)
        await self.network.close()
        if self.broker:
            await asyncio.to_thread(self._broker_end)
        for node in self.nodes.values():
            await self._unmount(node)

    def _end(self, node: Node) -> None:
        if node.process is not None:
            with suppress(ProcessLookupError):
                # The node has its own session, so its git processes die too.
                os.killpg(node.process.pid, signal.SIGKILL)
            node.process.wait(PATIENCE_S)

    def _broker_end(self) -> None:
        at = self.rabbit.endpoints()
        if at is not None:
            os.kill(at.pid, signal.SIGCONT)
        self.rabbit.kill()

    # ------------------------------------------------------------ nodes

    async def start(
        self, number: int, *, wait: bool = True, env: Mapping[str, str] | None = None
    ) -> None:
        """Starts a node from its current disk, with the extra environment ``env``."""
        node = self.nodes[number]
        assert not node.alive, f"{node.name} runs"
        node.process = await asyncio.to_thread(self._spawn, node, dict(env or {}))
        await self.network.back(node.name)
        if wait:
            await self.ready(number)

    async def restart(self, *numbers: int) -> None:
        await self.kill(*numbers)
        for number in numbers:
            await self.start(number, wait=False)
        for number in numbers:
            await self.ready(number)

    def _spawn(self, node: Node, env: Mapping[str, str]) -> subprocess.Popen[bytes]:
        kept = {
            name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")
        }
        with node.place.log.open("ab") as log:
            return subprocess.Popen(
                node_command(node.place),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                cwd=node.place.folder,
                env={
                    **node_environment(kept),
                    **MAINTENANCE,
                    **self.settings,
                    **self._preloads(node),
                    **env,
                },
                start_new_session=True,
            )

    def _preloads(self, node: Node) -> dict[str, str]:
        return (
            {"LD_PRELOAD": self._libraries, "WALL_CLOCK_FILE": str(node.clock)}
            if self.compiler
            else {}
        )

    def set_clock(self, number: int, offset_s: int) -> None:
        """Sets the offset of a node's wall clock.
        The change is immediate, because the node memory-maps the offset file."""
        file = self.nodes[number].clock
        with file.open("r+b" if file.exists() else "wb") as written:
            written.write(offset_s.to_bytes(8, sys.byteorder, signed=True))

    async def kill(self, *numbers: int) -> None:
        """Sends SIGKILL to all these nodes at once."""
        for number in numbers:
            process = self.nodes[number].process
            if process is not None and process.poll() is None:
                os.kill(process.pid, signal.SIGKILL)
        for number in numbers:
            node = self.nodes[number]
            await asyncio.to_thread(self._end, node)
            node.paused = False
            await self.network.gone(node.name)

    async def stop(self, number: int) -> int:
        """Sends SIGTERM and returns the exit code."""
        process = self.nodes[number].process
        assert process is not None
        process.terminate()
        return await asyncio.to_thread(process.wait, PATIENCE_S)

    def pause(self, number: int) -> None:
        process = self.nodes[number].process
        assert process is not None
        os.kill(process.pid, signal.SIGSTOP)
        self.nodes[number].paused = True

    def resume(self, number: int) -> None:
        node = self.nodes[number]
        if node.alive and node.process is not None:
            os.kill(node.process.pid, signal.SIGCONT)
        node.paused = False

    async def ready(self, number: int, timeout_s: float = PATIENCE_S) -> None:
        """Waits until the node serves requests.
        Does not wait for a quorum, because other nodes may be down."""
        node = self.nodes[number]
        give_up_at = time.monotonic() + timeout_s
        while not _serves(*await self.get(number, "/readyz")):
            if not node.alive:
                raise RuntimeError(f"{node.name} ended: {node.log()[-2000:]}")
            if time.monotonic() > give_up_at:
                raise RuntimeError(
                    f"{node.name} is not ready after {timeout_s:g} s: {node.log()[-2000:]}"
                )
            await asyncio.sleep(0.1)

    async def get(self, number: int, path: str, **headers: str) -> tuple[int, Any]:
        """Returns the status and the JSON body. The status is 0 if the node does not answer."""
        return await self.ask(number, "GET", path, headers)

    async def answered(self, number: int, path: str, **headers: str) -> tuple[int, Any]:
        """Like ``get``, but repeats the request while the node is too slow to answer it, or says
        that it is unavailable."""
        give_up_at = time.monotonic() + PATIENCE_S
        while (answer := await self.get(number, path, **headers))[0] in (0, 503):
            if time.monotonic() > give_up_at or not self.nodes[number].alive:
                break
            await asyncio.sleep(0.5)
        return answer

    async def post(self, number: int, path: str, body: Any = None) -> tuple[int, Any]:
        return await self.ask(number, "POST", path, {}, body)

    async def ask(
        self, number: int, method: str, path: str, headers: Mapping[str, str], body: Any = None
    ) -> tuple[int, Any]:
        if self.session is None:
            self.session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=15))
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        if self.closed:  # operator requests are served even without a majority
            named["Authorization"] = f"Bearer {self._wallet.operator()}"
        try:
            async with self.session.request(
                method, self.nodes[number].url + path, headers=named, json=body
            ) as answer:
                return answer.status, await answer.json(content_type=None)
        except aiohttp.ClientError, TimeoutError, OSError:
            return 0, None

    async def incarnation(self, number: int) -> int:
        """Returns the incarnation that the node reports, or 0 if it does not answer."""
        _, health = await self.get(number, "/health")
        return int(health["incarnation"]) if health else 0

    async def count_delegated(self) -> None:
        """Polls the nodes' metrics to update ``delegated``.
        A node may be killed between polls, so this is a lower bound."""

        async def count(node: Node, session: aiohttp.ClientSession) -> None:
            process = node.process
            url = f"http://127.0.0.1:{node.place.metrics_port}/metrics"
            with suppress(aiohttp.ClientError, TimeoutError, OSError):
                async with session.get(url, raise_for_status=True) as answer:
                    found = DELEGATED.findall(await answer.text())
                if process is not None and process is node.process and node.alive:
                    self.delegated[node.number, process.pid] = round(sum(map(float, found)))

        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=1)) as session:
            await asyncio.gather(
                *(
                    count(self.nodes[number], session)
                    for number in self.members
                    if self.nodes[number].alive
                )
            )

    async def without_broker(self) -> list[int]:
        """Waits until every node uses the broker, which a successful push does not prove.
        Returns the nodes that time out."""
        give_up_at = time.monotonic() + PATIENCE_S
        while True:
            seen = {
                number: ((await self.get(number, "/health"))[1] or {}).get("broker") or {}
                for number in self.members
            }
            left = [
                number
                for number, broker in seen.items()
                if broker.get("state") != "up" or broker.get("fallback")
            ]
            if not left or time.monotonic() > give_up_at:
                return left
            await asyncio.sleep(0.3)

    async def lacking_history(self, numbers: Collection[int], patience_s: float) -> list[int]:
        """Waits until these nodes report a complete history. Returns the nodes that time out."""
        give_up_at = time.monotonic() + patience_s
        while True:
            left = [
                number
                for number in numbers
                if not ((await self.get(number, "/health"))[1] or {}).get("history_whole")
            ]
            if not left or time.monotonic() > give_up_at:
                return left
            await asyncio.sleep(0.3)

    async def versions(self, number: int) -> dict[str, int]:
        """Maps repositories to their versions on this node.
        With placement, covers only recent repositories it votes on."""
        _, page = await self.get(number, "/repos?limit=1000")
        found = {each["repo_id"]: each["version"] for each in (page or {}).get("repositories", ())}
        if not self.listed:
            return found
        fixed = (name for name in found if not is_renamed(name))
        recent = sorted(fixed, key=lambda name: int(re.sub(r"\D", "", name) or 0))[-RECENT:]
        places = [(await self.get(number, f"/repos/{name}/voters"))[1] or {} for name in recent]
        return {
            each["id"]: each["version"]
            for each in places
            if f"node-{number}" in each.get("voters", ())
        }

    # ------------------------------------------------------------ disks

    def _mount(self, node: Node) -> None:
        image = node.place.folder / "disk"
        with image.open("wb") as file:
            file.truncate(DISK_BYTES)
        options = ["-q", "-m", "0", "-E", "lazy_itable_init=1,nodiscard"]
        subprocess.run(["mkfs.ext4", *options, str(image)], check=True, capture_output=True)
        subprocess.run(
            ["mount", "-o", "loop", str(image), str(node.place.data)],
            check=True,
            capture_output=True,
        )
        node.mounted = True

    def fill(self, number: int, leave_bytes: int) -> None:
        """Fills a node's disk except for ``leave_bytes``.
        The blocks are only reserved, not written."""
        node = self.nodes[number]
        with node.filler.open("ab") as file:
            wanted = node.free_bytes() - leave_bytes
            while wanted > 4096:
                try:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, wanted)
                except OSError:
                    wanted //= 2  # the extent map needs blocks too
                else:
                    wanted = min(wanted, node.free_bytes() - leave_bytes)

    def wipe(self, number: int) -> None:
        """Empties a stopped node's data directory.
        Retries, because an orphaned git process may briefly keep writing there."""
        for _ in range(WIPES_MAX):
            self.vanish(number, "", copied=False)
            if not any(self.nodes[number].place.data.iterdir()):
                return
            time.sleep(0.1)
        raise RuntimeError(f"node-{number} is not wiped")

    def keep_copy(self, number: int) -> None:
        """Saves a copy of a stopped node's data directory."""
        kept = self.folder / f"kept-{number}"
        shutil.rmtree(kept, ignore_errors=True)
        shutil.copytree(
            self.nodes[number].place.data,
            kept,
            symlinks=True,
            ignore=shutil.ignore_patterns(".bench-*"),
        )

    def restore_copy(self, number: int) -> None:
        self.wipe(number)
        kept = self.folder / f"kept-{number}"
        shutil.copytree(kept, self.nodes[number].place.data, symlinks=True, dirs_exist_ok=True)
        shutil.rmtree(kept)

    def copy_running(self, number: int) -> None:
        """Like ``keep_copy``, but copies a running node, as a careless operator would.
        Short-lived files may be missing."""
        kept = self.folder / f"kept-{number}"
        shutil.rmtree(kept, ignore_errors=True)
        subprocess.run(
            ["cp", "-a", f"{self.nodes[number].place.data}/.", str(kept)],
            check=False,
            capture_output=True,
        )

    def vanish(self, number: int, part: str, *, copied: bool) -> None:
        """Deletes ``part`` (or all) of a running node's data directory.
        If ``copied`` is true, the saved copy replaces it."""
        data = self.nodes[number].place.data
        kept = self.folder / f"kept-{number}"
        for path in [data / part] if part else list(data.iterdir()):
            if path.is_dir():
                # The node may still be writing to this folder.
                shutil.rmtree(path, ignore_errors=True)
            else:
                path.unlink(missing_ok=True)
        if copied:
            subprocess.run(
                ["cp", "-a", f"{kept / part}/.", str(data / part)], check=False, capture_output=True
            )
            shutil.rmtree(kept)

    def empty(self, number: int) -> None:
        self.nodes[number].filler.unlink(missing_ok=True)

    # ------------------------------------------------------------ the broker

    @property
    def passwords(self) -> dict[str, str]:
        """The broker's passwords, generated on first use."""
        file = self.folder / "passwords.json"
        if not file.exists():
            names = (*(f"node-{number}" for number in range(1, NUMBERS_MAX + 1)), OPERATOR, ADMIN)
            file.write_text(json.dumps({name: os.urandom(12).hex() for name in names}))
        found: dict[str, str] = json.loads(file.read_text())
        return found

    def _definitions(self) -> dict[str, Any]:
        """Returns the product's broker definitions, plus an administrator for the faults."""
        data = definitions(
            [NodeId(f"node-{number}") for number in self.members], self.passwords, 1000
        )
        # Define all future nodes now, since the broker may be down when one is added.
        if self.placed:
            names = [NodeId(f"node-{number}") for number in range(1, NUMBERS_MAX + 1)]
            full = definitions(names, self.passwords, 1000)
            data |= {
                part: full[part]
                for part in ("users", "permissions", "topic_permissions", "parameters")
            }
        (admin,) = definitions([NodeId(ADMIN)], {ADMIN: self.passwords[ADMIN]}, 0)["users"]
        data["users"].append({**admin, "tags": ["administrator"], "limits": {}})
        data["permissions"].append(
            {"user": ADMIN, "vhost": VHOST, "configure": ".*", "write": ".*", "read": ".*"}
        )
        return data

    async def broker_start(self) -> None:
        at = await asyncio.to_thread(self.rabbit.start, self._definitions())
        self._amqp_port = at.amqp_port
        self._admin = Management(
            f"http://127.0.0.1:{at.management_port}", ADMIN, self.passwords[ADMIN]
        )
        if self.network.links:
            await self.network.back(BROKER)

    async def broker_kill(self) -> None:
        await asyncio.to_thread(self.rabbit.kill)
        await self.network.gone(BROKER)

    async def broker_stop(self) -> None:
        await asyncio.to_thread(self.rabbit.stop)
        await self.network.gone(BROKER)

    def broker_signal(self, number: signal.Signals) -> None:
        at = self.rabbit.endpoints()
        if at is not None:
            os.kill(at.pid, number)

    async def ctl(self, *arguments: str) -> str:
        """Runs ``rabbitmqctl`` on this broker, again if it times out."""
        give_up_at = time.monotonic() + PATIENCE_S
        while time.monotonic() < give_up_at:
            with suppress(subprocess.TimeoutExpired):
                return await asyncio.to_thread(rabbitmqctl, self.rabbit.folder, *arguments)
        raise RuntimeError(f"rabbitmqctl {arguments[0]} has not finished within {PATIENCE_S:g} s")

    async def api(self, path: str, method: str = "GET", body: Any = None) -> Any:
        """Calls the broker's management API as the administrator."""
        return await asyncio.to_thread(self._admin.api, path, method, body)

    def queues(self, number: int) -> tuple[str, str]:
        """API paths of a node's two queues."""
        inbox, replies = (f"gitquorum.node-{number}.{what}" for what in ("inbox", "replies"))
        return f"queues/{VHOST}/{word(inbox)}", f"queues/{VHOST}/{word(replies)}"


def _serves(status: int, body: Any) -> bool:
    return status == 200 or (status == 503 and body["type"].endswith("access-unknown"))


def is_renamed(name: str) -> bool:
    return name.partition("/")[0] in RENAMED_OWNERS


def number_of(name: str) -> int:
    return int(name.removeprefix("node-"))


def port_of(url: str) -> int:
    return urlsplit(url).port or 80

"""Crosses each kind of transfer, direct and forwarded, with clients that crawl, reset or meet a
stopping node. The period of the minimum speed is shortened, and the seed chooses where in a
transfer its client changes."""

import asyncio
import gc
import os
import random
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from hashlib import sha1, sha256
from itertools import product
from weakref import WeakSet

import aiohttp
import asyncssh
import pytest
from structlog.testing import capture_logs
from yarl import URL

from api.forwarding import upstream
from api.git.pkt import FLUSH_PKT, pkt
from api.server import server
from api.server.connection import Connection
from api.server.limits import Limits
from api.ssh import channel
from api.ssh.channel import Channel
from node.common.net.bulk.layer import BulkLayer
from node.common.net.bulk.pump_thread import PumpThread
from node.common.net.bulk.tls import TlsState
from node.common.net.pace import BYTES_MIN, Pace
from tests.support.cluster.harness import free_port_range
from tests.support.crawling_link import Link
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.ssh_port import ssh_port
from tests.support.in_process.stalls import ignore_stalls
from tests.support.waiting import until

SEED = int(os.environ.get("GITQUORUM_TEST_SEED", "1"))
CONTENT = random.Random(SEED).randbytes(3 * 1024**2)
SMALL = CONTENT[:500_000]
WEB = "ada/web"
PERIOD_S = 1.5
MINIMUM = BYTES_MIN / PERIOD_S
LIMITS = Limits(write_stall_s=PERIOD_S, drain_s=60)
CUT = (aiohttp.ClientError, asyncssh.Error, OSError)


@dataclass
class Client:
    """Each transfer returns whether it was complete and exact."""

    site: object
    link: Link

    async def clone(self):
        kind = {"Content-Type": "application/x-git-upload-pack-request"}
        return is_pack(await self._ask("POST", f"{WEB}.git/git-upload-pack", self._want, kind))

    async def ssh_clone(self):
        options = {"known_hosts": None, "config": None, "agent_path": None, "gss_host": None}
        keys = [str(self.site.folder / "id")]
        async with asyncssh.connect(
            "127.0.0.1", self.link.port, username="git", client_keys=keys, **options
        ) as connection:
            command = f"git-upload-pack '/{WEB}.git'"
            return is_pack((await connection.run(command, input=self._want, encoding=None)).stdout)

    async def raw_file(self):
        return await self._ask("GET", f"{WEB}/raw/main/large") == CONTENT

    async def large_file(self, content=CONTENT):
        return await self._ask("GET", lfs_path(content)) == content

    async def backup(self):
        path = f"snapshots/{WEB}/files/{sha256(CONTENT).hexdigest()}"
        return await self._ask("GET", path) == CONTENT

    async def upload(self, content=None):
        content = content or b"%d" % self.link.port + CONTENT
        await self._ask("PUT", lfs_path(content), pieces_of(content), length=len(content))
        return True

    @property
    def _want(self):
        return pkt(f"want {self.site.tip} ofs-delta\n".encode()) + FLUSH_PKT + pkt(b"done\n")

    async def _ask(self, method, path, body=None, headers=None, length=None):
        url = f"{'https' if self.site.tls else 'http'}://localhost:{self.link.port}/{path}"
        headers = {**(headers or {}), "Authorization": f"Bearer {self.site.ada.token}"}
        headers |= {"Content-Length": str(length)} if length else {}
        async with (
            aiohttp.ClientSession(headers=headers) as session,
            session.request(method, url, data=body, ssl=self.site.tls or True) as response,
        ):
            answer = await response.read()
        assert response.status == 200, answer
        return answer


DOWNLOADS = (Client.clone, Client.ssh_clone, Client.raw_file, Client.large_file, Client.backup)


async def pieces_of(content):
    for at in range(0, len(content), 65_536):
        yield content[at : at + 65_536]


def lfs_path(content):
    return f"{WEB}.git/info/lfs/objects/{sha256(content).hexdigest()}"


def is_pack(answer):
    pack = answer[answer.find(b"PACK") :]
    return len(pack) > len(CONTENT) and sha1(pack[:-20]).digest() == pack[-20:]


async def steady(link):
    pass


async def above_minimum(link):
    await link.crawl(1.2 * MINIMUM, 5 * PERIOD_S)


async def below_minimum(link):
    await link.crawl(0.5 * MINIMUM, 5 * PERIOD_S)


async def transfer(site, kind, node, link, *arguments):
    port = URL(site.url(node)).port
    async with link.to(site.ssh_ports[node] if kind is Client.ssh_clone else port):
        try:
            is_exact = await kind(Client(site, link), *arguments)
        except CUT:
            is_exact = False
    assert link.struck.is_set(), kind
    return is_exact


def connection_objects():
    gc.collect()
    kinds = (Connection, BulkLayer, TlsState, PumpThread, Channel)
    return WeakSet(each for each in gc.get_objects() if issubclass(type(each), kinds))


@pytest.fixture
async def site(request, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(server, "TICK_S", PERIOD_S / 15)
    # body_timeout_s would also shorten the time for a request.
    monkeypatch.setattr(channel, "Pace", lambda period_s: Pace(period_s * PERIOD_S / 30))
    monkeypatch.setattr(channel, "PACE_CHECKS", 300)
    ignore_stalls()
    before = connection_objects()
    async with forwarding_site(
        tmp_path,
        limits=LIMITS,
        tls=request.param == "https",
        ssh_port=1,
        ssh_host_keys=tmp_path / "ssh.key",
    ) as made:
        made.ada = await made.account("ada", admin=True)
        made.tip = await made.create(WEB, {"large": CONTENT})
        made.outsider, (made.voter, *_) = await made.places(WEB)
        made.ssh_ports = {}
        for content in (CONTENT, SMALL):
            assert await transfer(made, Client.upload, made.voter, Link(0, steady), content)
        async with AsyncExitStack() as stack:
            for node in (made.voter, made.outsider):
                port = made.ssh_ports[node] = free_port_range(1)
                context = made.ssh_contexts[node]
                config = context.config.model_copy(update={"ssh_port": port})
                made.ssh_contexts[node] = replace(context, config=config)
                await stack.enter_async_context(ssh_port(made, node))
            yield made

            assert not [line.exc_info[1] for line in caplog.get_records("call") if line.exc_info]
            # The nodes still run, so only what has ended may be gone.
            for context in made.ssh_contexts.values():
                await context.upstream.close()
            await until(lambda: not set(connection_objects()) - set(before), 20, 0.5)


over_both = pytest.mark.parametrize(
    "site", ["https", pytest.param("http", marks=pytest.mark.long)], indirect=True
)


async def cross(site, kinds, events):
    """Runs all combinations at once. Returns whether each transfer was exact."""
    chance = random.Random(SEED)
    cases = list(product(kinds, (site.voter, site.outsider), events))
    links = [Link(chance.randrange(20_000, 900_000), event) for *_, event in cases]
    results = await asyncio.gather(
        *(transfer(site, *case[:2], link) for case, link in zip(cases, links, strict=True))
    )
    return {
        (kind.__name__, "direct" if node == site.voter else "forwarded", event.__name__): result
        for (kind, node, event), result in zip(cases, results, strict=True)
    }


@over_both
async def test_only_the_clients_below_the_minimum_speed_are_cut_off(site):
    with capture_logs() as logged:
        results = await cross(site, DOWNLOADS, [above_minimum, below_minimum])
        assert results == {case: case[2] == "above_minimum" for case in results}
    requests = [line for line in logged if line["event"] == "request" and line["told"] != "ok"]
    assert {line["told"] for line in requests} == {"left"}
    blames = [line for line in requests if "read less than 16 KiB" in line.get("reason", "")]
    assert len(blames) == 2 * len(DOWNLOADS)


@over_both
async def test_transfers_survive_their_neighbors_resets_and_the_stop_of_their_nodes(site):
    kinds = (*DOWNLOADS, Client.upload)
    assert not any((await cross(site, kinds, [Link.reset])).values())

    under_way = set()

    async def stop(link):
        under_way.add(link)
        while len(under_way) < 2 * len(kinds):
            await link.crawl(4 * MINIMUM, 0.1)
        site.stops[site.voter].set()
        site.stops[site.outsider].set()

    results = await cross(site, kinds, [stop])
    assert results == dict.fromkeys(results, True)


@pytest.mark.long
@pytest.mark.parametrize("site", ["https"], indirect=True)
async def test_a_slow_client_gets_the_whole_answer_of_a_voter_that_has_stopped(site, monkeypatch):
    monkeypatch.setattr(upstream, "SILENT_S", 0.1)
    routing = site.cluster[site.outsider].service.routing

    async def outlast_voter(link):
        # The voter may take longer to stop than a client may pause.
        crawling = asyncio.create_task(link.crawl(2 * MINIMUM, 60))
        await until(lambda: site.ssh_contexts[site.voter].request_log.counts.total() > served)
        site.stops[site.voter].set()
        await site.servers[site.voter]
        site.cluster.network.down.add(site.voter)
        await routing.silence(site.voter, 1)
        crawling.cancel()

    served = site.ssh_contexts[site.voter].request_log.counts.total()
    link = Link(10_000, outlast_voter)
    assert await transfer(site, Client.large_file, site.outsider, link, SMALL)

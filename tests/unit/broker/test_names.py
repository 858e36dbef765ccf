"""Connections by name while DNS is slow, dead or changing."""

import asyncio
import socket
import threading
from concurrent.futures import Future
from contextlib import AsyncExitStack, aclosing
from unittest.mock import Mock

import pytest
from aiohttp import web

from broker.connection import _address_records
from broker.http_peer import HttpPeer
from node.cli.client import rest
from node.cli.client.connection import names
from node.cli.client.errors import CommandError
from node.common.net import address_cache, lookups, resolver
from node.common.net.address_cache import AddressCache
from node.common.net.lookups import Lookups
from node.common.net.tls import peer_context
from node.common.ports.errors import PeerUnreachable
from node.service.access.issuer_http import client_session
from node.storage.address_file import FILE, stored_in
from tests.support.fakes.dns import Dns
from tests.support.in_process.stalls import ignore_stalls
from tests.support.waiting import until

HOST = "git.test"
OLD, NEW, NOBODY = "127.0.0.2", "127.0.0.3", "127.0.0.4"


@pytest.fixture
def dns(monkeypatch):
    monkeypatch.setattr(address_cache, "PAUSE_S", 0.0)
    monkeypatch.setattr(resolver, "ADDRESSES", AddressCache(Lookups()))
    monkeypatch.setattr(names, "_cache", AddressCache(Lookups()))
    made = Dns(monkeypatch)
    made.addresses[HOST] = OLD
    yield made
    made.answering.set()
    for thread in threading.enumerate():
        if thread.name == "lookup":
            thread.join()


@pytest.fixture
async def port():
    """Two servers listen on this port, and answer with their own addresses."""
    ignore_stalls()

    async def serve(request):
        return web.Response(text=request.transport.get_extra_info("sockname")[0])

    runner = web.ServerRunner(web.Server(serve))
    await runner.setup()
    await web.TCPSite(runner, OLD, 0).start()
    number = runner.addresses[0][1]
    await web.TCPSite(runner, NEW, number).start()
    yield number
    await runner.cleanup()


def peer_at(port):
    return aclosing(HttpPeer("node-2", f"http://{HOST}:{port}", peer_context))


async def ping(peer):
    async with asyncio.timeout(10):
        return (await peer.post("ping", b"{}", 100)).decode()


async def ping_anew(port):
    async with peer_at(port) as peer:
        return await ping(peer)


async def settled():
    await until(lambda: all(thread.name != "lookup" for thread in threading.enumerate()))


async def test_a_new_connection_to_a_known_peer_does_not_wait_for_dns(dns, port):
    await ping_anew(port)
    dns.answering.clear()
    assert [await ping_anew(port) for _ in range(3)] == [OLD] * 3


async def test_brokers_and_issuers_do_not_wait_for_dns_either(dns, port):
    await _address_records(HOST, port)
    dns.answering.clear()
    ((*_, address),) = await _address_records(HOST, port)
    assert address == (OLD, port)
    async with client_session() as session, session.get(f"http://{HOST}:{port}") as response:
        assert await response.text() == OLD


async def test_a_failed_lookup_keeps_the_old_address(dns, port):
    await ping_anew(port)
    await settled()
    dns.addresses.clear()
    await ping_anew(port)
    await settled()
    assert await ping_anew(port) == OLD


async def test_an_unknown_name_is_unreachable(dns, port):
    dns.addresses.clear()
    with pytest.raises(PeerUnreachable, match="Name or service not known"):
        await ping_anew(port)


@pytest.mark.parametrize("hangs", [False, True])
async def test_the_first_request_finds_a_new_address_if_the_old_one_is_dead(
    dns, port, monkeypatch, hangs
):
    monkeypatch.setattr(resolver, "PATIENCE_S", 0.25 if hangs else 5.0)
    dns.addresses[HOST] = NOBODY
    await resolver.addresses_of(HOST)
    await settled()
    dns.addresses[HOST] = NEW
    async with AsyncExitStack() as stack:
        if hangs:  # a listener whose queue is full ignores further connections
            stack.enter_context(socket.create_server((NOBODY, port), backlog=0))
            stack.enter_context(socket.create_connection((NOBODY, port)))
        assert await ping_anew(port) == NEW


async def test_a_peer_is_followed_to_its_new_address_although_the_old_one_answers(
    dns, port, monkeypatch
):
    monkeypatch.setattr(resolver, "ADDRESSES", AddressCache(Lookups(), refresh_s=0.0))
    async with peer_at(port) as peer:
        await ping(peer)
        await settled()
        dns.addresses[HOST] = NEW
        await ping(peer)
        await settled()
        assert await ping(peer) == NEW


async def test_slow_lookups_share_a_few_daemon_threads_and_none_runs_twice(dns, monkeypatch):
    monkeypatch.setattr(lookups, "THREADS_MAX", 2)
    dns.answering.clear()
    for host in ["a.test", "b.test", "c.test", "d.test"] * 2:
        resolver.ADDRESSES.refresh(host)
    await until(lambda: len(dns.asked) == 2)
    dns.answering.set()
    await settled()
    threads = {thread for _, thread in dns.asked}
    assert len(dns.asked) == 4
    assert len(threads) == 2
    assert all(thread.daemon for thread in threads)


async def test_a_restarted_node_reaches_its_peers_while_dns_is_dead(
    dns, port, tmp_path, monkeypatch
):
    async with stored_in(tmp_path, resolver.ADDRESSES):
        await ping_anew(port)
        await until((tmp_path / FILE).exists)
    await settled()
    monkeypatch.setattr(resolver, "ADDRESSES", AddressCache(Lookups()))
    dns.answering.clear()
    async with stored_in(tmp_path, resolver.ADDRESSES):
        assert await ping_anew(port) == OLD


@pytest.mark.parametrize(
    "content",
    [b'{"git.test": ["127.0.0.3"]}', b"", b"\0" * 99, b'{"git.test": ["12', b'{"git.test": ["x"]}'],
)
async def test_working_dns_overrules_a_stale_or_damaged_file(
    dns, port, tmp_path, monkeypatch, content
):
    monkeypatch.setattr(resolver, "PATIENCE_S", 5.0)
    (tmp_path / FILE).write_bytes(content)
    async with stored_in(tmp_path, resolver.ADDRESSES):
        assert await ping_anew(port) == OLD


def test_a_lookup_is_not_done_until_the_cache_has_its_addresses():
    answer = Future()
    cache = AddressCache(Mock(start=lambda host: answer))
    cache.restore({HOST: (OLD,)})
    seen = []
    # This callback stands for a thread that runs before the cache has heard of the answer.
    answer.add_done_callback(lambda _: seen.append((lookup.done(), cache.known(HOST))))
    lookup = cache.refresh(HOST)
    answer.set_result((NEW,))
    assert seen == [(False, (OLD,))]
    assert lookup.result(0) == cache.known(HOST) == (NEW,)


async def test_a_missing_data_directory_is_not_created(dns, port, tmp_path):
    async with stored_in(tmp_path / "lost", resolver.ADDRESSES):
        await ping_anew(port)
    assert not (tmp_path / "lost").exists()


def test_a_commands_timeout_applies_to_the_lookup(dns):
    dns.answering.clear()
    with pytest.raises(rest.NodeSilent, match=r"DNS did not resolve git\.test within 0\.05 s"):
        rest.get(f"http://{HOST}:1", "/livez", timeout_s=0.05)


async def test_a_command_finds_a_node_although_dns_is_slower_than_a_probe(dns, port, monkeypatch):
    monkeypatch.setattr(rest, "PROBE_S", 0.4)
    dns.answering.clear()
    asyncio.get_running_loop().call_later(1.0, dns.answering.set)
    url = f"http://{HOST}:{port}"
    assert await asyncio.to_thread(rest.first_alive, [url]) == url


def test_a_command_names_dns_if_no_lookup_ends(dns, monkeypatch):
    monkeypatch.setattr(rest, "TIMEOUT_S", 0.2)
    monkeypatch.setattr(rest, "PROBE_S", 0.05)
    dns.answering.clear()
    with pytest.raises(CommandError, match="DNS did not resolve"):
        rest.first_alive([f"http://{HOST}:1"])


def test_a_command_looks_a_name_up_once(dns):
    with socket.create_server((OLD, 0)) as server:
        for _ in range(3):
            with pytest.raises(rest.NodeSilent, match="timed out"):
                rest.get(f"http://{HOST}:{server.getsockname()[1]}", "/livez", timeout_s=0.2)
    assert len(dns.asked) == 1

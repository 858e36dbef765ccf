"""Peers learn a new pod's address from its heartbeats, before their DNS caches expire."""

from dataclasses import replace

import pytest
from msgspec import structs

from node.cluster.peers.pod_addresses import UNANSWERED_S, own_addresses
from tests.support.in_process.pods import Pods, host
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated

HOSTS = (
    "127.0.0.1 localhost\n\n# 10.0.0.1 git-0.git-nodes.dev.svc.x\n"
    "10.0.0.7\tgit-0.git-nodes.dev.svc.cluster.local\tgit-0\n"
)


@pytest.mark.parametrize(
    ("url", "hosts", "addresses"),
    [
        ("https://git-0.git-nodes.dev.svc:3001", HOSTS, ("10.0.0.7",)),
        ("https://git-0.git-nodes.dev.svc:3001", HOSTS.replace(".dev.", ".staging."), ()),
        ("https://git-1.git-nodes.dev.svc:3001", HOSTS, ()),
        ("https://git1", "10.0.0.9 git1.example.org git1\n", ()),
    ],
    ids=["the pod", "a copy in another namespace", "another pod", "a machine"],
)
def test_only_the_pod_that_the_url_names_gives_its_address(url, hosts, addresses):
    assert own_addresses(url, hosts) == addresses


@simulated
async def test_peers_use_the_hint_at_once_and_return_to_dns_later(monkeypatch):
    monkeypatch.setattr("node.cluster.peers.pod_addresses.GIVEN_S", 10)
    async with Pods() as cluster:
        await cluster.replace(C, "10.0.0.3")
        await cluster.settle(4)
        assert cluster.is_ready(C)
        assert cluster.hints(A) == cluster.hints(B) == {host(C): ("10.0.0.3",)}
        cluster.stale.clear()
        await cluster.settle(15)
        assert cluster.hints(A) == cluster.hints(B) == {}


@simulated
async def test_two_new_pods_find_each_other_through_a_third():
    async with Pods() as cluster:
        await cluster.replace(C, "10.0.0.3")
        await cluster.settle(4)
        await cluster.replace(B, "10.0.0.2")
        await cluster.settle(6)
        assert cluster.stale >= {(B, C), (C, B)}
        assert not any(cluster[node].runtime.cluster.peers.suspected for node in cluster.nodes)


@simulated
async def test_a_hint_that_leads_nowhere_is_dropped():
    async with Pods() as cluster:
        await cluster.replace(C, "10.0.0.3")
        await cluster.settle(4)
        await cluster[C].crash()
        assert cluster.hints(A)
        await cluster.settle(2 * UNANSWERED_S)
        assert not cluster.hints(A)


@simulated
async def test_a_copy_cannot_redirect_the_peers_of_a_running_pod():
    async with Pods() as cluster:
        ping = cluster[C].runtime.cluster.peers.heartbeats.ping(A)
        epoch = replace(ping.epoch, boot=ping.epoch.boot + 1, boot_id="copy")
        pong = await cluster[A].runtime.serving.on_question(
            C, structs.replace(ping, epoch=epoch, pod=("10.0.0.9",))
        )
        assert pong.copy
        assert not cluster.hints(A)


@pytest.mark.parametrize(
    ("kind", "address"), [(Pods, "example.org"), (InProcessCluster, "10.0.0.9")]
)
@simulated
async def test_a_hint_is_ignored_unless_it_is_the_ip_address_of_a_pod(kind, address):
    async with kind() as cluster:
        ping = cluster[C].runtime.cluster.peers.heartbeats.ping(A)
        assert not (
            await cluster[A].runtime.serving.on_question(C, structs.replace(ping, pod=(address,)))
        ).copy
        assert not cluster[A].runtime.nodes.hints

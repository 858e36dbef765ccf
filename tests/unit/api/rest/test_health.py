"""Tests the health, liveness and readiness endpoints, and the sampler that collects their data."""

import asyncio
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from api.app import create_app
from node.cluster.peers.heartbeats import PeerState
from node.service.health.machine import Sampler, read_sample
from tests.support.asgi import ask
from tests.support.fakes.service import SECOND, FakeService, make_config


@pytest.fixture
def service() -> FakeService:
    return FakeService()


@pytest.fixture
def app(service: FakeService, tmp_path: Path) -> Any:
    return create_app(service, make_config(tmp_path))


async def test_health_reports_the_node_its_peers_and_its_broker(app: Any) -> None:
    health = (await ask(app, "GET", "/health")).json
    assert health["node_id"] == "node-1"
    assert health["status"] == "ok"
    assert health["peer_count"] == 2
    assert [(peer["node_id"], peer["state"]) for peer in health["peers"]] == [
        ("node-2", "alive"),
        ("node-3", "alive"),
    ]
    assert health["broker"] == {
        "name": "direct",
        "state": "up",
        "detail": "no broker",
        "fallback": [],
    }
    assert 0 <= health["cpu_percent"] <= 100
    assert datetime.fromisoformat(health["timestamp"]).utcoffset() == timedelta(0)


async def test_health_returns_200_and_degraded_if_a_peer_is_suspected(
    app: Any, service: FakeService
) -> None:
    peer = PeerState(SECOND, "http://127.0.0.1:3002", "suspected", "no answer for 3 s")
    service.node = replace(service.status.state(), peers=(peer,))
    answer = await ask(app, "GET", "/health")
    assert answer.status == 200
    assert answer.json["status"] == "degraded"


@pytest.mark.parametrize(
    ("ready", "write_ready", "read", "write"),
    [(True, True, 200, 200), (True, False, 200, 503), (False, False, 503, 503)],
)
async def test_readiness_depends_on_the_role_parameter(
    app: Any, service: FakeService, ready: bool, write_ready: bool, read: int, write: int
) -> None:
    service.node = replace(service.status.state(), ready=ready, write_ready=write_ready)
    assert (await ask(app, "GET", "/readyz")).status == read
    assert (await ask(app, "GET", "/readyz?role=read")).status == read
    answer = await ask(app, "GET", "/readyz?role=write")
    assert answer.status == write
    assert ("retry-after" in answer.headers) == (write == 503)


async def test_the_liveness_probe_succeeds_even_if_the_service_fails(
    app: Any, service: FakeService
) -> None:
    service.error = RuntimeError("down")
    assert (await ask(app, "GET", "/livez")).json == {"status": "alive"}


async def test_the_sampler_refreshes_its_sample_and_stops_cleanly(tmp_path: Path) -> None:
    sampler = Sampler(make_config(tmp_path), interval_s=0.01)
    await sampler.start()
    first = sampler.last
    assert 0 < first.memory_percent <= 100
    async with asyncio.timeout(5):
        while sampler.last.at == first.at:  # noqa: ASYNC110 - the sampler tells nobody when it is done
            await asyncio.sleep(0.005)
    await sampler.stop()
    assert all(task.get_name() != "health-sampler" for task in asyncio.all_tasks())


async def test_the_sampler_notices_when_the_pre_receive_program_changes(tmp_path: Path) -> None:
    program = tmp_path / "judge"
    config = make_config(tmp_path, pre_receive=program)
    assert read_sample(config).pre_receive == f"{program}: No such file or directory"
    program.write_text("exit 0")
    first = read_sample(config).pre_receive
    assert len(first) == 64
    assert read_sample(config).pre_receive == first
    program.write_text("exit 11")
    assert read_sample(config).pre_receive != first


async def test_a_node_is_not_ready_until_it_has_restored_every_repository(app, service):
    service.node = replace(service.status.state(), unrestored=1)
    assert (await ask(app, "GET", "/readyz")).status == 503


@pytest.mark.parametrize("state", [{"uncounted_by": (SECOND,)}, {"being_removed": True}])
async def test_a_node_is_not_ready_before_its_peers_count_it_or_while_it_is_removed(
    app, service, state
):
    service.node = replace(service.status.state(), **state)
    assert (await ask(app, "GET", "/readyz")).status == 503

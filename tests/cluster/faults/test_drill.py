"""Tests ``gitquorum drill`` on a real cluster.
A drill must report its results, undo its faults, and preserve existing data."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing

import psutil
import pytest

from node.cli.client.errors import Exit
from tests.support.cluster.harness import (
    NODES,
    PATIENCE_S,
    UP_TIMEOUT_S,
    Cluster,
    Work,
    free_port_range,
)
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with closing(Cluster(tmp_path_factory.mktemp("staging"), "direct")) as cluster:
        cluster.base_port = free_port_range(len(NODES))
        ports = ("--base-port", str(cluster.base_port))
        cluster.cli(
            "up",
            *ports,
            "--broker",
            "direct",
            timeout_s=UP_TIMEOUT_S,
            env={"GITQUORUM_DRILLS": "true"},
        )
        yield cluster


@pytest.fixture
def staging(started: Cluster) -> Cluster:
    """A cluster whose nodes allow drills."""
    started.wait_ready()  # a drill refuses an unhealthy cluster
    return started


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.xdist_group("drill")
def test_drill_verifies_acknowledged_pushes_and_leaves_the_cluster_unchanged(
    staging: Cluster, work: Work
) -> None:
    name = staging.create()
    work.commit()
    work.git("push", staging.url(1, name), "HEAD:main")
    staging.agree(name)
    before = staging.replicas(1, name)
    staging.wait_ready()
    ran = staging.cli(
        "drill",
        "--yes",
        "--json",
        "--rounds",
        "1",
        "--hold",
        "2",
        "--recovery",
        "60",
        ok=False,
        timeout_s=300,
    )
    seen = ran.json()
    assert [(each["fault"], each["node"]) for each in seen["rounds"]] == [
        ("kill", "node-1"),
        ("pause", "node-2"),
        ("partition", "node-3"),
    ]
    assert seen["proof"]["problems"] == []
    assert len(set(seen["proof"]["replicas"].values())) == 1
    assert seen["proof"]["acknowledged"] > 10
    assert seen["removed"]
    for each in seen["rounds"]:
        assert each["acknowledged"] > 0, each
        assert each["current_ms"] is not None
        assert all(doubt["outcome"] for doubt in each["in_doubt"]), each
    killed = seen["rounds"][0]["through_the_node"]
    assert killed.get("unreachable", 0) > 0, "the kill was noticed"
    for node in NODES:
        environ = psutil.Process(staging.pid(node)).environ()
        assert environ["GITQUORUM_DRILLS"] == "true", "a killed node is started as it was"
    # Which rounds pass depends on the machine's speed, but the verdict must always agree with the
    # rounds' results.
    assert (ran.code == Exit.OK) == seen["ok"] == all(each["ok"] for each in seen["rounds"])
    staging.wait_ready()
    assert [each["repo_id"] for each in staging.cli("repo", "list", "--json").json()] == [name]
    staging.agree(name)
    after = staging.replicas(1, name)
    assert {node: each["digest"] for node, each in after.items()} == {
        node: each["digest"] for node, each in before.items()
    }


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.xdist_group("drill")
def test_an_interrupted_drill_undoes_its_fault(staging: Cluster) -> None:
    command = [
        sys.executable,
        "-P",
        "-m",
        "node",
        "-C",
        str(staging.home),
        "drill",
        "--yes",
        "--only",
        "pause",
        "--hold",
        "50",
    ]
    victim = psutil.Process(staging.pid(1))
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as drill:
        wait(lambda: victim.status() == psutil.STATUS_STOPPED, PATIENCE_S, "node-1 is paused")
        other = staging.cli("drill", "--yes", "--only", "pause", ok=False)
        assert other.code == Exit.UNAVAILABLE, other.said
        drill.send_signal(signal.SIGTERM)
        out, err = drill.communicate(timeout=PATIENCE_S)
    assert drill.returncode == Exit.FAILED, err
    assert "interrupted" in err
    assert "Traceback" not in err
    assert not out
    assert victim.status() != psutil.STATUS_STOPPED
    staging.wait_ready()
    assert "gitquorum-drill" not in staging.cli("repo", "list", "--json").out


def test_a_drill_is_refused_if_drills_are_disabled_or_the_cluster_is_unhealthy(
    direct: Cluster,
) -> None:
    refused = direct.cli("drill", "--yes", "--only", "partition", ok=False)
    assert refused.code == Exit.USAGE, refused.said
    assert "drills = true" in refused.err
    urls = [word for node in NODES for word in ("--url", direct.url(node))]
    by_url = direct.cli("drill", "--yes", *urls, ok=False)
    assert by_url.code == Exit.USAGE, by_url.said
    assert "given by URL" in by_url.err
    assert "drills = true" in by_url.err
    direct.kill(3)
    unhealthy = direct.cli("drill", "--yes", "--only", "kill", ok=False)
    assert unhealthy.code == Exit.UNAVAILABLE, unhealthy.said
    assert "node-3" in unhealthy.err
    assert json.dumps(direct.cli("repo", "list", "--json").json()).count("gitquorum-drill") == 0

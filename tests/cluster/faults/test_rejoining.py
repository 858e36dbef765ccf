"""Erases, rolls back and clones the disks of real nodes. The nodes must detect and repair this
without an operator, unless a majority is gone (R4). The tests assert each fault's effect, such as a
new incarnation, to prove that the fault took place.
"""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.cli.deploy.local import processes
from node.cli.deploy.local.home import Home
from tests.support.cluster.harness import Cluster, Work, free_port_range
from tests.support.cluster.rejoining import REJOIN_S, data, health, incarnation, standing, whole
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


def pushed(cluster: Cluster, work: Work, name: str, count: int = 1, node: int = 1) -> str:
    for _ in range(count):
        tip = work.commit()
        work.git("push", cluster.url(node, name), "HEAD:main")
    return tip


@pytest.mark.slow
@pytest.mark.early
def test_a_wiped_node_rejoins_and_its_vote_counts_again(cluster: Cluster, work: Work) -> None:
    name = cluster.create()
    pushed(cluster, work, name, 3)
    before = incarnation(cluster, 3)
    cluster.kill(3)
    shutil.rmtree(data(cluster, 3))
    pushed(cluster, work, name)  # nodes 1 and 2 still accept pushes
    cluster.start(3)
    assert incarnation(cluster, 3) == before + 1
    whole(cluster, name)
    cluster.kill(2)
    tip = pushed(cluster, work, name)  # node-1 and node-3 are the quorum
    assert cluster.ls_remote(3, name)["refs/heads/main"] == tip
    cluster.start(2)
    whole(cluster, name)


@pytest.mark.long
@pytest.mark.slow
def test_a_rolled_back_data_directory_is_detected(
    direct: Cluster, work: Work, tmp_path: Path
) -> None:
    name = direct.create()
    pushed(direct, work, name)
    direct.kill(3)
    shutil.copytree(data(direct, 3), tmp_path / "old", symlinks=True)
    direct.start(3)
    direct.wait_ready()  # lets the peers learn node-3's new journal epoch
    before = incarnation(direct, 3)
    pushed(direct, work, name, 2)
    direct.agree(name, 1, 2, 3)
    direct.kill(3)
    shutil.rmtree(data(direct, 3))
    shutil.copytree(tmp_path / "old", data(direct, 3), symlinks=True)
    direct.start(3)
    wait(
        lambda: incarnation(direct, 3) > before or None,
        REJOIN_S,
        "node-3 is in a newer incarnation",
    )
    whole(direct, name)


@contextmanager
def double(cluster: Cluster, folder: Path, copy: Path) -> Iterator[str]:
    """Runs a duplicate of node-3. The duplicate uses a copy of node-3's data and listens on another
    port."""
    port = free_port_range(1)
    shutil.copytree(
        cluster.home / "node-3", folder, symlinks=True, ignore=shutil.ignore_patterns("data")
    )
    shutil.copytree(copy, folder / "data", symlinks=True)
    config = folder / "node.toml"
    lines = [
        f"port = {port}" if line.startswith("port = ") else line
        for line in config.read_text().splitlines()
    ]
    config.write_text("\n".join(line for line in lines if not line.startswith("metrics_port = ")))
    log = (folder / "log").open("w")
    process = subprocess.Popen(
        [sys.executable, "-P", "-m", "node", "serve", "--config", str(config)],
        stdout=log,
        stderr=log,
        cwd=folder,
    )
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(40)
        log.close()


@pytest.mark.long
@pytest.mark.slow
def test_only_one_process_survives_when_a_data_directory_is_cloned(
    direct: Cluster, work: Work, tmp_path: Path
) -> None:
    name = direct.create()
    pushed(direct, work, name)
    direct.kill(3)
    shutil.copytree(data(direct, 3), tmp_path / "copy", symlinks=True)
    direct.start(3)
    direct.tainted(3)
    before = incarnation(direct, 3)
    # The second start of the copy has a higher number than that of the node.
    for start in ("first", "second"):
        with double(direct, tmp_path / start, tmp_path / "copy") as url:
            wait(
                lambda url=url: health(url)["standing"] == "stopped" or None,
                120.0,
                "the copy has stopped",
            )
            assert "another process uses the identity node-3" in health(url)["problem"]
            pushed(direct, work, name)
        shutil.rmtree(tmp_path / "copy")
        shutil.copytree(tmp_path / start / "data", tmp_path / "copy", symlinks=True)
    assert standing(direct, 3) == "member"
    assert incarnation(direct, 3) == before
    whole(direct, name)


@pytest.mark.long
@pytest.mark.slow
def test_a_wiped_majority_refuses_pushes_until_an_operator_accepts_the_loss(
    direct: Cluster, work: Work
) -> None:
    name = direct.create()
    tip = pushed(direct, work, name)
    direct.agree(name, 1, 2, 3)
    direct.kill(2, 3)
    for node in (2, 3):
        shutil.rmtree(data(direct, node))
        # Do not wait, because this node will not become ready.
        processes.start(Home(direct.home).load().node(str(node)))
    wait(
        lambda: {standing(direct, 2), standing(direct, 3)} == {"rejoining"} or None,
        REJOIN_S,
        "both wait",
    )
    work.commit()
    assert work.git("push", direct.url(1, name), "HEAD:main", ok=False).code != 0
    refused = direct.cli("rejoin", "--node", "2", "--from", "node-1", ok=False)
    assert "--accept-loss" in refused.err
    dry = direct.cli("rejoin", "--node", "2", "--from", "node-1", "--accept-loss", "--json").json()
    assert dry["begun"] is False
    assert standing(direct, 2) == "rejoining"
    direct.cli("rejoin", "--node", "2", "--from", "node-1", "--accept-loss", "--yes")
    whole(direct, name)  # node-3 now finds a majority, and rejoins by itself
    assert direct.ls_remote(3, name)["refs/heads/main"] == tip
    pushed(direct, work, name)
    healthy = direct.cli(
        "rejoin", "--node", "1", "--from", "none", "--accept-loss", "--yes", ok=False
    )
    assert "is a member" in healthy.err

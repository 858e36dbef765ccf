"""Pushes a password with stock git, reverts the push, and runs a sweep.
The password must then be gone from every node."""

import os
import secrets
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.cluster.harness import NODES, Cluster, Work
from tests.support.waiting import wait
from tests.support.wire import call

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

STORED = ("-c", "core.compression=0", "-c", "pack.compression=0", "-c", "pack.window=0")
"""Disables compression, so that the password can be found in every copy."""


def holders(cluster: Cluster, password: str) -> list[Path]:
    found = []
    # Rglob fails if a folder vanishes.
    folders = (each for node in NODES for each in os.walk(cluster.home / f"node-{node}"))
    for path in (Path(folder, file) for folder, _, files in folders for file in files):
        try:
            if path.is_file() and password.encode() in path.read_bytes():
                found.append(path.relative_to(cluster.home))
        except FileNotFoundError:
            continue
    return found


def page_of(cluster: Cluster, name: str, commit: str) -> int:
    return call(
        cluster.url(3), "GET", f"/{name}/commit/{commit}", b"", {"Accept": "text/html"}
    ).status


@pytest.mark.long
def test_a_sweep_erases_a_pushed_password_from_every_file(tmp_path: Path, work: Work) -> None:
    with closing(
        Cluster(tmp_path / "cluster", "direct", settings={"GITQUORUM_REPLACED_PACKS_KEEP_S": "1"})
    ) as cluster:
        cluster.up()
        name = cluster.create()
        password = secrets.token_hex(12)
        good = work.commit("good")
        work.git("push", cluster.url(1, name), "main")
        # Some packs fit into a journal page, and some do not.
        for number, size in enumerate((10, 3000, 20_000) * 2):
            (work.path / "secret").write_text(f"{secrets.token_hex(size)} {password}\n")
            work.git(*STORED, "add", "secret")
            bad = work.commit()
            work.git(*STORED, "push", cluster.url(1 + number % 3, name), "main")
        work.git("push", "--force", cluster.url(2, name), f"{good}:refs/heads/main")
        cluster.agree(name)
        before = holders(cluster, password)
        assert {path.suffix for path in before} >= {".pack", ".sqlite-wal"}
        assert page_of(cluster, name, bad) == 200

        assert "--yes" in cluster.cli("repo", "sweep", name, "--now", ok=False).err
        cluster.cli("repo", "sweep", name)
        assert page_of(cluster, name, bad) == 200, "it is not 14 days old"
        swept = cluster.cli("repo", "sweep", name, "--now", "--yes")
        assert swept.out.startswith(f"swept {name}: ")
        # Staged packs are kept for 60 s.
        wait(lambda: not holders(cluster, password), 150, "no file has the password", 3.0)
        assert page_of(cluster, name, bad) == 404
        for node in NODES:
            assert cluster.clone(node, name, tmp_path / f"copy-{node}").tip() == good
        assert "damage found" not in cluster.cli("verify", name).said


@pytest.mark.long
def test_a_rejoining_node_does_not_copy_a_swept_password_into_its_journal(
    tmp_path: Path, work: Work
) -> None:
    """The rejoining node copies the history while its peers still serve the obsolete packs that
    contain the password."""
    with closing(Cluster(tmp_path / "cluster", "direct")) as cluster:
        cluster.up()
        name = cluster.create()
        password = secrets.token_hex(12)
        good = work.commit("good")
        work.git("push", cluster.url(1, name), "main")
        (work.path / "secret").write_text(password)
        work.git(*STORED, "add", "secret")
        work.commit()
        work.git(*STORED, "push", cluster.url(1, name), "main")
        work.git("push", "--force", cluster.url(1, name), f"{good}:refs/heads/main")
        cluster.kill(3)
        cluster.cli("repo", "sweep", name, "--now", "--yes")
        shutil.rmtree(cluster.home / "node-3" / "data")
        cluster.start(3)
        cluster.agree(name)
        journal = Path("node-3/data/.journal")
        wait(
            lambda: journal not in {path.parent for path in holders(cluster, password)},
            20,
            "its journal has no password",
            0.5,
        )

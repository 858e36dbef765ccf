"""Repeatedly kills all three nodes while clients push. The nodes also store idle repositories,
which startup does not check.

    python -m tests.longruns.crash.killed [--pushes 1000] [--kills 5] [--idle 200]

In the end, without a scrub, each node's history must contain every acknowledged push. Stock git
must find the same intact repository on each disk, and no unfinished file may remain. A kill is
counted only if the restart had to replay something.
"""

import argparse
import asyncio
import hashlib
import json
import subprocess
import sys

from node.cli.deploy.local import processes
from node.cli.diagnose.drill.load import Lane
from node.cli.diagnose.selfcheck import git_environment
from node.config import Config
from tests.support.cluster.idle_repositories import Idlers, list_idlers, name_of, seed
from tests.support.cluster.lab import Lab, lab
from tests.support.waiting import wait

LANES = 6
NODES = (1, 2, 3)
TIMEOUT_S = 300.0


def fingerprint(cluster: Lab, number: int, repository: str) -> str:
    """Hashes the repository on a node's disk and the position that the node reports.
    Fails if fsck finds an error."""
    folder = cluster.node(number).data / f"{repository}.git"

    def git(*arguments: str) -> bytes:
        command = ["git", "-c", f"safe.directory={folder}", *arguments]
        done = subprocess.run(
            command, cwd=folder, env=git_environment(folder), capture_output=True, check=True
        )
        return done.stdout

    git("fsck", "--strict", "--full", "--no-progress", "--no-dangling")
    seen = cluster.local(number, f"/repos/{repository}")
    objects = b"".join(sorted(git("rev-list", "--objects", "--all").splitlines(keepends=True)))
    parts = (
        git("show-ref"),
        (folder / "HEAD").read_bytes(),
        objects,
        f"{seen['version']} {seen['digest']}".encode(),
    )
    return hashlib.sha256(b"\0".join(parts)).hexdigest()


def run(pushes: int, kills: int, idle: int) -> dict[str, int]:
    with lab() as cluster:
        _add_idle(cluster, idle)
        lanes = {
            name_of(number): Lane([cluster.client(number % 3 + 1, name_of(number))], "busy")
            for number in range(LANES)
        }

        def acknowledged() -> int:
            return sum(len(lane.acknowledged()) for lane in lanes.values())

        def wait_for(count: int) -> None:
            wait(lambda: acknowledged() >= count, TIMEOUT_S, f"{count} pushes are acknowledged")

        for lane in lanes.values():
            lane.start()
        try:
            for kill in range(1, kills + 1):
                wait_for(max(pushes * kill // (kills + 1), acknowledged() + LANES))
                for node in cluster.nodes:
                    processes.kill(node)
                _start(cluster)
            wait_for(pushes)
        finally:
            for lane in lanes.values():
                lane.stop()
        lost = sum(
            cluster.lost(number, name, lane.pushed)
            for number in NODES
            for name, lane in lanes.items()
        )
        wait(
            lambda: all(_is_level(cluster, name) for name in lanes),
            TIMEOUT_S,
            "all disks are equal",
            1.0,
        )
        processes.stop(cluster.nodes, TIMEOUT_S)
        left = [
            path
            for node in cluster.nodes
            for kind in ("*.lock", "tmp_*")
            for path in node.data.glob(f"team-*/**/{kind}")
        ]
        return {
            "acknowledged": acknowledged(),
            "lost": lost,
            "unfinished": len(left),
            "replays": _replays(cluster),
        }


def _add_idle(cluster: Lab, count: int) -> None:
    configs = [Config.from_file(node.config) for node in cluster.nodes]
    idlers = Idlers(configs[0].voters)
    seed(cluster)
    processes.stop(cluster.nodes, TIMEOUT_S)
    for config in configs:
        asyncio.run(
            idlers.add(config.data_dir, config.me, config.cluster, range(max(count, LANES)))
        )
        asyncio.run(list_idlers(config, range(max(count, LANES))))
    _start(cluster)


def _start(cluster: Lab) -> None:
    for number in NODES:
        cluster.start(number)
    cluster.wait_well(TIMEOUT_S)


def _is_level(cluster: Lab, repository: str) -> bool:
    return len({fingerprint(cluster, number, repository) for number in NODES}) == 1


def _replays(cluster: Lab) -> int:
    lines = (
        line
        for node in cluster.nodes
        for line in node.log.read_text().splitlines()
        if '"replayed"' in line
    )
    return sum(json.loads(line)["unsynced"] > 0 for line in lines)


def main() -> int:
    parser = argparse.ArgumentParser(
        description="Kills all nodes under pushes, among idle repositories."
    )
    for name, default in (("--pushes", 1000), ("--kills", 5), ("--idle", 200)):
        parser.add_argument(name, type=int, default=default)
    result = run(**vars(parser.parse_args()))
    sys.stdout.write(json.dumps(result) + "\n")
    return int(bool(result["lost"] or result["unfinished"] or not result["replays"]))


if __name__ == "__main__":
    raise SystemExit(main())

"""The steps that time everyday work, while nothing else happens."""

import time
from base64 import b64encode
from collections.abc import Sequence
from functools import partial
from secrets import token_hex

from bench.fleet.clients import Api, crowd
from bench.fleet.cluster import ADMIN
from bench.fleet.fleet import Fleet
from bench.real.meter import tree_s
from node.cli.diagnose.drill.push import Fate
from tests.support.cluster.gitea import gitea as running_gitea
from tests.support.cluster.harness import git_environment, run
from tests.support.cluster.idle_repositories import name_of

KILLED = 3
MISSED = 100
GITHUB = "/api/v3"
GITEA = "/api/v1"


def gitea(fleet: Fleet) -> None:
    """Does the work of ``create`` on a new Gitea, which keeps one copy."""
    names = _new_names(fleet)
    with running_gitea("gitea") as server:
        api = Api([server.url], server.token)
        rows = {
            "Gitea, creation": partial(_create, api, GITEA),
            "Gitea, first commit": partial(_commit, api, GITEA, "POST"),
        }
        for row, work in rows.items():
            before_s = tree_s(server.pid)
            began_at = time.monotonic()
            crowd(work, names)
            time_s = time.monotonic() - began_at
            cpu_s = tree_s(server.pid) - before_s
            fleet.note(row, {"count": len(names), "time_s": time_s, "cpu_s": cpu_s})


def create(fleet: Fleet) -> None:
    """Creates more repositories through GitHub's API, and then commits a file to each."""
    api = fleet.cluster.api()
    names = _new_names(fleet)
    with fleet.measuring("creation") as figures:
        figures["count"] = len(crowd(partial(_create, api, GITHUB), names))
    fleet.cluster.rest()
    with fleet.measuring("first commit") as figures:
        commits = crowd(partial(_commit, api, GITHUB, "PUT"), names)
        figures["count"] = len(commits)
    for name, oid in zip(names, commits, strict=True):
        fleet.ledger.add(f"{ADMIN}/{name}", {"refs/heads/main": oid})


def disk(fleet: Fleet) -> None:
    count = len(fleet.ledger.read())
    data = fleet.cluster.lab.node(2).data

    def used(option: str) -> int:
        # A file may vanish meanwhile, which makes ``du`` fail after it has printed the sum.
        ran = run(["du", "--summarize", option], git_environment(), data, 3600, ok=False)
        return int(ran.out.split()[0])

    figures = {"kb": used("--block-size=1000") / count, "inodes": used("--inodes") / count}
    fleet.note("a repository on a node", figures)


def idle(fleet: Fleet) -> None:
    with fleet.measuring("idle"):
        time.sleep(fleet.effort.idle_s)


def commands(fleet: Fleet) -> None:
    for _ in range(fleet.effort.rounds):
        for command in ("status", "doctor"):
            with fleet.measuring(command):
                fleet.cluster.command(command)


def listings(fleet: Fleet) -> None:
    """Times the commands that handle every repository."""
    count = len(fleet.ledger.read())
    for command in ("repo list", "dataloss", "verify"):
        with fleet.measuring(command) as figures:
            fleet.cluster.command(*command.split())
            figures["count"] = count


def restart(fleet: Fleet) -> None:
    for _ in range(fleet.effort.rounds):
        fleet.cluster.kill(KILLED)
        with fleet.measuring("restart after a kill"):
            fleet.cluster.start(KILLED)
            node = Api([fleet.cluster.lab.node(KILLED).url], fleet.cluster.api().token)
            assert node.refs(name_of(fleet.size - 1))
        with fleet.measuring("restart, until at rest"):
            fleet.cluster.rest()


def catch_up(fleet: Fleet) -> None:
    fleet.cluster.kill(KILLED)
    push_to(fleet, range(min(MISSED, fleet.size)))
    with fleet.measuring("return after missed pushes"):
        fleet.cluster.start(KILLED)
        fleet.cluster.rest()


def push_to(fleet: Fleet, numbers: Sequence[int]) -> None:
    """Pushes a new branch to each of these repositories."""
    api = fleet.cluster.api()

    def push(name: str) -> None:
        pushed = api.push(name, f"refs/heads/{token_hex(8)}")
        assert pushed.fate is Fate.ACKNOWLEDGED, pushed
        fleet.ledger.add(name, {pushed.ref: pushed.new})

    crowd(push, map(name_of, numbers))


def _new_names(fleet: Fleet) -> list[str]:
    word = token_hex(4)
    return [f"{word}-{number}" for number in range(fleet.effort.sample)]


def _create(api: Api, prefix: str, name: str) -> None:
    api.call("POST", f"{prefix}/user/repos", {"name": name, "private": True})


def _commit(api: Api, prefix: str, method: str, name: str) -> str:
    body = {"message": "Add a file", "content": b64encode(f"{name}\n".encode() * 50).decode()}
    return str(api.call(method, f"{prefix}/repos/{ADMIN}/{name}/contents/a", body)["commit"]["sha"])

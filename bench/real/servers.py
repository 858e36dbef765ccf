"""The columns of the table. Each has one private repository, and takes a token as the password."""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from typing import NoReturn
from unittest.mock import patch

import urllib3

from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import SSH_ABOVE
from tests.support.cluster.backend import PASSWORD, Backend
from tests.support.cluster.distance import apart
from tests.support.cluster.gitea import Gitea
from tests.support.cluster.lab import Lab, lab
from tests.support.cluster.stock_git import git
from tests.support.waiting import wait

FAR_ROUND_TRIP_S = 0.08
FAR_BITS_PER_S = 100_000_000


def _unsupported(*_: object) -> NoReturn:
    raise NotImplementedError("this column only takes pushes and fetches")


@dataclass(frozen=True, slots=True)
class Server:
    url: Iterator[str]
    """The repository's URL for the next command."""
    ssh: Iterator[str] = field(default_factory=lambda: iter(()))
    protect: Callable[[], object] = _unsupported
    """Forbids force pushes to ``main``."""
    create: Callable[[str], Sequence[str]] = _unsupported
    """Creates another repository with this name, and returns its URL on each node that clients
    use."""
    pids: Sequence[int] = ()
    """The process IDs of its nodes."""
    folders: Sequence[Path] = ()
    """The folders of its nodes."""


def of_backend(backend: Backend, *, password: bool) -> Server:
    """Returns the column for ``git http-backend``. It has no SSH server, so it uses HTTP in the SSH
    row. It has no API either, so ``git init`` creates its repositories."""
    name = "bench/password" if password else "bench/plain"

    def create(name: str) -> str:
        url = backend.create(name)
        return (
            with_password(url.replace(backend.url, backend.password_url), PASSWORD)
            if password
            else url
        )

    url = create(name)
    bare = backend.root / f"{name}.git"
    return Server(
        cycle([url]),
        cycle([url]),
        lambda: git(backend.root, bare, "config", "receive.denyNonFastForwards", "true"),
        lambda suffix: [create(f"{name}-{suffix}")],
    )


def of_gitea(gitea: Gitea, public_key: str) -> Server:
    def post(path: str, body: object) -> None:
        headers = {"Authorization": f"token {gitea.token}"}
        answer = urllib3.request(
            "POST", f"{gitea.url}/api/v1{path}", json=body, headers=headers, timeout=60
        )
        assert answer.status == 201, answer.data

    def create(name: str) -> list[str]:
        post("/user/repos", {"name": name, "private": True})
        return [with_password(f"{gitea.url}/bench/{name}.git", gitea.token)]

    post("/user/keys", {"title": "bench", "key": public_key})
    return Server(
        cycle(create("real")),
        cycle([f"ssh://git@127.0.0.1:{gitea.ssh_port}/bench/real.git"]),
        lambda: post(
            "/repos/bench/real/branch_protections", {"rule_name": "main", "enable_push": True}
        ),
        create,
    )


@contextmanager
def cluster(
    broker: str, public_key: str, environment: Mapping[str, str], *, far: bool
) -> Iterator[Callable[[int], Server]]:
    """Runs three nodes with these extra variables.
    Yields a function that builds the column for clients that use N nodes."""
    with ExitStack() as stack:
        with patch.dict(os.environ, environment):
            made = stack.enter_context(lab(broker, access="tokens"))
            if far:
                stack.enter_context(apart(made, FAR_BITS_PER_S)).round_trip_s = FAR_ROUND_TRIP_S
        url = made.node(1).url
        record = {"kind": "user", "keys": {"desk": {"key": public_key}}}
        assert request(url, "PATCH", "/access", body={"bench": record}).ok
        token = request(
            url, "POST", "/tokens", body={"for": "bench", "name": "bench", "may": "all"}
        ).body["token"]
        wait(
            lambda: all(made.local(number, "/health").get("ssh") == "open" for number in (1, 2, 3)),
            60,
            "SSH is open",
        )
        yield lambda count: _of_cluster(made, token, count)


def _of_cluster(made: Lab, token: str, count: int) -> Server:
    name = f"bench/through-{count}"
    nodes = made.nodes[:count]
    headers = {"Authorization": f"Bearer {token}"}

    urls = cycle(node.url for node in nodes)

    def call(method: str, path: str, body: dict[str, object]) -> None:
        answer = request(next(urls), method, path, body=body, headers=headers, unknown=True)
        assert answer.ok, answer

    def create(name: str) -> list[str]:
        call("POST", "/repos", {"repo_id": name})
        return [with_password(f"{node.url}/{name}.git", token) for node in nodes]

    return Server(
        cycle(create(name)),
        cycle([f"ssh://git@127.0.0.1:{node.port + SSH_ABOVE}/{name}.git" for node in nodes]),
        lambda: call("PATCH", "/access", {name: {"protect": {"refs/heads/main": {"force": []}}}}),
        lambda suffix: create(f"{name}-{suffix}"),
        [process.pid for node in made.nodes if (process := processes.running(node))],
        [node.folder for node in made.nodes],
    )


def with_password(url: str, password: str) -> str:
    return url.replace("://", f"://bench:{password}@")

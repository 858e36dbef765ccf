"""Unpacks the cluster folders recorded from earlier releases, and runs gitquorum on them.

    clean.tar.xz    Three nodes, stopped by ``gitquorum down``. Includes a backup if the release
                    supported backups.
    killed.tar.xz   The same cluster later. node-3 is hundreds of changes behind. The other nodes
                    were killed during a push.
    grown.tar.xz    Only for releases that can add nodes. The cluster began with node-1, and node-2
                    and node-3 joined. node-4 joined and was removed. node-5 is in a second region,
                    and its outpost has an unsent push.
    listed.tar.xz   0.4.0 to 0.9.0. Like clean.tar.xz, but with so many records that 0.4.0 kept
                    the list of repositories on disk.
    deferred.tar.xz From 0.6.0. Three nodes that were killed before they synced some pushes;
                    see ``deferred.py``.
    mirrored.tar.xz From 0.7.0. Three nodes with job tokens, a push mirror that is behind, and a
                    schedule. Includes the mirror's target, and encrypted backups in a bucket and
                    in a folder; see ``level_6.py``.
    restored.tar.xz From 0.7.0. A cluster that was restored from that bucket, and has not taken
                    over.
    archived.tar.xz From 0.8.0. A cluster that was restored twice, and whose old access records are
                    only in archives. Includes the other hosts; see ``level_7.py``.
    reviewed.tar.xz From 0.9.0. Pull requests in every state, forks, a published repository,
                    credentials that accounts have made, and a backup; see ``level_8.py``.
    queued.tar.xz   From 0.10.0. A merge queue with waiting entries, code owners, unsent mail, a
                    session, tokens that other tokens have made, and a backup; see ``level_9.py``.
    unfinalized.tar.xz
                    From 0.9.0. A cluster of the previous release, which this one has used without
                    finalizing it.
    listless.tar.xz Only 0.9.0. A cluster without lists of nodes and repositories.
    listing.tar.xz  Only 0.9.0. The same cluster, stopped while it was building its lists.
    setup.tar.xz    From 0.5.0. The files of three machines and a user's laptop; ``machines.py``
                    describes them.
    timer.tar.xz    Only 0.9.0. Like setup.tar.xz, but a systemd timer makes the backups.

Each other archive contains ``.gitquorum/`` and ``expected.json``, in which the release describes
its own data. The keys and tokens were generated for these archives and protect nothing.
"""

import json
import lzma
import os
import re
import sys
from collections import namedtuple
from contextlib import closing
from dataclasses import dataclass, field
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.support.cluster.harness import Cluster, free_port_range, run, run_gitquorum
from tests.support.waiting import wait

FOLDER = Path(__file__).parent / "releases"
RELEASES = (
    "c5eb477",
    "bc91165",
    "0252c061",
    "9500abfe",
    "7146d9fd",
    "1097801f",
    "066be479",
    "436b9e9b",
    "304b2fc5",
    "face1754",
)
"""The commits of all releases, oldest first."""
LATEST = RELEASES[-1]
STATES = ("clean", "killed")
NODES = (1, 2, 3)
FAR_NODE = 5
GROWN_BASE_PORT = 10940
"""The "grown" fixture has fixed ports, because its signed history contains them.
Run it only within ``receiver.receiving``."""
TIMEOUT_S = 180

Response = namedtuple("Response", "status headers body")


@dataclass
class Installation(Cluster):
    """A cluster that is configured only by its own files.
    ``python`` selects the gitquorum installation to run."""

    broker: str = "direct"
    python: str = sys.executable
    token: str = ""
    """An admin's token. It is empty if the cluster has no accounts."""
    expected: dict = field(default_factory=dict, repr=False)
    nodes_python: str = ""
    """If set, this installation starts the nodes, and ``python`` runs only the other commands."""

    @property
    def nodes(self):
        return self.expected.get("nodes", NODES)

    @cached_property
    def operator_token(self):
        """Returns an operator's token, which is valid for ten minutes."""
        return self.cli("token", "operator").out.split()[0]

    def cli(self, *arguments, ok=True, timeout_s=TIMEOUT_S, env=None, stdin=b""):
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")
        }
        # ``login`` writes here.
        inherited |= {"HOME": str(self.folder), "XDG_CONFIG_HOME": str(self.folder / ".config")}
        inherited.pop("GIT_CONFIG_GLOBAL", None)
        python = (
            self.nodes_python
            if self.nodes_python and arguments[0] in ("up", "start")
            else self.python
        )
        arguments = ["-C", str(self.home), *arguments]
        environment = {**inherited, **self.settings, **(env or {})}
        # Only a new process loads the library of ``past_clock.py``.
        if python == sys.executable and not stdin and "LD_PRELOAD" not in self.settings:
            return run_gitquorum(arguments, environment, self.folder, timeout_s, ok)
        command = [python, "-P", "-m", "node", *arguments]
        return run(command, environment, self.folder, timeout_s, ok, stdin)

    def http(self, node, method, path, body=None, headers=None):
        sent = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        if isinstance(body, dict):
            sent["Content-Type"] = "application/json"
            body = json.dumps(body)
        with closing(
            HTTPConnection("127.0.0.1", self.base_port + node - 1, timeout=TIMEOUT_S)
        ) as connection:
            connection.request(method, path, body, sent | (headers or {}))
            response = connection.getresponse()
            content = response.read()
        is_json = content and "json" in response.headers.get("Content-Type", "")
        return Response(
            response.status, response.headers, json.loads(content) if is_json else content
        )

    def served(self, node, path, headers=None, method="GET", body=None):
        """Repeats a request while the node answers 503, as it may while it catches up.
        Such a request has changed nothing."""

        def answered():
            response = self.http(node, method, path, body, headers)
            return response.status != 503 and response

        return wait(answered, TIMEOUT_S, f"node-{node} serves {method} {path}", 0.2)

    def read(self, node, path, headers=None):
        """Returns the body of a GET."""
        response = self.served(node, path, headers)
        assert response.status == 200, (path, response.body)
        return response.body

    def write(self, node, method, path, body=None, headers=None):
        """Makes a change, and returns the body of the response."""
        response = self.served(node, path, headers, method, body)
        assert response.status in (200, 201, 204), (method, path, response.body)
        return response.body

    def changes(self, node, name):
        found = []
        since = 0
        while since is not None:
            page = self.read(node, f"/repos/{name}/history?since={since}&limit=200")
            found = found + page["changes"]
            since = page["next"]
        return found

    def records(self, node):
        page = self.read(node, "/access?limit=1000")
        found = page["records"]
        while page["next"]:
            page = self.read(node, f"/access?limit=1000&cursor={page['next']}")
            found |= page["records"]
        return found

    def remote(self, node, name, token=None):
        """The URL of a repository for git, with credentials."""
        token = self.token if token is None else token
        return self.url(node, name).replace("//", f"//git:{token}@" if token else "//")

    def finalize(self):
        """A cluster that was converted may have finalized itself already."""
        assert self.cli("upgrade", "finalize", "--yes", "--json").json()["state"] == "finalized"

    def ready(self):
        reports = [self.read(node, "/health") for node in self.nodes]
        return all(
            each["write_ready"] and all(peer["state"] == "alive" for peer in each["peers"])
            for each in reports
        )


def richest(release):
    """Returns the name of the release's most complete fixture.
    It includes a backup if the release supported backups."""
    return "grown" if release in having("grown") else "clean"


def having(state):
    return [release for release in RELEASES if (FOLDER / release / f"{state}.tar.xz").exists()]


def long_unless_latest(releases):
    """Returns the releases as test parameters, so that CI always tests the latest one."""
    return [
        pytest.param(release, marks=() if release == LATEST else pytest.mark.long)
        for release in releases
    ]


def unpack(release, state, folder):
    """Unpacks a stopped cluster into ``folder/.gitquorum``.
    Assigns free ports, except for the "grown" fixture."""
    expected = extract(release, state, folder)
    base_port = expected["base_port"] if state == "grown" else free_port_range(len(NODES))
    cluster = Installation(folder, base_port=base_port, token=expected["token"], expected=expected)
    shift = cluster.base_port - expected["base_port"]
    port = re.compile(r'(port = |"port": |127\.0\.0\.1(?::|%3a))(\d{5})')
    for pattern in ("cluster.json", "git-credentials", "prometheus.yml", "node-*/node.toml"):
        for path in cluster.home.glob(pattern):
            path.write_text(
                port.sub(lambda found: f"{found[1]}{int(found[2]) + shift}", path.read_text())
            )
    return cluster


def extract(release, state, folder):
    """Extracts an archive, and returns the content of its ``expected.json``."""
    folder.mkdir(parents=True, exist_ok=True)
    archive = lzma.decompress((FOLDER / release / f"{state}.tar.xz").read_bytes())
    run(["tar", "--no-same-owner", "-xpf", "-"], os.environ, folder, stdin=archive)
    return json.loads((folder / "expected.json").read_text())


def restricted(found, expected):
    """Returns ``found`` without the fields that later releases have added."""
    if isinstance(found, dict) and isinstance(expected, dict):
        return {
            key: restricted(value, expected[key]) for key, value in found.items() if key in expected
        }
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return list(map(restricted, found, expected, strict=False))
    return found

"""Tests webhooks end to end: the CLI, stock git, the receiver in docs/use/webhooks.md, metrics,
doctor and the audit log."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from node.cli.client.errors import Exit
from node.cli.client.rest import request
from node.cli.deploy.local.home import METRICS_ABOVE
from tests import ROOT
from tests.support.cluster.harness import NODES, UP_TIMEOUT_S, Cluster, Ran, Work, free_port_range
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


class People:
    """A cluster with access control and the users bob and eve.
    Webhooks may use only ``target``, where nothing listens yet."""

    def __init__(self, folder: Path) -> None:
        self.cluster = Cluster(folder, "direct", base_port=free_port_range(len(NODES) + 1))
        self.port = self.cluster.base_port + len(NODES)
        self.target = f"http://127.0.0.1:{self.port}"
        self.settings = {
            "GITQUORUM_ACCESS": "tokens",
            "GITQUORUM_HOOK_TARGETS": json.dumps([self.target]),
            "LOGNAME": "ada",
        }
        self.tokens: dict[str, str] = {}

    def up(self) -> None:
        self.cluster.cli(
            "up",
            "--base-port",
            str(self.cluster.base_port),
            "--broker",
            "direct",
            env=self.settings,
            timeout_s=UP_TIMEOUT_S,
        )
        self.tokens = {
            name: self.cluster.cli("user", "add", name, "--json").json()["token"]
            for name in ("bob", "eve")
        }

    def types(self, who: str, command: str, ok: bool = True) -> Ran:
        """Runs a command as the user ``who``.
        The command has no access to a node's key, as on a remote machine."""
        elsewhere = (
            "-C",
            str(self.cluster.folder / "nowhere"),
            *command.split(),
            "--node",
            self.cluster.url(2),
        )
        return self.cluster.cli(*elsewhere, env={"GITQUORUM_TOKEN": self.tokens[who]}, ok=ok)

    def sees(self, who: str, path: str) -> str:
        answer = request(
            self.cluster.url(1),
            "GET",
            path,
            headers={"Authorization": f"Bearer {self.tokens[who]}"},
        )
        assert answer.ok, answer
        return json.dumps(answer.body)

    def metric(self, series: str) -> list[float]:
        urls = [
            f"http://127.0.0.1:{self.cluster.base_port + node - 1 + METRICS_ABOVE}/metrics"
            for node in NODES
        ]
        found = []
        for url in urls:
            with build_opener(ProxyHandler({})).open(url, timeout=15) as answer:
                found += re.findall(
                    rf"^gitquorum_{re.escape(series)} (\S+)$", answer.read().decode(), re.MULTILINE
                )
        return [float(value) for value in found]

    @contextmanager
    def receiver(self, secret: str) -> Iterator[Path]:
        """Runs the example receiver from the documentation.
        Yields the file that collects its output."""
        program = (
            (ROOT / "docs/use/webhooks.md")
            .read_text()
            .partition("```python\n")[2]
            .partition("```")[0]
        )
        printed = self.cluster.folder / "printed"
        env = {**os.environ, "HOOK_SECRET": secret, "PORT": str(self.port)}
        with (
            printed.open("w") as file,
            subprocess.Popen([sys.executable, "-c", program], env=env, stdout=file) as process,
        ):
            try:
                yield printed
            finally:
                process.kill()


@pytest.fixture
def people(tmp_path: Path) -> Iterator[People]:
    made = People(tmp_path)
    try:
        made.up()
        yield made
    finally:
        made.cluster.close()


@pytest.mark.long
def test_a_webhook_can_be_added_used_and_removed(people: People, tmp_path: Path) -> None:
    cluster = people.cluster
    add = f"hook add ci {people.target}/s3cr3t --repos"
    people.types("bob", "repo create bob/web")
    refused = people.types("bob", f"hook add ci {cluster.url(1)}/ --repos bob/*", ok=False)
    assert refused.code == Exit.USAGE
    assert "is not in hook_targets" in refused.err
    assert "needs admin on bob" in people.types("eve", f"{add} bob/*", ok=False).err
    (secret,) = re.findall(r"(whsec_\S+) +\(shown once\)", people.types("bob", f"{add} Bob/*").out)

    work = Work.init(tmp_path / "work")
    work.commit()
    work.git(
        "-c",
        f"http.extraHeader=Authorization: Bearer {people.tokens['bob']}",
        "push",
        cluster.url(1, "bob/web"),
        "main",
    )
    wait(
        lambda: min(people.metric("hook_oldest_seconds")) > 1,
        60,
        "every node knows that an event waits",
    )
    wait(lambda: sum(people.metric('hook_events_total{told="failed"}')), 60, "a failure is counted")
    wait(
        lambda: "connection to the receiver failed" in people.sees("bob", "/hooks"),
        60,
        "the reason is known",
    )
    row = r"ci +http\S+ +bob/\* +bob +1 waiting for \d+ seconds?: the connection to"
    wait(
        lambda: re.search(row, people.types("bob", "hook list").out),
        60,
        "node-2 lists the reason too",
    )
    tested = people.types("bob", "hook test ci --json", ok=False)
    assert tested.code == Exit.FAILED
    assert tested.json()["status"] is None

    with people.receiver(secret) as printed:
        wait(
            lambda: printed.read_text() == "build bob/web refs/heads/main\n",
            60,
            "the event arrives",
        )
        wait(lambda: people.metric("hook_oldest_seconds") == [0, 0, 0], 60, "nothing waits")
        assert sum(people.metric('hook_events_total{told="ok"}')) == 1
        (tmp_path / "export").write_text(cluster.cli("access", "export").out)
        assert people.types("eve", "hook remove ci", ok=False).code == Exit.NOT_FOUND
        assert people.types("bob", "hook remove ci --json").json() == {
            "name": "ci",
            "removed": True,
        }
        people.types("eve", f"hook add ci {people.target}/other --repos eve/*")
        assert "answered 401" in people.types("eve", "hook test ci", ok=False).err, (
            "the old secret is not hers"
        )
        for path in ("/hooks", "/access", "/access/log"):
            seen = people.sees("eve", path)
            assert "eve/*" in seen
            assert "bob" not in seen
        cluster.cli("access", "import", str(tmp_path / "export"), "--yes")
        assert people.types("bob", "hook test ci").out == "ci: the receiver answered 204\n", (
            "an import keeps the secret"
        )

    told = [
        people.sees("bob", "/hooks"),
        cluster.cli("access", "log").out,
        *map(cluster.log, NODES),
    ]
    told.append(cluster.cli("audit", "--repo", "bob/web", "--json").out)
    assert f"hook:ci notifies {people.target} of bob/*" in told[-1]
    assert "added a hook" in told[-1]
    assert not [text for text in told if "s3cr3t" in text or secret in text]

    assert (
        "the same targets and key on node-1, node-2, node-3" in cluster.cli("doctor", ok=False).out
    )
    cluster.kill(3)
    (cluster.home / "node-3" / "hook.key").write_text("another" * 8)
    cluster.cli("start", "3", env=people.settings)
    assert re.search(
        r"PROBLEM +hook_key +node-1, node-2: fingerprint \w{16}; node-3",
        cluster.cli("doctor", ok=False).out,
    )
    cluster.kill(3)
    cluster.cli("start", "3")
    assert re.search(r"PROBLEM +hook_targets .*node-3: none", cluster.cli("doctor", ok=False).out)

"""Follows the procedures of ``docs/run`` from the pages' own text, on hosts with systemd that
``setup`` has made."""

import hmac
import json
import re
from collections.abc import Iterator

import pytest

from tests.containers.deploy_page import LAPTOP, Reader, as_user, blocks
from tests.containers.engine import Engine
from tests.containers.hosts import booted
from tests.containers.laptop_farm import optional_laptop_farm
from tests.support.cluster.deployed_hosts import (
    REPOSITORY,
    SERVERS,
    await_copies,
    prepare_laptop,
    push,
)
from tests.support.cluster.harness import refs_of
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.container,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("containers"),
    pytest.mark.timeout(1800),
]

PATIENCE_S = 180
RECEIVER = "http://127.0.0.1:9000"

_RECEIVE = """
import http.server, json
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        with open("/root/events", "a") as file:
            print(json.dumps([self.headers["X-Hub-Signature-256"], body]), file=file)
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", 9000), Receiver).serve_forever()
"""


class Operator(Reader):
    """Runs a cluster of three hosts, and remembers every push that was acknowledged."""

    def found(self, *options: str) -> None:
        first, *_ = steps = blocks("Set up without a broker")[1:]
        self.printed.append(self.hosts["git1"].run(" ".join((first.script.strip(), *options))).out)
        for step in steps[1:]:
            self.follow(step)
        self.acknowledged: dict[str, str] = {}
        self.assert_healthy()

    def section(self, page: str, heading: str) -> None:
        for block in blocks(heading, page):
            self.follow(block)

    def assert_healthy(self) -> None:
        """Checks that ``doctor`` finds no problem, that a push gets three copies, and that no push
        is lost."""
        for name in SERVERS:
            doctor = lambda name=name: self.hosts[name].run("gitquorum doctor", ok=False).code == 0  # noqa: E731
            wait(doctor, PATIENCE_S, f"doctor finds no problem on {name}", pause_s=2)
        pushed = push(self.hosts, "git3")
        assert re.search(r"committed on [23]/3", pushed.err)
        self.acknowledged |= refs_of(pushed.out)
        await_copies(self.hosts)
        listed = as_user(
            self.hosts[LAPTOP], f"git ls-remote {self.hosts['git2'].url}/{REPOSITORY}.git"
        ).out
        assert self.acknowledged.items() <= refs_of(listed).items()


@pytest.fixture
def operator(engine: Engine, installed_image: str) -> Iterator[Operator]:
    with booted(engine.token, installed_image, [*SERVERS, LAPTOP]) as hosts:
        prepare_laptop(hosts[LAPTOP])
        yield Operator(hosts)
        print(*(hosts[name].logs() for name in SERVERS))  # noqa: T201  # pytest shows it with a failure


def test_a_dead_machine_is_replaced_under_its_name_and_port(operator: Operator) -> None:
    operator.found()
    with optional_laptop_farm(operator.hosts):
        operator.hosts["git3"].reinstall()
        operator.section("recovery", "Replace a dead machine")
        operator.assert_healthy()


def test_a_cluster_continues_after_two_of_three_machines_are_lost(operator: Operator) -> None:
    operator.found()
    for name in ("git2", "git3"):
        operator.hosts[name].reinstall()
    refused = operator.hosts["git1"].run("gitquorum node replace node-2 node-3", ok=False)
    assert refused.code == 2
    assert f"MAY BE LOST: {REPOSITORY}: any push after version" in refused.err
    operator.section("recovery", "Most machines are gone, with their keys")
    operator.assert_healthy()


def test_a_cluster_starts_again_from_its_backup_with_the_same_host_keys_and_webhooks(
    operator: Operator,
) -> None:
    hosts = operator.hosts
    operator.found("--ssh")
    for name in SERVERS:
        hosts[name].run(
            f"""sed -i '1i hook_targets = ["{RECEIVER}"]' /srv/gitquorum/node.toml; """
            f"""systemctl restart gitquorum"""
        )
    operator.assert_healthy()
    add = f"gitquorum hook add ci {RECEIVER}/events --repos {REPOSITORY} --format github --json"
    secret = hosts["git1"].run(add).json()["secret"]
    host_keys = hosts["git2"].run("gitquorum ssh known-hosts").out
    with optional_laptop_farm(hosts):
        operator.section("backup", "Schedule backups to a folder")
    hosts["git1"].copy_to(hosts[LAPTOP], "backup")

    for name in SERVERS:
        hosts[name].reinstall()
        hosts[name].run(
            "cat > receive.py; systemd-run python3 /root/receive.py", stdin=_RECEIVE.encode()
        )
    hosts[LAPTOP].copy_to(hosts["git1"], "backup")
    _from_bucket, _join, *from_folder = blocks("All data is lost", "recovery")
    for block in from_folder:
        operator.follow(block)
    operator.assert_healthy()
    assert hosts["git2"].run("gitquorum ssh known-hosts").out == host_keys

    def signed_events() -> list[str]:
        lines = "".join(
            hosts[name].run("cat events", ok=False).out for name in SERVERS
        ).splitlines()
        events = map(json.loads, lines)
        return [
            body
            for signature, body in events
            if signature
            == f"sha256={hmac.new(secret.encode(), body.encode(), 'sha256').hexdigest()}"
        ]

    last = next(reversed(operator.acknowledged))
    wait(
        lambda: any(last in body for body in signed_events()),
        PATIENCE_S,
        "the webhook reports the last push",
        pause_s=2,
    )

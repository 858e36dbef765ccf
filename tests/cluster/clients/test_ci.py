"""Runs the recipes for CI in docs/use with the real tools, against three nodes behind HAProxy.
Only the addresses differ from the pages: they are all on loopback."""

import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from contextlib import ExitStack, closing, contextmanager

import pytest
import urllib3

from tests import ROOT
from tests.support.cluster.harness import NODES, Cluster, Work, free_port_range, git_environment
from tests.support.transcript import Shell
from tests.support.waiting import wait

FOLDERS = [f"{sys.prefix}/{each}" for each in ("bin", "buildbot/bin", "goreleaser/bin")]
PATH = os.pathsep.join([*FOLDERS, os.environ["PATH"]])
PAGES = ("ci.md", "merge-queue.md")
BALANCER = """listen git
  mode tcp
  retries 3
  option redispatch 1
  timeout connect 2s
  timeout client 10m
  timeout server 10m
  default-server check inter 1s fall 2
"""
ARCHIVE_ONLY = """version: 2
gomod: {gobinary: "true"}  # nothing is compiled, so Go need not be installed
builds: [{skip: true}]
archives: [{meta: true, name_template: web, files: [Makefile]}]
"""


def needs(program):
    is_missing = not shutil.which(program, path=PATH)
    return pytest.mark.skipif(is_missing, reason=f"{program} is missing; run: make test-tools")


pytestmark = [pytest.mark.long, pytest.mark.loopback_only, needs("haproxy")]


class Team:
    """An admin's shell, and a working copy of ``acme/web``."""

    def __init__(self, folder, stack):
        self.folder = folder
        self.stack = stack
        port = free_port_range(2)
        self.site = f"http://127.0.0.1:{port}"
        ci = f"http://127.0.0.1:{port + 1}"
        page = "".join((ROOT / "docs/use" / name).read_text() for name in PAGES)
        page = page.replace("https://git.example.org", self.site)
        self.page = page.replace("https://ci.example.org", ci).replace(":8010:", f":{port + 1}:")

        settings = {
            "GITQUORUM_ACCESS": "tokens",
            "GITQUORUM_HOOK_TARGETS": json.dumps([ci]),
            "GITQUORUM_PUBLIC_URL": self.site,
            "GITQUORUM_OUTAGE_WAIT_S": "10",
        }
        self.cluster = stack.enter_context(closing(Cluster(folder, "direct", settings=settings)))
        self.cluster.up()
        self._start_balancer(folder / "haproxy.cfg", port, stack)

        self.token = self.cluster.cli("user", "add", "bob", "--admin", "--json").json()["token"]
        environment = git_environment(
            PATH=PATH, HOME=str(folder), GITQUORUM_HOME=str(self.cluster.home)
        )
        self.shell = stack.enter_context(closing(Shell(folder, environment)))
        self.run("gitquorum group add acme && gitquorum repo create acme/web")
        self.work = Work.init(folder / "web")
        self.work.git("remote", "add", "origin", f"{self.site}/acme/web")
        self.work.git("config", "http.followRedirects", "false")
        self.work.git("config", "http.extraHeader", f"Authorization: Bearer {self.token}")
        self.commit("echo first")
        self.work.git("push", "origin", "main")

    def _start_balancer(self, file, port, stack):
        servers = [
            f"  server node-{node} {self.cluster.url(node).removeprefix('http://')}\n"
            for node in NODES
        ]
        file.write_text(f"{BALANCER}  bind 127.0.0.1:{port}\n{''.join(servers)}")
        process = stack.enter_context(subprocess.Popen(["haproxy", "-db", "-f", file]))
        stack.callback(process.kill)

    def block(self, text):
        """Returns the page's only code block that contains ``text``."""
        (found,) = (each for each in self.page.split("```")[1::2] if text in each)
        return found.partition("\n")[2]

    def run(self, command):
        ended = self.shell.run(command, 120)
        assert ended.code == 0, ended.output
        return ended.output

    def commit(self, test_command):
        (self.work.path / "Makefile").write_text(f"test:\n\t{test_command}\n")
        self.work.git("add", ".")
        self.work.git("commit", "--message", test_command)

    def get(self, url):
        answer = urllib3.request("GET", url, headers={"Authorization": f"Bearer {self.token}"})
        assert answer.status == 200, answer.data
        return answer

    def api(self, path):
        return self.get(f"{self.site}/api/v3/repos/acme/web/{path}").json()

    def send(self, method, path, body, token=None):
        """Returns the status of a write through GitHub's API, and its message."""
        url = f"{self.site}/api/v3/repos/acme/web/{path}"
        headers = {"Authorization": f"Bearer {token or self.token}"}
        answer = urllib3.request(method, url, json=body, headers=headers)
        return answer.status, answer.json().get("message")

    def build(self, branch):
        """Pushes to the branch, and returns the result that CI reports."""
        self.work.git("push", "origin", f"HEAD:refs/heads/{branch}")
        return self.result()

    def result(self):
        path = f"commits/{self.work.tip()}/status"
        wait(lambda: self.api(path)["state"] != "pending", 120, "the build has ended")
        return self.api(path)["state"]

    def has_sent_events(self, node):
        metrics = urllib3.request("GET", f"{self.cluster.metrics_url(node)}/metrics").data.decode()
        return re.search(r'hook_events_total\{told="ok"\} [1-9]', metrics)


@pytest.fixture
def team(tmp_path):
    with ExitStack() as stack:
        yield Team(tmp_path, stack)


@contextmanager
def buildbot(team, hook):
    team.run(team.block("token create builds"))
    (secret,) = re.findall(r"whsec_\S+", team.run(team.block(f"hook add {hook}")))
    (team.folder / "master.cfg").write_text(team.block("BuildmasterConfig"))
    # On busy cores, Buildbot starts more slowly than its command expects.
    team.run(f"HOOK_SECRET={secret}; export START_TIMEOUT=100")
    try:
        team.run(team.block("buildbot start"))
        yield
    finally:
        team.run("kill -KILL $(cat twistd.pid) || true")


@needs("buildbot")
def test_only_commits_that_buildbot_has_passed_reach_main_even_if_a_node_dies(team):
    team.stack.enter_context(buildbot(team, "builds"))
    team.run(team.block("hook test"))
    team.run(team.block("main --status"))

    team.commit("false")
    assert team.build("red") == "failure"
    refused = team.work.git("push", "origin", "main", ok=False)
    assert refused.code == 1
    assert "ci/build" in refused.err

    senders = wait(lambda: list(filter(team.has_sent_events, NODES)), 30, "an event is counted")
    team.cluster.kill(senders[0])
    team.commit("true")
    assert team.build("green") == "success"
    assert "committed on 2/3" in team.work.git("push", "origin", "main").err

    team.run("for n in $(seq 500); do git -C web commit -q --allow-empty -m $n; done")
    assert team.build("large") == "success"
    team.work.git("push", "origin", "main")
    assert team.api("branches/main")["commit"]["sha"] == team.work.tip()


@needs("buildbot")
def test_a_request_is_merged_once_buildbot_has_passed_its_head_even_if_a_node_dies(team):
    team.stack.enter_context(buildbot(team, "requests"))
    team.run(team.block("main --approvals 1 --status"))
    carol = team.cluster.cli("user", "add", "carol", "--admin", "--json").json()["token"]

    def approve_and_merge():
        assert team.send("POST", "pulls/1/reviews", {"event": "APPROVE"}, carol)[0] == 200
        return team.send("PUT", "pulls/1/merge", {})

    team.commit("false")
    team.work.git("push", "origin", "HEAD:refs/heads/topic")
    assert team.send("POST", "pulls", {"title": "Test", "head": "topic", "base": "main"})[0] == 201
    assert team.result() == "failure"
    status, reason = approve_and_merge()
    assert status == 405
    assert "ci/build" in reason

    senders = wait(lambda: list(filter(team.has_sent_events, NODES)), 30, "an event is counted")
    team.cluster.kill(senders[0])
    team.commit("true")
    assert team.build("topic") == "success"
    assert approve_and_merge()[0] == 200
    assert team.api("commits/main")["parents"][1]["sha"] == team.work.tip()

    log = (team.folder / "twistd.log").read_text()
    assert "Received 1 changes from GitHub PR #1" in log
    assert "Failed fetching PR" not in log


@needs("buildbot")
def test_buildbot_keeps_a_change_out_that_fails_only_behind_another_in_the_queue(team):
    (team.work.path / "CODEOWNERS").write_text("/last @dave\n")
    team.commit("test ! -e left -o ! -e right")
    team.work.git("push", "origin", "main")
    team.stack.enter_context(buildbot(team, "requests"))
    carol, dave = (
        team.cluster.cli("user", "add", name, "--admin", "--json").json()["token"]
        for name in ("carol", "dave")
    )
    team.run(team.block("--strict --status"))
    team.run(team.block("--code-owners"))

    def pull(number):
        return team.api(f"pulls/{number}")

    def approve(number, token):
        assert team.send("POST", f"pulls/{number}/reviews", {"event": "APPROVE"}, token)[0] == 200

    for number, name in enumerate(("left", "right", "last"), start=1):
        team.work.git("switch", "--create", name, "main")
        (team.work.path / name).write_text("1\n")
        team.work.git("add", name)
        team.work.git("commit", "--message", name)
        team.work.git("push", "origin", name)
        assert team.send("POST", "pulls", {"title": name, "head": name, "base": "main"})[0] == 201
        approve(number, carol)
        assert team.result() == "success"
    for number in (1, 2, 3):
        assert team.send("PUT", f"pulls/{number}/auto_merge", {"merge_method": "squash"})[0] == 200

    ended = wait(lambda: pull(2)["auto_merge_ended"], 120, "the second candidate has failed")
    assert ended["cause"] == "failed"
    assert pull(3)["merge_queue_entry"] is None
    approve(3, dave)
    wait(lambda: pull(3)["merged"], 120, "the last pull request has landed")
    assert {each["name"] for each in team.api("contents")} >= {"left", "last"}
    assert not pull(2)["merged"]
    for number in (1, 3):
        path = f"commits/{pull(number)['merge_commit_sha']}/statuses"
        assert "success" in [each["state"] for each in team.api(path)]


@needs("buildbot")
def test_buildbot_builds_a_proposal_only_after_its_release_and_then_its_candidate(team):
    team.stack.enter_context(buildbot(team, "requests"))
    team.run(team.block("--strict --status"))
    rita = team.cluster.cli("user", "add", "rita", "--json").json()["token"]
    team.run("gitquorum repo grant acme/web rita read && gitquorum repo edit acme/web --public")
    ran = team.folder / "ran"
    ran.touch()

    def propose(word):
        """The build leaves no clone behind, so the next one is like a new worker's."""
        team.commit(f"echo {word} >>{ran}; rm -rf .git")
        as_rita = (
            "-c",
            "http.extraHeader=",
            "-c",
            f"http.extraHeader=Authorization: Bearer {rita}",
        )
        team.work.git(*as_rita, "push", "origin", "HEAD:refs/for/main/fix")

    def build_another(name):
        """Events leave in order, so Buildbot has then had any event of the proposal."""
        team.work.git("switch", "--create", name, "origin/main")
        team.commit(f"echo {name}")
        team.work.git("push", "origin", name)
        assert team.send("POST", "pulls", {"title": name, "head": name, "base": "main"})[0] == 201
        assert team.result() == "success"
        team.work.git("switch", "main")

    def release():
        team.run(team.block("proposal release").replace(" 7 COMMIT", f" 1 {team.work.tip()}"))
        assert team.result() == "success"

    propose("first")
    build_another("one")
    assert not ran.read_text()
    release()
    assert ran.read_text().split() == ["first"]

    propose("second")
    assert team.send("POST", "pulls/1/reviews", {"event": "APPROVE"})[0] == 200
    assert team.send("PUT", "pulls/1/auto_merge", {"merge_method": "squash"})[0] == 200
    build_another("two")
    assert ran.read_text().split() == ["first"]
    release()
    wait(lambda: team.api("pulls/1")["merged"], 120, "the proposal has landed")
    assert ran.read_text().split()[:3] == ["first", "second", "second"]
    landed = team.api("pulls/1")["merge_commit_sha"]
    assert "success" in [each["state"] for each in team.api(f"commits/{landed}/statuses")]


@needs("goreleaser")
def test_goreleaser_publishes_a_release_with_its_files(team):
    (team.work.path / ".goreleaser.yaml").write_text(ARCHIVE_ONLY + team.block("github_urls"))
    team.commit("true")
    team.work.git("tag", "v1.0.0")
    team.work.git("push", "origin", "main", "v1.0.0")

    team.run(team.block("token create releases"))
    team.run("cd web && goreleaser release")

    (release,) = team.api("releases")
    assert (release["tag_name"], release["draft"]) == ("v1.0.0", False)
    urls = {each["name"]: each["browser_download_url"] for each in release["assets"]}
    assert set(urls) == {"web.tar.gz", "web_1.0.0_checksums.txt"}
    with tarfile.open(fileobj=io.BytesIO(team.get(urls["web.tar.gz"]).data)) as archive:
        assert archive.getnames() == ["Makefile"]

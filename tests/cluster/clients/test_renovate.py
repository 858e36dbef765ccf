"""Runs unmodified Renovate as docs/use/review.md says, against three nodes behind HAProxy.
Its dependencies are other repositories of the same cluster. ``tools/renovate`` installs it."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing, suppress

import pytest
import urllib3

from tests import ROOT
from tests.support.cluster.harness import NODES, Cluster, Work
from tests.support.transcript import Shell
from tests.support.values.certificates import certify
from tests.support.waiting import wait

PREFIX = ROOT / ".venv/renovate"
PATH = os.pathsep.join([f"{sys.prefix}/bin", f"{PREFIX}/bin", os.environ["PATH"]])

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.loopback_only(install="tools/renovate"),
    pytest.mark.skipif(
        not (shutil.which("haproxy") and shutil.which("micromamba")),
        reason="it needs micromamba and HAProxy; run: make test-tools",
    ),
]

# Renovate gives its token to git only for HTTPS on the standard port.
SITE = "https://localhost"
BALANCER = """listen git
  mode http
  balance roundrobin
  timeout connect 10s
  timeout client 10m
  timeout server 10m
"""
WARNING = 40
"""The level in Renovate's log."""

SETTINGS = {
    "prHourlyLimit": 0,
    "reviewers": ["carol"],
    "git-submodules": {"enabled": True, "automerge": True},
    "customManagers": [
        {
            "customType": "regex",
            "managerFilePatterns": ["theme-version"],
            "matchStrings": [r"(?<currentValue>v\S+)"],
            "depNameTemplate": "theme",
            "packageNameTemplate": f"{SITE}/acme/theme.git",
            "datasourceTemplate": "git-tags",
        }
    ],
}
SUBMODULE = f'[submodule "lib"]\n\tpath = lib\n\turl = {SITE}/acme/lib.git\n'


class Team:
    """The admin bob, the reviewer carol, and a shell for Renovate."""

    def __init__(self, folder, stack):
        self.folder = folder
        settings = {"GITQUORUM_ACCESS": "tokens", "GITQUORUM_PUBLIC_URL": SITE}
        self.cluster = stack.enter_context(closing(Cluster(folder, "direct", settings=settings)))
        self.cluster.up()
        self.certificate = self._start_balancer(stack)
        self.http = stack.enter_context(urllib3.PoolManager(ca_certs=self.certificate))
        wait(self._is_reachable, 60, "HAProxy listens")

        self.tokens = {
            name: self.cluster.cli("user", "add", name, "--admin", "--json").json()["token"]
            for name in ("bob", "carol")
        }
        self.cluster.cli("group", "add", "acme")
        environment = {
            "PATH": PATH,
            "HOME": str(folder),
            "GITQUORUM_HOME": str(self.cluster.home),
            "RENOVATE_BASE_DIR": str(folder / "renovate"),
            "RENOVATE_X_IGNORE_RE2": "true",
            "LOG_FILE": str(folder / "renovate.log"),
            **dict.fromkeys(("NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO"), self.certificate),
        }
        self.shell = stack.enter_context(closing(Shell(folder, environment)))
        (token,) = re.findall(r"Password: (\S+)", self.follow("user add renovate"))
        self.shell.run(f"export RENOVATE_TOKEN={token}", 60)

    def _start_balancer(self, stack):
        certificate, key = certify(self.folder)
        key.rename(f"{certificate}.key")
        lines = [f"bind 127.0.0.1:443 ssl crt {certificate}"]
        lines += [
            f"server node-{node} {self.cluster.url(node).removeprefix('http://')}" for node in NODES
        ]
        file = self.folder / "haproxy.cfg"
        file.write_text(BALANCER + "".join(f"  {line}\n" for line in lines))
        process = stack.enter_context(subprocess.Popen(["haproxy", "-db", "-f", file]))
        stack.callback(process.kill)
        return str(certificate)

    def _is_reachable(self):
        with suppress(urllib3.exceptions.NewConnectionError):
            return self.http.request("GET", f"{SITE}/readyz", retries=False).status == 200
        return False

    def follow(self, text):
        """Runs the guide's only block that contains ``text``, and returns its output."""
        page = (ROOT / "docs/use/review.md").read_text().replace("https://git.example.org", SITE)
        (block,) = (each for each in page.split("```")[1::2] if text in each)
        ended = self.shell.run(block.partition("\n")[2], 300)
        assert ended.code == 0, ended.output
        return ended.output

    def renovate(self):
        """Runs Renovate, and returns its log. There must be no warning in it."""
        shutil.rmtree(self.folder / "renovate/cache", ignore_errors=True)  # it has the old tags
        self.follow("renovate acme/web")
        log = (self.folder / "renovate.log").read_text()
        entries = map(json.loads, log.splitlines())
        assert [each for each in entries if each["level"] >= WARNING] == []
        return log

    def repository(self, name):
        self.cluster.cli("repo", "create", f"acme/{name}")
        work = Work.init(self.folder / name)
        work.git("remote", "add", "origin", f"{SITE}/acme/{name}.git")
        work.git("config", "http.sslCAInfo", self.certificate)
        work.git("config", "http.extraHeader", f"Authorization: Bearer {self.tokens['bob']}")
        return work

    def api(self, method, path, body=None, by="bob"):
        answer = self.http.request(
            method,
            f"{SITE}/api/v3/repos/acme/web/{path}",
            json=body,
            headers={"Authorization": f"Bearer {self.tokens[by]}"},
        )
        assert answer.status < 300, answer.data
        return answer.json()

    def requests(self):
        """Returns the open requests by their branches."""
        return {each["head"]["ref"]: each for each in self.api("GET", "pulls")}

    def approve(self, pull, by="carol"):
        self.api("POST", f"pulls/{pull['number']}/reviews", {"event": "APPROVE"}, by=by)


@pytest.fixture
def team(tmp_path):
    with ExitStack() as stack:
        yield Team(tmp_path, stack)


def release(work, tag):
    commit = work.commit(tag)
    work.git("tag", tag)
    work.git("push", "origin", "main", tag)
    return commit


def test_renovate_opens_updates_merges_closes_and_reopens_its_requests(team):
    lib = team.repository("lib")
    theme = team.repository("theme")
    web = team.repository("web")
    release(theme, "v1.0.0")
    (web.path / "theme-version").write_text("v1.0.0\n")
    (web.path / ".gitmodules").write_text(SUBMODULE)
    (web.path / "CODEOWNERS").write_text("/lib @bob\n")
    (web.path / "renovate.json").write_text(json.dumps(SETTINGS))
    web.git("add", ".")
    web.git("update-index", "--add", "--cacheinfo", f"160000,{release(lib, 'v1.0.0')},lib")
    web.git("commit", "--message", "Add the dependencies")
    web.git("push", "origin", "main")
    rule = ("--approvals", "1", "--code-owners", "--strict", "--status", "ci")
    team.cluster.cli("repo", "protect", "acme/web", "main", *rule)

    # It opens a request for each dependency.
    newest_lib = release(lib, "v1.1.0")
    release(theme, "v1.1.0")
    team.renovate()
    opened = team.requests()
    assert opened.keys() == {"renovate/lib-digest", "renovate/theme-1.x"}
    of_lib = opened["renovate/lib-digest"]
    of_theme = opened["renovate/theme-1.x"]
    assert of_theme["user"]["login"] == "renovate"
    assert of_theme["title"] == "Update dependency theme to v1.1.0"
    assert [each["login"] for each in of_theme["requested_reviewers"]] == ["carol"]
    assert [each["login"] for each in of_lib["requested_reviewers"]] == ["bob"]
    assert of_lib["auto_merge"]["enabled_by"]["login"] == "renovate"
    assert of_theme["auto_merge"] is None
    lib_path = f"pulls/{of_lib['number']}"
    theme_path = f"pulls/{of_theme['number']}"

    # It updates one, which ends that approval, and understands why the other cannot be merged.
    team.approve(of_theme)
    team.approve(of_lib)
    release(theme, "v1.2.0")
    team.api("POST", f"statuses/{of_lib['head']['sha']}", {"state": "success", "context": "ci"})
    assert "Needs approving review(s)" in team.renovate()
    assert team.requests().keys() == opened.keys()
    updated = team.api("GET", theme_path)
    assert updated["title"] == "Update dependency theme to v1.2.0"
    assert "+v1.2.0" in team.api("GET", f"{theme_path}/files")[0]["patch"]
    assert "the result has changed" in updated["unmet_requirements"][0]["message"]

    # With its owner's approval, the other lands through the queue while Renovate does not run.
    team.approve(of_lib, by="bob")
    entry = wait(lambda: team.api("GET", lib_path)["merge_queue_entry"], 60, "it is queued")
    team.api("POST", f"statuses/{entry['candidate']['sha']}", {"state": "success", "context": "ci"})
    merger = wait(lambda: team.api("GET", lib_path)["merged_by"], 60, "it has landed")
    assert merger["login"] == "renovate"
    assert team.api("GET", "contents/lib")["sha"] == newest_lib

    # It closes the other one once the releases are withdrawn.
    theme.git("push", "--delete", "origin", "v1.1.0", "v1.2.0")
    team.renovate()
    closed = team.api("GET", theme_path)
    assert closed["state"] == "closed"
    assert closed["title"].endswith("autoclosed")
    assert [each["name"] for each in team.api("GET", "branches")] == ["main"]

    theme.git("push", "origin", "v1.2.0")
    team.renovate()
    assert [each["number"] for each in team.requests().values()] == [of_theme["number"]]

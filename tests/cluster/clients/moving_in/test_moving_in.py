"""An organization moves in from a real Gitea, with its people and its pull requests."""

import csv
import json
import os
import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from copy import deepcopy
from functools import partial

import pytest

from node.cli.deploy.local.home import SSH_ABOVE
from tests.cluster.clients.moving_in import conversations
from tests.cluster.clients.moving_in.clients import Client
from tests.cluster.clients.moving_in.killing import TIMEOUT_S, Killer
from tests.cluster.clients.moving_in.later import NEWCOMER, go_on_working
from tests.cluster.clients.moving_in.organization import (
    API,
    BLOCKED,
    NAMESAKE,
    OUTSIDER,
    OWNER,
    STAFF,
    WEB,
)
from tests.cluster.clients.moving_in.pull_requests import (
    KINDS,
    ROUTE,
    attachments_among,
    requests_among,
)
from tests.cluster.clients.moving_in.rights import WIKI, Server
from tests.cluster.clients.moving_in.source import built
from tests.support.cluster.fork_server import COMMAND
from tests.support.cluster.harness import Cluster, git, refs_of, run
from tests.support.fakes.hooks import HttpReceiver
from tests.support.fakes.mail import MailSink
from tests.support.values.ssh import need
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.long]

PULLS = max(len(KINDS), int(os.environ.get("GITQUORUM_TEST_PULLS", "300")))

ACCOUNTS = {name: name.lower() for name in (*STAFF, NEWCOMER)} | {NAMESAKE: "sam-acme"}
"""The name here for each name in Gitea."""
SIGNED_IN = [name for name in ACCOUNTS if name != BLOCKED]
GITEAS_MISTAKES = {(name, f"push {WIKI} refs/heads/main") for name in ("aude", "rita")}
"""Gitea 1.25 accepts a push to a wiki from a team that may only read it."""
EVENTS = ("pull_request", "pull_request_review", "pull_request_review_comment", "issue_comment")


@pytest.fixture(scope="module")
def large():
    need("ssh")
    with built(PULLS, login_here) as source:
        yield source


@pytest.mark.timeout(900)
def test_an_organization_with_one_pull_request_of_each_kind_moves_in(tmp_path):
    need("ssh")
    with built(len(KINDS), login_here) as source:
        move_in(tmp_path, source, [OWNER, NAMESAKE, "rita", "cora"])


@pytest.mark.in_no_share
@pytest.mark.timeout(3600)
def test_a_large_organization_moves_in(tmp_path, large):
    move_in(tmp_path, large, SIGNED_IN)


@pytest.mark.in_no_share
@pytest.mark.timeout(7200)
def test_killing_the_import_at_each_kind_of_request_changes_nothing(tmp_path, large):
    move_in(tmp_path, large, SIGNED_IN, Killer())


def move_in(folder, source, names, killer=None):
    """``names`` are the people who then try their rights. They are the same for one source."""
    size = source.size
    pulls = deepcopy(source.pulls)
    with ExitStack() as stack:
        acme = stack.enter_context(source.running())
        site = Site(stack, folder / "cluster", acme, killer)
        site.plan()
        left_behind = site.move()["left_behind"]
        assert left_behind["issues"]["count"] == max(pulls[WEB]) + 1 - size
        assert left_behind["attachments"]["count"] == attachments_among(acme, size)
        assert left_behind["review_requests"]["count"] == requests_among(acme, pulls[WEB])
        site.check_equal(pulls)

        changed = go_on_working(acme, size)
        pulls[WEB] |= conversations.in_gitea(acme.admin, WEB, login_here, changed)
        site.move("--update")
        site.check_equal(pulls)
        site.check_that_a_repetition_writes_nothing()
        site.check_that_nobody_was_told()
        site.check_that_approvals_do_not_count(pulls[WEB])

        with ThreadPoolExecutor(1) as pool:
            here = pool.submit(site.rights, names)
            source.rights = source.rights or rights_in_gitea(acme, names, folder / "old")
        check_rights(here.result(), source.rights)


def rights_in_gitea(acme, names, folder):
    people = {name: acme[name] for name in names}
    people |= {"anybody": acme.anybody, "a stranger": acme[OUTSIDER]}
    old = Server(acme.admin, people, acme.server.ssh_port, acme.folder / "keys", folder)
    return old.abilities() - GITEAS_MISTAKES, old.code_owners()


def check_rights(here, there):
    abilities, code_owners = there
    found, found_owners = here
    assert sorted(found - abilities) == []
    assert sorted(abilities - found) == []
    # In CODEOWNERS, the namesake's name now means the stranger, who has no role.
    assert found_owners == {
        folder: ([ACCOUNTS[name] for name in owners if name != NAMESAKE], teams)
        for folder, (owners, teams) in code_owners.items()
    }


def login_here(login):
    return ACCOUNTS.get(login, f"{login.lower()}[imported]")


class Site:
    """A cluster in use. It sends mail, has a hook for all repositories, and has two accounts whose
    names are in Gitea too. Rita is the same person, and the namesake is not."""

    def __init__(self, stack, folder, acme, killer):
        self.folder = folder
        self.acme = acme
        self.killer = killer
        self._compared = {}
        self.receiver = stack.enter_context(HttpReceiver())
        self.mail = stack.enter_context(MailSink())
        settings = {
            "GITQUORUM_ACCESS": "tokens",
            "GITQUORUM_HOOK_TARGETS": json.dumps([self.receiver.url]),
            "LOGNAME": "ada",
        }
        self.cluster = Cluster(folder, "direct", settings=settings | self.mail.environment)
        stack.enter_context(closing(self.cluster)).up()

        cli = self.cluster.cli
        self.admin = self._client(cli("token", "create", "move", "--may", "all").out.strip())
        self._tokens = {}
        for name in ("rita", NAMESAKE):
            self._tokens[name] = cli("user", "add", name, "--json").json()["token"]
            cli("user", "edit", name, "--email", f"{name}@example.org")
        events = (f"--events={each}" for each in EVENTS)
        cli("hook", "add", "ci", f"{self.receiver.url}/ci", "--repos", "*", *events)

        self._source = stack.enter_context(killer.before(acme.url)) if killer else acme.url
        node = self.cluster.url(1)
        self._node = stack.enter_context(killer.before(node)) if killer else node

    def __getitem__(self, name):
        """Signs in the person who has this name in Gitea."""
        with open(self.folder / "acme.tokens.csv", newline="") as file:
            issued = {row["account"]: row["token"] for row in csv.DictReader(file)}
        return self._client((issued | self._tokens)[ACCOUNTS[name]])

    def plan(self):
        """The import leaves the two names to the admin, and changes nothing until then."""
        before = self._versions()
        assert run(self._command(), self._environment(), self.folder, ok=False).code == 1
        assert self._versions() == before

        plan = self.folder / "acme.txt"
        text = plan.read_text()
        for name, action in (("rita", "link+keys"), (NAMESAKE, "create")):
            asked = rf"(?m)^(user +\d+ +{name}) +ask\b.*"
            text, count = re.subn(asked, rf"\1 {action} {ACCOUNTS[name]}", text)
            assert count == 1, text
        plan.write_text(text)

    def move(self, *options):
        arguments = self._command(*options), self._environment(), self.folder
        if not self.killer:
            return run(*arguments, TIMEOUT_S).json()
        ran = self.killer.run(*arguments)
        assert ran.code == 0, (self.killer.kills, ran.said)
        for request in ("POST /api/v3/repos/acme/*/pulls/imported", "PATCH /access"):
            assert any(each.startswith(f"after {request}") for each in self.killer.kills)
        return ran.json()

    def check_equal(self, pulls):
        """Every write of a pull request changes its entry in the list, at least in ``updated_at``.
        So one is not read again if both that entry and the source's side are as before."""
        for repository, there in pulls.items():
            refs = self._refs(self.admin, repository)
            assert refs == self._refs(self.acme.admin, repository)
            listed = self.admin.pages(f"/repos/{repository}/pulls", state="all")
            assert sorted(each["number"] for each in listed) == sorted(there)

            states = {each["number"]: (_own_part(each), there[each["number"]]) for each in listed}
            earlier = self._compared.get(repository, {})
            due = {each: there[each] for each in there if states[each] != earlier.get(each)}
            here = conversations.in_cluster(self.admin, repository, due)
            found = conversations.differences(due, here)
            assert not found, "\n".join(found)
            conversations.for_each(partial(self._check_commits, repository, there), due)
            self._compared[repository] = states

    def _check_commits(self, repository, pulls, number):
        """A merge leads to its pull request, and each reviewed commit has come along."""
        pull = pulls[number]
        commits = f"/repos/{repository}/commits"
        if pull["merge_commit"]:
            found = self.admin.get(f"{commits}/{pull['merge_commit']}/pulls")
            assert [each["number"] for each in found] == [number]
        for commit in {commit for _, _, commit, *_ in pull["reviews"]}:
            assert self.admin.get(f"{commits}/{commit}")["sha"] == commit

    def check_that_a_repetition_writes_nothing(self):
        before = self._versions(owner="acme")
        run(self._command("--update"), self._environment(), self.folder, TIMEOUT_S)
        assert self._versions(owner="acme") == before

    def check_that_nobody_was_told(self):
        """A repository's events and mails go out in order, so those of a new comment come last."""
        for repository in (WEB, API):
            self["dana"].call("POST", f"/repos/{repository}/issues/1/comments", body="Hi @rita")
        wait(lambda: len(self.receiver.posted) >= 2, 60, "the hook is told of the comments")
        wait(lambda: len(self.mail.mails) >= 2, 60, "Rita is told of the comments")
        events = Counter(json.loads(each.body)["type"] for each in self.receiver.posted)
        assert events == {"issue_comment.created": 2}
        assert self.mail.tried == ["rita@example.org"] * 2

    def check_that_approvals_do_not_count(self, pulls):
        assert "reviewed" not in self._findings()
        number = max(number for number, pull in pulls.items() if _is_approved(pull))
        route = f"{ROUTE}/pulls/{number}"
        unmet = self.admin.get(route)["unmet_requirements"]
        assert [each["kind"] for each in unmet] == ["approvals"]
        assert self[OWNER].request("PUT", f"{route}/merge", {}).status == 405

        self["rita"].call("POST", f"{route}/reviews", event="APPROVE")
        if pulls[number]["author"].endswith("[imported]"):
            assert self[OWNER].request("PUT", f"{route}/merge", {}).status == 405
            self["colin"].call("POST", f"{route}/reviews", event="APPROVE")
        self[OWNER].call("PUT", f"{route}/merge", merge_method="merge")
        assert self._findings()["reviewed"] == 1

    def rights(self, names):
        people = {name: self[name] for name in names}
        people |= {"anybody": self._client(""), "a stranger": self._client(self._tokens[NAMESAKE])}
        ssh_port = self.cluster.base_port + SSH_ABOVE
        new = Server(self.admin, people, ssh_port, self.acme.folder / "keys", self.folder / "new")
        return new.abilities(), new.code_owners()

    def _command(self, *options):
        owner = f"{self._source}/acme"
        choices = "--people", "acme.txt", "--public", "--yes", "--json"
        return [*COMMAND, "repo", "import", "--all", owner, *choices, *options]

    def _environment(self):
        """That of an admin's laptop."""
        kept = {
            name: os.environ[name] for name in os.environ if name.startswith(("PATH", "PYTHON"))
        }
        return kept | {
            "HOME": str(self.folder),
            "TMPDIR": str(self.folder),
            "GITQUORUM_NODE": self._node,
            "GITQUORUM_TOKEN": self.admin.token,
            "GITQUORUM_SOURCE_TOKEN": self.acme.admin.token,
        }

    def _client(self, token):
        return Client(self.cluster.url(2), "/api/v3", token)

    def _refs(self, client, repository):
        url = client.remote(repository)
        return refs_of(git("ls-remote", "--heads", "--tags", url, cwd=self.folder).out)

    def _versions(self, owner=""):
        options = ("--owner", owner) if owner else ()
        listed = self.cluster.cli("repo", "list", *options, "--json").json()
        return {each["repo_id"]: each["version"] for each in listed}

    def _findings(self):
        report = self.cluster.cli("repo", "reviews", WEB, "main", "--csv", ok=False)
        assert report.code == 1, report.said
        return Counter(row["finding"] for row in csv.DictReader(report.out.splitlines()))


def _own_part(entry):
    """Leaves out the repository, which the head and the base describe too."""
    return entry | {end: (entry[end]["label"], entry[end]["sha"]) for end in ("head", "base")}


def _is_approved(pull):
    """Whether Gitea would merge it into ``main``."""
    verdicts = {
        author: verdict for author, verdict, *_ in pull["reviews"] if verdict != "COMMENTED"
    }
    is_ready = pull["state"] == "open" and pull["base"] == "main" and not pull["draft"]
    is_vetoed = "CHANGES_REQUESTED" in verdicts.values()
    return is_ready and verdicts.get("rita") == "APPROVED" and not is_vetoed

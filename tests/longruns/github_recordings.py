"""Gives the importer the answers that GitHub once gave to PyGithub's tests.

    GITQUORUM_TEST_PYGITHUB=CHECKOUT python -m tests.longruns.github_recordings

The recordings are not ours to distribute, so this is no part of the test suite. They are single
answers from many years and repositories. The importer reads each relevant one from the mock.

None of them is an answer of GraphQL about reviews. If ``GITQUORUM_TEST_GITHUB_SCHEMA`` names the
``schema.json`` of npm's ``@octokit/graphql-schema``, it checks the queries and the mock.
"""

import json
import os
import re
import sys
from ast import literal_eval
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

import graphql
import msgspec

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import TRIES, SourceApi
from node.cli.importing.hosts.graphql import Graphql
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITHUB, Host
from node.cli.importing.people import github as people
from node.cli.importing.protection import github as protection
from node.cli.importing.protection import github_graphql
from node.cli.importing.pulls.github import GithubPulls, details
from node.cli.importing.pulls.github.answers import Comment
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.github import graphql as fake_graphql
from tests.support.fakes.github.people import FakeOrganization
from tests.support.fakes.github.pulls import FakePulls
from tests.support.fakes.github.rest import NOT_FOUND, parts_of
from tests.support.fakes.source_host import Waits

REPOSITORY = r"(?:/api/v3)?/(?:repos/[^/]+/[^/]+|repositories/\d+)"
TEAM = r"(?:/organizations/\d+/team|/teams)/\d+"
VERDICTS = {"APPROVED": "approved", "CHANGES_REQUESTED": "changes_requested"}


class Recording(NamedTuple):
    file: str
    method: str
    path: str
    status: int
    headers: str
    body: str

    @property
    def items(self) -> list[Any]:
        found = json.loads(self.body)
        return found if isinstance(found, list) else [found]


def recordings(checkout: Path) -> Iterator[Recording]:
    """An exchange is ten lines, of which the first is the scheme."""
    for file in sorted((checkout / "tests/ReplayData").glob("*.txt")):
        if file.name.startswith("BadAttributes."):  # PyGithub has put wrong values into these
            continue
        lines = file.read_text(errors="replace").split("\n")
        for at, line in enumerate(lines[:-9]):
            if line in ("http", "https") and lines[at + 7].isdecimal():
                _, method, _, _, path, _, _, status, headers, body = lines[at : at + 10]
                yield Recording(file.name, method, path.split("?")[0], int(status), headers, body)


class Replay:
    """Each check takes one recording, and yields a name for each thing that it has compared."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._waits = Waits()
        self._api = SourceApi("secret", Recorder(), self._waits)
        self._host = Host(GITHUB, server.url, f"{server.url}/api/v3", "acme")

    def check(self, recording: Recording) -> list[str]:
        if recording.body in ("", "''"):
            return []
        if recording.status in (403, 429) or recording.path.endswith("/graphql"):
            return list(self._refusal(recording))
        checks = {
            rf"{REPOSITORY}(/commits/\w+)?/pulls(/\d+)?": self._pulls,
            rf"{REPOSITORY}/issues(/\d+)?/comments(/\d+)?": self._comments,
            rf"{REPOSITORY}/pulls(/\d+)?/comments(/\d+(/replies)?)?": self._line_comments,
            rf"{REPOSITORY}/pulls/\d+/reviews(/\d+(/dismissals)?)?": self._reviews,
            rf"{REPOSITORY}/issues(/\d+)?/events(/\d+)?": self._dismissals,
            r"/orgs/[^/]+": self._organization,
            rf"/orgs/[^/]+/(members|outside_collaborators)|{TEAM}/members": self._members,
            rf"/orgs/[^/]+/teams(/[^/]+)?|{TEAM}(/teams)?|{REPOSITORY}/teams": self._teams,
            rf"{REPOSITORY}/collaborators": self._collaborators,
            rf"/users/[^/]+/keys|{REPOSITORY}/keys(/\d+)?": self._keys,
            r"/users/[^/]+": self._profile,
            rf"{REPOSITORY}/(rulesets/\d+|branches/.+/protection)": self._rule,
        }
        for pattern, check in checks.items():
            if recording.status in (200, 201) and re.fullmatch(pattern, recording.path):
                return list(check(recording))
        return []

    def _serve(self, fake, answers=None):
        def answer(asked):
            path, _ = parts_of(asked)
            if path in (answers or {}):
                return 200, answers[path], {}
            return fake.answer(asked) or NOT_FOUND

        self._server.otherwise = answer

    def _read(self, fake):
        self._serve(fake)
        source = GithubPulls(self._api, self._host, fake.path)
        return {each.number: each for each in source.read(list(source.listing(0)))}

    def _roster(self, fake, answers):
        fake.add_repository("web")
        self._serve(fake, answers)
        return people.read(self._api, self._host, [HostedRepository("acme/web")])

    def _pulls(self, recording):
        fake = FakePulls()
        for each in recording.items:
            pull = fake.open(each["number"])
            pull.listed = {"node_id": pull.listed["node_id"]} | each
        found = self._read(fake)
        for each in recording.items:
            pull = found[each["number"]]
            head, base = each["head"], each["base"]
            assert (pull.title, pull.body) == (each["title"], each["body"] or "")
            assert pull.author.login == login_of(each)
            assert pull.state == ("merged" if each["merged_at"] else each["state"])
            assert pull.created_ms == ms_in(each["created_at"])
            assert (pull.branch, pull.head_oid) == (head["ref"], head["sha"])
            assert (pull.base, pull.base_oid) == (base["ref"], base["sha"])
            is_own = head["repo"] and head["repo"]["url"] == base["repo"]["url"]
            assert pull.is_from_fork == (not is_own)
            yield f"pull requests, {pull.state}" + ", of a deleted fork" * (not head["repo"])

    def _comments(self, recording, kind="comments"):
        fake = FakePulls()
        setattr(fake.open(1), kind, recording.items)
        found = {each.id: each for each in self._read(fake)[1].comments}
        for each in recording.items:
            comment = found[each["id"]]
            assert (comment.body, comment.author.login) == (each["body"], login_of(each))
            assert comment.updated_ms == ms_in(each["updated_at"])
            assert comment.reply_to == each.get("in_reply_to_id")
            if "/pull/" in each.get("html_url", ""):
                parent = each.get("pull_request_url") or each["issue_url"]
                assert parent.endswith(f"/{msgspec.convert(each, Comment).number}")
            yield comment if comment.lines else "comments"

    def _line_comments(self, recording):
        """The line that is derived from the hunk must be the one that GitHub names."""
        bare = [each | {"original_line": None} for each in recording.items]
        found = self._comments(recording, "line_comments")
        derived = self._comments(recording._replace(body=json.dumps(bare)), "line_comments")
        for each, comment, other in zip(recording.items, list(found), derived, strict=True):
            assert comment.lines.path == each["path"]
            assert comment.lines.head == each["original_commit_id"]
            is_current = each["commit_id"] == each["original_commit_id"]
            named = each.get("original_line") or (is_current and each.get("line"))
            if each.get("diff_hunk") and named:
                assert comment.lines.line == other.lines.line == named
                yield "comments on lines, whose number and hunk agree"
            else:
                yield "comments on lines, without a number or a hunk"

    def _reviews(self, recording):
        fake = FakePulls()
        fake.open(1).reviews = recording.items
        found = {each.id: each for each in self._read(fake)[1].reviews}
        for each in recording.items:
            review = found.get(each["id"])
            if each["state"] == "PENDING":
                assert review is None
            else:
                assert (review.body, review.author.login) == (each["body"], login_of(each))
                assert review.verdict == VERDICTS.get(each["state"], "commented")
            yield f"reviews, {each['state'].lower()}"

    def _dismissals(self, recording):
        for each in recording.items:
            if dismissed := each.get("dismissed_review"):
                fake = FakePulls()
                pull = fake.open(1)
                fake.review(pull, "DISMISSED", id=dismissed["review_id"])
                pull.dismissals.append(each)
                (review,) = self._read(fake)[1].reviews
                assert review.verdict == dismissed["state"]
                assert review.dismissal.reason == dismissed["dismissal_message"]
                yield "dismissals"

    def _organization(self, recording):
        (settings,) = recording.items
        base = settings.get("default_repository_permission")
        fake = FakeOrganization()
        try:
            roster = self._roster(fake, {"/orgs/acme": settings})
        except CommandError:
            assert base is None
            yield "organizations, refused because the token is no owner's"
        else:
            (everybody,) = roster.teams
            assert (everybody.role_everywhere or "none") == base
            yield "organizations"

    def _members(self, recording):
        members = [each for each in recording.items if "login" in each]
        fake = FakeOrganization()
        fake.add_team("web")
        roster = self._roster(fake, {"/orgs/acme/teams/web/members": members})
        assert roster.teams[0].members.keys() == {each["id"] for each in members}
        yield from ["members"] * len(members)

    def _teams(self, recording):
        """The oldest answers have no slug."""
        teams = [{"slug": "old"} | each for each in recording.items]
        answers = {"/orgs/acme/teams": teams, "/repos/acme/web/teams": teams}
        answers |= {f"/orgs/acme/teams/{each['slug']}/members": [] for each in teams}
        roster = self._roster(FakeOrganization(), answers)
        assert [each.id for each in roster.teams[:-1]] == [each["id"] for each in teams]
        roles = {"pull": "read", "push": "write", "admin": "admin", None: None}
        for each in teams:
            role = roster.repositories["acme/web"].teams.get(each["id"])
            assert role == roles[each.get("permission")]
            yield "teams"

    def _collaborators(self, recording):
        answers = {"/repos/acme/web/collaborators": recording.items}
        roles = self._roster(FakeOrganization(), answers).repositories["acme/web"].people
        for each in recording.items:
            assert (roles[each["id"]] == "admin") == each["permissions"]["admin"]
            assert (roles[each["id"]] != "read") == each["permissions"]["push"]
            yield "collaborators"

    def _keys(self, recording):
        answers = dict.fromkeys(["/users/ada/keys", "/repos/acme/web/keys"], recording.items)
        roster = self._roster(FakeOrganization(), answers)
        deploy_keys = roster.repositories["acme/web"].deploy_keys
        for each, own, deployed in zip(
            recording.items, roster.people[0].keys, deploy_keys, strict=True
        ):
            assert own.line == deployed.line == each["key"]
            assert deployed.may_write == (each.get("read_only") is False)
            yield "keys"

    def _profile(self, recording):
        (profile,) = recording.items
        (ada,) = self._roster(FakeOrganization(), {"/users/ada": profile | {"id": 1}}).people
        assert ada.email == (profile.get("email") or "")
        assert bool(ada.is_locked) == bool(profile.get("suspended_at"))
        yield "profiles"

    def _rule(self, recording):
        (rule,) = recording.items
        answers = {"": {"full_name": "acme/web", "allow_merge_commit": True}}
        if "rules" in rule:
            answers |= {"/rulesets": [{"id": 1}], "/rulesets/1": rule}
        else:
            answers["/branches"] = [{"name": "main", "protected": True}]
            answers["/branches/main/protection"] = rule
        fake = FakeOrganization()
        fake.add_repository("web")
        self._serve(fake, {f"/repos/acme/web{path}": body for path, body in answers.items()})
        (found,) = protection.read(self._api, self._host, "acme/web", "main").rules
        assert not any("the import cannot copy" in each for each in found.lacks), found.lacks
        yield "rules"

    def _refusal(self, recording):
        """Only a rate limit is waited for, and only an answer without errors is used."""
        wanted = ("retry-after", "x-ratelimit-remaining", "x-ratelimit-reset")
        given = dict(literal_eval(recording.headers))
        headers = {name: value for name, value in given.items() if name.lower() in wanted}
        self._server.otherwise = lambda _: (recording.status, recording.body.encode(), headers)
        self._waits.seconds.clear()
        if recording.status != 200:
            self._server.otherwise = _once(self._server.otherwise)
        try:
            Graphql(self._api, self._host).ask("{}", dict, {})
        except CommandError:
            is_refused = True
        else:
            is_refused = False
        is_limit = "RateLimitExceeded" in recording.file
        assert 0 < len(self._waits.seconds) < TRIES if is_limit else not self._waits.seconds
        if is_limit:
            yield "rate limits"
        else:
            assert is_refused == (recording.status != 200 or "errors" in recording.items[0])
            yield "refusals" if is_refused else "answers of GraphQL"


def _once(answer):
    waiting = [answer]
    return lambda asked: waiting.pop()(asked) if waiting else (200, {"data": {}}, {})


def login_of(item):
    return item["user"]["login"] if item["user"] else "ghost"


def ms_in(text):
    return datetime.fromisoformat(text).timestamp() * 1000


def schema_problems(file: Path, counts: Counter[str]) -> Iterator[str]:
    given = json.loads(file.read_text())
    real = graphql.build_client_schema(given.get("data", given), assume_valid=True)
    for name, text in (vars(details) | vars(github_graphql)).items():
        if isinstance(text, str) and text.startswith("\nquery"):
            errors = graphql.validate(real, graphql.parse(text))
            yield from (f"{name}: {each.message}" for each in errors)
            counts["queries, checked against the schema"] += 1
    for name, kind in fake_graphql.schema().type_map.items():
        for field, declared in getattr(kind, "fields", {}).items():
            if str(declared.type) != str(real.type_map[name].fields[field].type):
                yield f"the mock's {name}.{field} has another type"


def main() -> int:
    counts = Counter[str]()
    problems = []
    seen = set()
    with answering(Server()) as server:
        replay = Replay(server)
        for each in recordings(Path(os.environ["GITQUORUM_TEST_PYGITHUB"])):
            if (each.path, each.body) in seen:
                continue
            seen.add((each.path, each.body))
            try:
                counts.update(replay.check(each))
            except json.JSONDecodeError:
                counts[f"skipped, because {each.file} has no JSON"] += 1
            except (AssertionError, CommandError, KeyError) as error:
                problems.append(f"{each.file}, {each.method} {each.path}: {error!r}")
    if schema := os.environ.get("GITQUORUM_TEST_GITHUB_SCHEMA"):
        problems += schema_problems(Path(schema), counts)
    for name, count in sorted(counts.items()):
        sys.stdout.write(f"{count:5} {name}\n")
    sys.stdout.writelines(f"{each}\n" for each in (*problems, f"{len(problems)} problems"))
    return int(bool(problems) or not counts)


if __name__ == "__main__":
    sys.exit(main())

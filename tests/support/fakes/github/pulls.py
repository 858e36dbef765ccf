"""The pull requests of one repository. Each change takes a second on the fake's clock."""

import json
from dataclasses import dataclass, field
from itertools import count

from tests.support.fakes.github import graphql
from tests.support.fakes.github.rest import NOT_FOUND, page_of, parts_of, time_at, user

ADA = user("ada", 1)
BOB = user("bob", 2)
HEAD = "a" * 40
BASE = "b" * 40
HUNK = "@@ -10,3 +20,4 @@ def total():\n kept\n-removed\n+added\n+more"


@dataclass
class FakePull:
    """The dictionaries have the shapes that REST gives them."""

    listed: dict
    comments: list = field(default_factory=list)
    line_comments: list = field(default_factory=list)
    reviews: list = field(default_factory=list)
    dismissals: list = field(default_factory=list)
    resolvers: dict = field(default_factory=dict)
    merged_by: dict | None = None
    merge_commit: str | None = None
    commits: list = field(default_factory=list)
    """The author and the committer of each."""


class FakePulls:
    def __init__(self, path="acme/web"):
        self.path = path
        self.pulls = {}
        self.issue_comments = []
        self.pages_max = 300
        self.now_s = 0
        self._ids = count(2**31)

    def open(self, number, *, branch="topic", head=HEAD, base=BASE, fork=1, **fields):
        """``fork`` is the ID of the head's repository. That of the base is 1."""
        now = self.tick()
        listed = {
            "number": number,
            "node_id": f"PR_{self.path}_{number}",
            "state": "open",
            "title": f"Change {number}",
            "body": None,
            "user": ADA,
            "draft": False,
            "created_at": now,
            "updated_at": now,
            "closed_at": None,
            "merged_at": None,
            "head": {"ref": branch, "sha": head, "repo": fork and self._repository(fork)},
            "base": {"ref": "main", "sha": base, "repo": self._repository(1)},
        }
        self.pulls[number] = FakePull(listed | fields)
        return self.pulls[number]

    def close(self, pull):
        pull.listed |= {"state": "closed", "closed_at": self._touch(pull)}

    def merge(self, pull, commit, by=BOB):
        self.close(pull)
        pull.listed["merged_at"] = pull.listed["closed_at"]
        pull.merged_by = by
        pull.merge_commit = commit

    def comment(self, pull, body="Why?", **fields):
        pull.comments.append(self._comment(pull, body) | fields)
        return pull.comments[-1]

    def comment_on_issue(self, number):
        url = f"https://github.example.org/{self.path}/issues/{number}#issuecomment-1"
        self.issue_comments.append(self._written("On an issue", self.tick(), url))

    def comment_on_line(self, pull, body="Here?", **fields):
        """The fields without ``original`` are null, as in an outdated comment."""
        place = {
            "path": "total.py",
            "diff_hunk": HUNK,
            "commit_id": "c" * 40,
            "original_commit_id": pull.listed["head"]["sha"],
            "line": None,
            "original_line": 22,
            "side": "RIGHT",
            "subject_type": "line",
            "pull_request_review_id": None,
        }
        pull.line_comments.append(self._comment(pull, body) | place | fields)
        return pull.line_comments[-1]

    def review(self, pull, state, body="", **fields):
        review = {"id": next(self._ids), "user": BOB, "state": state, "body": body}
        review["commit_id"] = pull.listed["head"]["sha"]
        if state != "PENDING":
            review["submitted_at"] = self._touch(pull)
        pull.reviews.append(review | fields)
        return pull.reviews[-1]

    def dismiss(self, pull, review, message, by=ADA):
        dismissed = {
            "state": review["state"].lower(),
            "review_id": review["id"],
            "dismissal_message": message,
        }
        review["state"] = "DISMISSED"
        event = {"actor": by, "created_at": self._touch(pull), "dismissed_review": dismissed}
        pull.dismissals.append(event)

    def tick(self):
        self.now_s += 1
        return time_at(self.now_s)

    def answer(self, asked):
        """Returns ``None`` if the request is about something else."""
        path, query = parts_of(asked)
        if path == "/api/graphql" and "ids" in json.loads(asked.body)["variables"]:
            by_id = {each.listed["node_id"]: each for each in self.pulls.values()}
            return 200, graphql.answer(by_id, **json.loads(asked.body)), {}
        match path.removeprefix(f"/repos/{self.path}/").split("/"):
            case ["pulls"]:
                assert query["state"] == "all"
                return page_of(_sorted([each.listed for each in self.pulls.values()], query), query)
            case ["pulls" | "issues" as route, "comments"]:
                found = [each for pull in self.pulls.values() for each in _comments(pull, route)]
                found += self.issue_comments if route == "issues" else []
                recent = [each for each in found if each["updated_at"] > query["since"]]
                return page_of(_sorted(recent, query), query, pages_max=self.pages_max)
            case ["pulls" | "issues" as route, number, "comments"]:
                return page_of(_comments(self.pulls[int(number)], route), query)
            case ["pulls", number] if number.isdecimal():
                pull = self.pulls.get(int(number))
                return (200, pull.listed, {}) if pull else NOT_FOUND
        return None

    def _repository(self, number):
        return {"id": number, "full_name": self.path if number == 1 else "eve/fork"}

    def _comment(self, pull, body):
        url = f"https://github.example.org/{self.path}/pull/{pull.listed['number']}#r1"
        return self._written(body, self._touch(pull), url)

    def _written(self, body, now, url):
        times = {"created_at": now, "updated_at": now}
        return {"id": next(self._ids), "user": BOB, "body": body, "html_url": url, **times}

    def _touch(self, pull):
        pull.listed["updated_at"] = self.tick()
        return pull.listed["updated_at"]


def _comments(pull, route):
    return pull.comments if route == "issues" else pull.line_comments


def _sorted(items, query):
    key = f"{query.get('sort', 'created')}_at"
    return sorted(items, key=lambda each: each[key], reverse=query.get("direction") != "asc")

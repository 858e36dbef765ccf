"""Adds the pull requests of one repository to the mock of Gitea in ``source_host.py``. The answers
have the shapes and the quirks of Gitea 1.25."""

import re
from datetime import UTC, datetime
from itertools import count
from urllib.parse import parse_qsl

ADA = {"id": 2, "login": "ada"}
BOB = {"id": 3, "login": "bob"}
BEGAN_AT = 1_600_000_000
HUNK = "@@ -1 +1 @@\n-old\n+new"


def stamp(at):
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


class GiteaPulls:
    def __init__(self, move, name="web", **fields):
        self.work = move.add(name, **fields)
        self.main = self.work.tip()
        self.repository = {"id": 1, "full_name": f"acme/{name}", "created_at": stamp(BEGAN_AT)}
        self.pulls = {}
        self.events = {}
        self.reviews = {}
        self.before = lambda path, query: None
        """Sees each request, and may answer in the mock's place."""
        self._host = move.host
        self._root = f"/api/v1/repos/acme/{name}/"
        self._ids = count(1)
        self._clock = count(BEGAN_AT, 3600)
        self._otherwise = move.host.otherwise
        move.host.otherwise = self._answer

    def add(self, number, *, state="closed", head=None, **fields):
        """By default, it comes from a fork that is gone."""
        tree = f"{self.main}^{{tree}}"
        head = (
            head or self.work.git("commit-tree", "-p", self.main, f"-m{number}", tree).out.strip()
        )
        self.work.git("update-ref", f"refs/pull/{number}/head", head)
        now = stamp(next(self._clock))
        self.pulls[number] = {
            "number": number,
            "user": ADA,
            "title": f"Change {number}",
            "state": state,
            "comments": 0,
            "review_comments": 0,
            "base": {"label": "main", "repo": self.repository},
            "head": {"label": f"topic-{number}", "sha": head, "repo": None},
            "merge_base": self.main,
            "created_at": now,
            "updated_at": now,
        } | fields
        self.events[number] = []
        self.reviews[number] = []
        return head

    def change(self, number, **fields):
        self.pulls[number] |= {"updated_at": stamp(next(self._clock))} | fields

    def comment(self, number, body):
        self.change(number, comments=self.pulls[number]["comments"] + 1)
        url = f"https://old.example.org/acme/web/pulls/{number}"
        return self._event(number, "comment", body=body, pull_request_url=url)

    def merge(self, number, by):
        head = self.pulls[number]["head"]["sha"]
        self.change(number, merged=True, merged_by=by, merge_commit_sha=head)
        self.pulls[number]["merged_at"] = self.pulls[number]["updated_at"]
        self._event(number, "merge_pull", user=by)

    def edit(self, text, **fields):
        """This does not move the time of the pull request."""
        text |= {"updated_at": stamp(next(self._clock))} | fields

    def review(self, number, state, body="", *, line=0):
        """Returns its comment on the line."""
        self.change(number, review_comments=self.pulls[number]["review_comments"] + 1)
        now = self.pulls[number]["updated_at"]
        comment = {"id": next(self._ids), "user": BOB, "body": "Why?", "path": "file"}
        comment |= {"position": line, "diff_hunk": HUNK, "created_at": now, "updated_at": now}
        review = {"id": next(self._ids), "user": BOB, "state": state, "body": body}
        review |= {"commit_id": self.pulls[number]["head"]["sha"], "submitted_at": now}
        self.reviews[number].append(review | {"comments_count": int(line > 0), "lines": [comment]})
        self._event(number, "review", body=body, review_id=review["id"])
        return comment

    def take_read(self):
        """Returns the numbers about which the mock was asked since the last call."""
        found = (re.search(r"/(?:pulls|issues)/(\d+)", each.path) for each in self._host.asked)
        numbers = {int(each[1]) for each in found if each}
        self._host.asked.clear()
        return numbers

    def _event(self, number, kind, **fields):
        now = self.pulls[number]["updated_at"]
        event = {"id": next(self._ids), "type": kind, "user": BOB, **fields}
        event |= {"created_at": now, "updated_at": now}
        self.events[number].append(event)
        return event

    def _answer(self, asked):
        path, _, query = asked.path.removeprefix(self._root).partition("?")
        query = dict(parse_qsl(query))
        if answer := self.before(path, query):
            return answer
        pulls = [each | {"merged_by": None} for each in self.pulls.values()]
        match [int(each) if each.isdecimal() else each for each in path.split("/")]:
            case ["pulls"]:
                if query.get("sort") == "recentupdate":
                    pulls.sort(key=lambda each: each["updated_at"], reverse=True)
                return _page(
                    [each for each in pulls if query["state"] in ("all", each["state"])], query
                )
            case ["issues"]:
                return _page([] if query.get("type") == "issues" else pulls, query)
            case ["issues", "comments"]:
                comments = (each for number in self.pulls for each in self._comments(number))
                return _page(
                    [each for each in comments if each["updated_at"] >= query["since"]], query
                )
            case ["pulls" | "issues", number]:
                return 200, self.pulls[number], {}
            case ["issues", number, "comments"]:
                return 200, self._comments(number), {}
            case ["issues", number, "timeline"]:
                return 200, self.events[number] or None, {}
            case ["pulls", number, "reviews"]:
                return _page(self.reviews[number], query)
            case ["pulls", number, "reviews", review, "comments"]:
                (found,) = (each for each in self.reviews[number] if each["id"] == review)
                return 200, found["lines"], {}
        return self._otherwise(asked)

    def _comments(self, number):
        return [each for each in self.events[number] if each["type"] == "comment"]


def _page(items, query):
    size = int(query["limit"])
    start = (int(query.get("page", 1)) - 1) * size
    page = items[start : start + size]
    if any(each.get("is_damaged") for each in page if "sort" in query):
        return 500, {"message": ""}, {}
    return 200, page, {"X-Total-Count": str(len(items))}

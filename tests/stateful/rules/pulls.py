"""Pull requests as stored data: their numbers, states and comments. Merges have their own test."""

import re

from tests.stateful.model import Pull
from tests.stateful.rules import cluster_check, refs, repository_check, rule
from tests.stateful.scenario import NoEffect, require, require_equal

RECORD_BYTES = 1000
"""A record, its entry in an index, and the counter."""
COMMENT_BYTES = 300


@rule(2)
def open_pull(s):
    """Proposes a new branch. Closes an earlier request instead if one is open."""
    name, repository = refs.with_commits(s)
    for number, pull in repository.pulls.items():
        if pull.state == "open":
            body = {"state": "closed"}
            s.write(name, "PATCH", f"/api/v3/repos/{name}/pulls/{number}", body)
            pull.state = "closed"
            repository.allow(RECORD_BYTES)
            return
    if repository.head not in repository.refs:
        raise NoEffect
    head = f"proposal-{next(s.numbers)}"
    refs.push_onto(s, name, f"refs/heads/{head}", repository.refs[repository.head], is_large=False)
    pull = Pull(s.text(20), head, repository.head.removeprefix("refs/heads/"))
    body = {"title": pull.title, "head": pull.head, "base": pull.base}
    opened = s.write(name, "POST", f"/api/v3/repos/{name}/pulls", body, size_bytes=RECORD_BYTES)
    number = opened.json["number"]
    require(number == len(repository.pulls) + 1, f"a new request of {name} is #{number}")
    repository.pulls[number] = pull


@rule(2)
def comment_on_pull(s):
    """Adds a comment, or deletes one."""
    if not s.repository()[1].pulls:
        open_pull(s)
    name, repository = s.repository()
    number = s.pick(repository.pulls)
    comments = repository.pulls[number].comments
    if comments and s.chance(0.4):
        comment = s.pick(comments)
        s.write(name, "DELETE", f"/api/v3/repos/{name}/issues/comments/{comment}")
        del comments[comment]
        return
    text = s.text(s.pick((20, 2000)))
    path = f"/api/v3/repos/{name}/issues/{number}/comments"
    written = s.write(name, "POST", path, {"body": text}, size_bytes=len(text) + COMMENT_BYTES)
    comments[written.json["id"]] = text


def size_of(pull):
    return RECORD_BYTES + sum(len(text) + COMMENT_BYTES for text in pull.comments.values())


@repository_check
def check_pulls(s, name, repository):
    shown = {}
    for each in s.read(f"/api/v3/repos/{name}/pulls?state=all&per_page=100"):
        comments = s.read(f"/api/v3/repos/{name}/issues/{each['number']}/comments?per_page=100")
        shown[each["number"]] = Pull(
            each["title"],
            each["head"]["ref"],
            each["base"]["ref"],
            each["state"],
            {comment["id"]: comment["body"] for comment in comments},
        )
    require_equal(shown, repository.pulls, f"the pull requests of {name}")


@cluster_check
def check_inbox(s):
    """The page of the author's requests has the open ones of all live repositories."""
    if not any(repository.pulls for repository in s.model.live.values()):
        return
    stored = {
        (name, str(number))
        for name, repository in s.model.live.items()
        for number, pull in repository.pulls.items()
        if pull.state == "open"
    }
    page = s.cluster.page(s.cluster.reliable[0], "/-/pulls")
    require(page.ok and b"has not answered" not in page.body, f"the page is incomplete: {page}")
    links = re.findall(r'href="/([^"]+)/pull/(\d+)"', page.body.decode())
    shown = {(name, number) for name, number in links if name not in s.model.unfinished}
    require(shown == stored, f"the page shows {sorted(shown)}, but {sorted(stored)} are open")

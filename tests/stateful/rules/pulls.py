"""Pull requests as stored data: their numbers, states, comments and commits.
Merges have their own test."""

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
            note_bases(repository)
            pull.state = "closed"
            repository.allow(RECORD_BYTES)
            return
    if repository.head not in repository.refs:
        raise NoEffect
    head = f"proposal-{next(s.numbers)}"
    tip = refs.push_onto(
        s, name, f"refs/heads/{head}", repository.refs[repository.head], is_large=False
    )
    pull = Pull(s.text(20), head, repository.head.removeprefix("refs/heads/"), tip=tip)
    body = {"title": pull.title, "head": pull.head, "base": pull.base}
    opened = s.write(name, "POST", f"/api/v3/repos/{name}/pulls", body, size_bytes=RECORD_BYTES)
    number = opened.json["number"]
    require(number == len(repository.pulls) + 1, f"a new request of {name} is #{number}")
    repository.pulls[number] = pull
    note_bases(repository)


@rule(2)
def abandon_pull(s):
    """Deletes the branch of an open pull request, after a push that its record has not seen."""
    name, repository = refs.with_commits(s)
    if not any(pull.state == "open" for pull in repository.pulls.values()):
        open_pull(s)
    (pull,) = (each for each in repository.pulls.values() if each.state == "open")
    ref = f"refs/heads/{pull.head}"
    if ref not in repository.refs:
        raise NoEffect
    pull.tip = refs.push_onto(s, name, ref, pull.tip, is_large=s.chance(0.3))
    note_bases(repository)
    repository.allow(RECORD_BYTES)
    refs.push(s, name, ref, None)
    (shown,) = s.read(f"/api/v3/repos/{name}/pulls?state=open")
    require(shown["head"]["sha"] == pull.tip.oid, f"#{shown['number']} has lost its last head")


def note_bases(repository):
    for pull in repository.pulls.values():
        base = repository.refs.get(f"refs/heads/{pull.base}")
        if base and pull.state == "open":
            pull.bases.add(base)


def kept_commits(repository):
    tips = (tip for pull in repository.pulls.values() for tip in (pull.tip, *pull.bases))
    return {commit for tip in tips for commit in tip.history}


@rule(2)
def comment_on_pull(s):
    """Adds a comment, or deletes one."""
    if not s.repository()[1].pulls:
        open_pull(s)
    name, repository = s.repository()
    number = s.pick(repository.pulls)
    comments = repository.pulls[number].comments
    note_bases(repository)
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
            each["proposal"] and each["head"]["sha"],
            each["proposal"] and each["proposal"]["released_sha"],
            each["imported"],
        )
    require_equal(shown, repository.pulls, f"the pull requests of {name}")
    tips = [pull.tip for pull in repository.pulls.values() if s.is_unverified(name, pull.tip.oid)]
    if tips:
        refs.check_content(s, name, tips)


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

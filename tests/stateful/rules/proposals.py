"""Proposals as stored data. No ref keeps their commits, and ``pulls.py`` checks that those stay."""

from tests.stateful.commits import push_request
from tests.stateful.model import Pull
from tests.stateful.rules import pulls, refs, rule
from tests.stateful.scenario import NoEffect
from tests.support.values.access import user


@rule(3)
def push_a_proposal(s):
    """Adds a commit to the open proposal, or else opens one."""
    name, repository = refs.with_commits(s)
    opened = {number: pull for number, pull in repository.pulls.items() if pull.state == "open"}
    if any(not pull.proposed for pull in opened.values()):
        pulls.open_pull(s)  # closes it
        opened = {}
    number = next(iter(opened), len(repository.pulls) + 1)
    base = repository.head.removeprefix("refs/heads/")
    pull = opened.get(number) or Pull("", f"refs/pull/{number}/head", base)
    start = repository.refs.get(f"refs/heads/{pull.base}")
    if start is None or (pull.tip and start.history[0] is not pull.tip.history[0]):
        raise NoEffect

    commit = refs.new_commit(s, name, pull.tip or start, is_large=s.chance(0.4))
    ref = f"refs/for/{pull.base}/topic-{number}"
    s.write(
        name,
        "POST",
        f"/{name}.git/git-receive-pack",
        push_request(ref, None, commit, commit.objects),
        {"Content-Type": "application/x-git-receive-pack-request"},
        size_bytes=pulls.RECORD_BYTES + sum(each.raw_length() for each in commit.objects),
        invalid=repository.settings.get("proposals") == "off",
        accepted=lambda answer: f"ok {ref}\n".encode() in answer.body,
    )
    pull.title = pull.title or commit.subject
    pull.tip = commit
    pull.proposed = commit.oid
    repository.pulls[number] = pull
    pulls.note_bases(repository)


@rule(1)
def release_a_proposal(s):
    """The account that releases the commit is removed afterwards, and its release stays."""
    push_a_proposal(s)
    name, repository = s.repository()
    number, pull = next(each for each in repository.pulls.items() if each[1].state == "open")
    login = f"releaser-{next(s.numbers)}"
    s.must("PATCH", "/access", {login: user(login, admin=True)})
    try:
        path = f"/api/v3/repos/{name}/pulls/{number}/release"
        s.write(
            name, "PUT", path, {"sha": pull.proposed}, {"Authorization": f"Bearer {login}-write"}
        )
    finally:
        s.must("PATCH", "/access", {login: None})
    pull.released = pull.proposed
    repository.allow(pulls.RECORD_BYTES)

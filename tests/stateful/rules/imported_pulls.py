"""Imported pull requests as stored data. ``pulls.py`` checks their texts, marks and commits."""

import io

from dulwich.object_format import SHA1
from dulwich.pack import write_pack_objects

from tests.stateful.model import Pull, Repository
from tests.stateful.rules import pulls, refs, repositories, rule
from tests.stateful.scenario import NoEffect, require
from tests.support.imported_pulls import GONE, body_of, changed, comment, source_pull

COMMENT_ID = 1
"""That of an imported pull request's first comment, within its number's IDs."""


@rule(3)
def import_a_pull(s):
    """Brings a closed pull request whose commit no ref has, and repeats that."""
    name, repository = refs.with_commits(s)
    start = repository.refs.get(repository.head)
    if start is None:
        raise NoEffect
    number = len(repository.pulls) + 1
    commit = refs.new_commit(s, name, start, is_large=s.chance(0.3))
    base = repository.head.removeprefix("refs/heads/")
    head = f"imported-{next(s.numbers)}"
    pull = Pull(s.text(20), head, base, "closed", is_imported=True, tip=commit, bases={start})
    has_branch = s.chance(0.5)
    if not has_branch:
        pull.head = f"refs/pull/{number}/head"
        pull.proposed = commit.oid
    text = pull.comments[number * 10**6 + COMMENT_ID] = s.text(20)
    given = _as_source(number, pull, text, head=head, has_branch=has_branch)

    size_bytes = pulls.size_of(pull) + sum(each.raw_length() for each in commit.objects)
    _send(s, name, given, _pack_of(commit), size_bytes)
    repository.pulls[number] = pull
    repeated = s.must("POST", _path(name), body_of([given]))
    require(_outcome(repeated) == "unchanged", f"a repeated import has changed #{number}")


@rule(2)
def import_a_pull_again(s):
    """The source has edited its title and its comment. A comment that was deleted here stays so,
    and the number of a native pull request is refused."""
    if not s.repository()[1].pulls:
        import_a_pull(s)
    name, repository = s.repository()
    number = s.pick(repository.pulls)
    pull = repository.pulls[number]
    title = s.text(20)
    text = s.text(20)
    given = _as_source(number, pull, text, title=title, version=str(next(s.numbers)))
    if not pull.is_imported:
        answer = s.send("POST", _path(name), body_of([given]))
        require(not answer.ok or _outcome(answer) == "refused", f"an import has taken #{number}")
        return

    _send(s, name, given, b"", pulls.size_of(pull))
    pull.title = title
    if number * 10**6 + COMMENT_ID in pull.comments:
        pull.comments[number * 10**6 + COMMENT_ID] = text


@rule(1)
def import_a_swept_commit(s):
    """A sweep removes the commit of an imported pull request, which the source then sends again.
    The repository is a new one, because the model knows no pull request without its commits."""
    number = next(s.numbers)
    name = f"acme/leak-{number}"
    s.must("POST", "/repos", {"repo_id": name})
    repository = s.model.live[name] = Repository(number, {number})
    s.focus = name
    start = refs.push_onto(s, name, repository.head, None, is_large=False, may_be_stale=False)
    secret = refs.new_commit(s, name, start, is_large=False)
    given = source_pull(1, start.oid, secret.oid, state="closed")
    pack = _pack_of(secret)
    try:
        s.must("POST", _path(name), body_of([given], pack))
        s.cluster.correct_clock()
        swept = s.cluster.operate("repo", "sweep", name, "--commit", secret.oid, "--yes")
        require(swept.code == 0, f"the sweep of {name} has failed: {swept}")
        listed = s.read(f"/repos/{name}/sweep").get("removed_commits")
        require(listed == [secret.oid], f"{name} lists {listed} as removed")
        answer = s.send("POST", _path(name), body_of([changed(given)], pack))
        require(not answer.ok, f"an import has brought {secret.oid} back to {name}")
    finally:
        repositories.delete_permanently(s, name)


def _pack_of(commit):
    pack = io.BytesIO()
    write_pack_objects(pack.write, list(commit.objects), SHA1)
    return pack.getvalue()


def _as_source(number, pull, text, **more):
    base = next(iter(pull.bases), pull.tip)
    fields = {"title": pull.title, "base": pull.base, "comments": (comment(1, text, GONE),)}
    return source_pull(number, base.oid, pull.tip.oid, state="closed", author=GONE, **fields | more)


def _send(s, name, given, pack, size_bytes):
    answer = s.write(name, "POST", _path(name), body_of([given], pack), size_bytes=size_bytes)
    require(_outcome(answer) != "refused", f"the import of #{given.number} was refused")


def _path(name):
    return f"/api/v3/repos/{name}/pulls/imported"


def _outcome(answer):
    return answer.json["results"][0]["outcome"]

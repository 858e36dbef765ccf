"""Imported pull requests as stored data. ``pulls.py`` checks their texts, marks and commits."""

import io

from dulwich.object_format import SHA1
from dulwich.pack import write_pack_objects

from tests.stateful.model import Pull
from tests.stateful.rules import pulls, refs, rule
from tests.stateful.scenario import NoEffect, require
from tests.support.imported_pulls import GONE, body_of, comment, source_pull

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

    pack = io.BytesIO()
    write_pack_objects(pack.write, list(commit.objects), SHA1)
    size_bytes = pulls.size_of(pull) + sum(each.raw_length() for each in commit.objects)
    _send(s, name, given, pack.getvalue(), size_bytes)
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

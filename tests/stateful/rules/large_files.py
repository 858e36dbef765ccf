"""What was accepted can be used: no pointer lacks its file, a locked file does not change, and a
range of a large file has the right bytes."""

from contextlib import suppress

from tests.stateful.commits import Commit
from tests.stateful.model import Repository
from tests.stateful.rules import refs, repositories, rule
from tests.stateful.scenario import NoEffect, require

LFS = {"Content-Type": "application/vnd.git-lfs+json"}


@rule(1)
def push_pointer_without_file(s):
    name, repository = s.repository()
    parent = repository.refs.get(repository.head)
    _require_refusal(s, name, Commit(next(s.numbers), parent, s.rng.randbytes(40), True, ""))


@rule(1)
def change_locked_file(s):
    """The lock belongs to a token of a new repository, which is deleted with both."""
    s.cluster.start_node()
    s.cluster.correct_clock()
    number = next(s.numbers)
    name = f"acme/art-{number}"
    s.must("POST", "/repos", {"repo_id": name})
    s.model.live[name] = Repository(number, {number})
    s.focus = name
    first = refs.push_commit(s, may_be_stale=False)

    token = s.must("POST", "/tokens", {"for": name, "name": "artist", "may": "write"}).json["token"]
    holder = LFS | {"Authorization": f"Bearer {token}"}
    locks = f"/{name}.git/info/lfs/locks"
    lock = s.must("POST", locks, {"path": "file"}, holder).json["lock"]
    _require_refusal(s, name, Commit(next(s.numbers), first, b"changed", False, ""))

    s.must("POST", f"{locks}/{lock['id']}/unlock", {}, holder)
    refs.push_commit(s, main=True, may_be_stale=False)
    repositories.delete_permanently(s, name)


@rule(1)
def download_range(s):
    name, _ = s.repository()
    commit = refs.push_commit(s, is_large=True)
    first, last = sorted(s.rng.choices(range(len(commit.content)), k=2))
    path = f"/{name}.git/info/lfs/objects/{commit.sha256}"
    answer = s.must("GET", path, headers={"Range": f"bytes={first}-{last}"})
    require(
        answer.body == commit.content[first : last + 1],
        f"bytes {first} to {last} of the large file {commit.sha256} of {name} are wrong",
    )


def _require_refusal(s, name, commit):
    with suppress(NoEffect):  # a refusal raises it
        refs.push(s, name, s.model.live[name].head, commit, commit.objects, forbidden=True)

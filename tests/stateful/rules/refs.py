"""Pushes of branches, tags and large files.
A fetch must return every reachable object, and a download every large file."""

import time

from tests.stateful.commits import Commit, Tag, fetch_request, fetched_oids, push_request
from tests.stateful.rules import repository_check, rule
from tests.stateful.scenario import require, require_equal

BRANCHES = ("refs/heads/main", "refs/heads/topic", "refs/heads/fix")
TAGS = ("v1.0.0", "v1.1.0", "v2.0.0", "v2.0.1", "v3.0.0")
COMMIT_BYTES = 300


@rule(4, writes=True)
def push_commit(s, *, is_large=False, main=False, may_be_stale=True):
    name, repository = s.repository()
    ref = s.pick(BRANCHES) if repository.refs and not main else repository.head
    return push_onto(
        s,
        name,
        ref,
        repository.refs.get(ref) or repository.refs.get(repository.head),
        is_large=is_large,
        may_be_stale=may_be_stale,
    )


@rule(3, writes=True)
def push_large_file(s):
    push_commit(s, is_large=True)


@rule(2, writes=True)
def force_push(s):
    name, repository = with_commits(s)
    ref = s.pick(ref for ref in BRANCHES if ref in repository.refs)
    push_onto(s, name, ref, repository.refs[ref].parent, is_large=s.chance(0.3))


@rule(2, writes=True)
def push_tag(s, commit=None):
    name, repository = with_commits(s)
    tag = s.pick(tag for tag in TAGS if f"refs/tags/{tag}" not in repository.refs)
    commit = commit or s.pick(repository.commits)
    new = Tag(tag, commit) if s.chance(0.6) else commit
    push(s, name, f"refs/tags/{tag}", new, new.objects if new is not commit else ())


@rule(2, writes=True)
def delete_ref(s):
    name, repository = s.repository()
    push(s, name, s.pick(ref for ref in repository.refs if ref != repository.head), None)


@rule(1, writes=True)
def change_default_branch(s):
    name, repository = s.repository()
    head = s.pick(ref for ref in BRANCHES if ref in repository.refs and ref != repository.head)
    s.write(name, "PATCH", f"/repos/{name}", {"head": head})
    repository.head = head
    # A node learns the new value from the read with which git begins a push, and these clients skip
    # it.
    time.sleep(0.1)


def with_commits(s):
    """Returns the name and the model of a repository that is not empty."""
    if not s.repository()[1].refs:
        push_commit(s)
    return s.repository()


def push_onto(s, name, ref, parent, *, is_large, may_be_stale=True):
    commit = new_commit(s, name, parent, is_large=is_large)
    push(s, name, ref, commit, commit.objects, invalid=may_be_stale and s.chance(0.03))
    return commit


def new_commit(s, name, parent, *, is_large):
    """Uploads the commit's large file, if it has one."""
    content = s.rng.randbytes(s.pick((40, 2000, 20_000)))
    commit = Commit(
        next(s.numbers), parent, content, is_large, prefix="aa" if s.chance(0.9) else ""
    )
    if is_large:
        kind = {"Content-Type": "application/octet-stream"}
        s.write(name, "PUT", _large_file_path(name, commit), content, kind, size_bytes=len(content))
    return commit


def push(s, name, ref, new, objects=(), *, invalid=False, forbidden=False):
    """An ``invalid`` push is stale: it expects a value that the ref does not have.
    A ``forbidden`` one breaks a rule."""
    repository = s.model.live[name]
    old = repository.refs.get(ref)
    s.write(
        name,
        "POST",
        f"/{name}.git/git-receive-pack",
        push_request(ref, Tag("stale", new) if invalid else old, new, objects),
        {"Content-Type": "application/x-git-receive-pack-request"},
        size_bytes=sum(each.raw_length() for each in objects),
        invalid=invalid or forbidden,
        accepted=lambda answer: f"ok {ref}\n".encode() in answer.body,
    )
    s.cluster.record(f"{ref}: {old} -> {new}")
    if old:
        repository.unreferenced[old.commit] = time.time()
        s.model.replaced.add((ref, old.oid))
    if new:
        repository.refs[ref] = new
    else:
        del repository.refs[ref]


def _large_file_path(name, commit):
    return f"/{name}.git/info/lfs/objects/{commit.sha256}"


@repository_check
def check_refs(s, name, repository):
    shown = s.read(f"/repos/{name}/refs")
    refs = {each["name"]: each["oid"] for each in shown["refs"]} | {"HEAD": shown["head"]}
    require_equal(
        refs,
        {ref: target.oid for ref, target in repository.refs.items()} | {"HEAD": repository.head},
        name,
    )
    targets = [target for target in repository.refs.values() if s.is_unverified(name, target.oid)]
    if targets:
        check_content(s, name, targets)


def check_content(s, name, targets):
    kind = {"Content-Type": "application/x-git-upload-pack-request", "Git-Protocol": "version=2"}
    answer = s.must("POST", f"/{name}.git/git-upload-pack", fetch_request(targets), kind)
    require(b"PACK" in answer.body, f"{targets} cannot be fetched from {name}: {answer}")
    commits = list(dict.fromkeys(commit for target in targets for commit in target.commit.history))
    stored = {each.id for target in (*targets, *commits) for each in target.objects}
    require(
        fetched_oids(answer.body) == stored,
        f"a fetch of {targets} from {name} returns other objects than were pushed",
    )
    for commit in commits:
        if commit.is_large and s.is_unverified(name, commit.sha256):
            content = s.must("GET", _large_file_path(name, commit)).body
            require(
                content == commit.content, f"the large file {commit.sha256} of {name} has changed"
            )

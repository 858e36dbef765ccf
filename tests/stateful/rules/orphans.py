"""Large files without a pointer, as another repository stores them through ``lfs.url``. They stay
until an admin asks to delete them, and a sweep deletes exactly the files that its dry run lists."""

import hashlib
import time
from unittest.mock import patch

from node.cluster.housekeeping import garbage_collection
from tests.stateful.commits import Commit
from tests.stateful.model import DAY_S, Repository
from tests.stateful.rules import refs, repositories, repository_check, rule
from tests.stateful.scenario import NoEffect, require

DRAFT = "refs/heads/draft"
EVERYTHING = ("--now", "--delete-orphans")


@rule(2, writes=True)
def upload_orphan(s):
    name, repository = s.repository()
    content = s.rng.randbytes(2000)
    _upload(s, name, content)
    repository.orphans.add(content)


@rule(1)
def collect_automatically(s):
    """Leaves so much garbage that a node collects it unasked.
    The large file of the deleted branch goes with it."""
    s.cluster.start_node()
    s.cluster.correct_clock()
    name, _ = refs.with_commits(s)
    upload_orphan(s)
    before = s.read(f"/repos/{name}/sweep")
    pointing = Commit(next(s.numbers), None, s.rng.randbytes(40), is_large=True, prefix="")
    bulky = Commit(
        next(s.numbers), pointing, s.rng.randbytes(before["size"]), is_large=False, prefix=""
    )
    _upload(s, name, pointing.content)
    refs.push(s, name, DRAFT, bulky, (*pointing.objects, *bulky.objects))
    refs.push(s, name, DRAFT, None)
    time.sleep(3)  # every voter must date the deletion before the clocks advance
    s.cluster.skip_time(15 * DAY_S)
    with patch.object(garbage_collection, "FREED_BYTES_MIN", 1):
        s.cluster.operate("verify", name)
        _wait_for_collection(s, name, before["marked"])
    s.doubt()
    _require_deleted(s, name, [pointing.sha256])


@rule(2)
def sweep_as_previewed(s, options=None):
    s.cluster.correct_clock()
    name, repository = s.repository()
    s.attempt(upload_orphan)
    if options is None:
        options = s.pick(((), ("--now",), EVERYTHING))
        s.attempt(refs.push_large_file)
        s.attempt(refs.force_push)
    count_before = s.read(f"/repos/{name}")["large_files"]
    preview = _sweep(s, name, *options, "--dry-run")
    listed = preview["large_files"]["files"]
    if options == EVERYTHING:
        listed += preview["orphans"]["files"]
        require(
            set(map(_sha256, repository.orphans)) <= set(listed),
            f"the dry run omits an orphan of {name}",
        )
        repository.orphans.clear()
    if "--now" in options:
        repository.unreferenced.clear()
    result = _sweep(s, name, *options, "--yes")
    s.doubt(name)
    deleted = count_before - s.read(f"/repos/{name}")["large_files"]
    require(
        deleted == len(listed),
        f"the sweep of {name} has deleted {deleted} files, but announced {len(listed)}",
    )
    require(
        deleted == result["large_files_deleted"],
        f"the sweep of {name} has deleted {deleted} files, but reports {result}",
    )
    _require_deleted(s, name, listed)


@rule(1)
def sweep_without_commits(s):
    """A refused first push leaves its large files in a repository without packs."""
    number = next(s.numbers)
    name = f"acme/store-{number}"
    s.must("POST", "/repos", {"repo_id": name})
    s.model.live[name] = Repository(number, {number})
    s.focus = name
    sweep_as_previewed(s, EVERYTHING)
    repositories.delete_permanently(s, name)


@repository_check
def check_orphans(s, name, repository):
    for content in sorted(repository.orphans):
        sha256 = _sha256(content)
        if s.is_unverified(name, sha256):
            answer = s.send("GET", _path(name, sha256))
            require(
                answer.body == content,
                f"{name} has lost the large file {sha256}, which nobody deleted: {answer}",
            )


def _sweep(s, name, *options):
    result = s.cluster.operate("repo", "sweep", name, *options, "--json")
    require(result.code == 0, f"the sweep of {name} has failed: {result}")
    return result.json


def _wait_for_collection(s, name, earlier_mark):
    for _ in range(20):
        time.sleep(1.5)
        state = s.read(f"/repos/{name}/sweep")
        if state["marked"] > earlier_mark and not state["running"]:
            return
    raise NoEffect


def _require_deleted(s, name, files):
    """A download would also find a relative's copy of a file."""
    if any(each.parent for each in s.model.live.values()):
        return
    for sha256 in files:
        require(
            s.send("GET", _path(name, sha256)).status == 404,
            f"{name} still has the large file {sha256}",
        )


def _upload(s, name, content):
    kind = {"Content-Type": "application/octet-stream"}
    s.write(name, "PUT", _path(name, _sha256(content)), content, kind, size_bytes=len(content))


def _path(name, sha256):
    return f"/{name}.git/info/lfs/objects/{sha256}"


def _sha256(content):
    return hashlib.sha256(content).hexdigest()

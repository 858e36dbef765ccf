"""What publishing and forking reveal: only what the refs reach."""

import hashlib

from tests.stateful.commits import Commit, fetch_request
from tests.stateful.rules import refs, releases, repositories, rule, settings
from tests.stateful.scenario import NoEffect, require

SECRET = "refs/heads/secret"
_FETCH = {"Content-Type": "application/x-git-upload-pack-request", "Git-Protocol": "version=2"}
_ANONYMOUS = {"Authorization": None}


@rule(1)
def publish_after_removal(s):
    name, repository = refs.with_commits(s)
    if "public" in repository.settings:
        settings.set_setting(s, name, "public", None)
    removed = _pushed_and_removed(s, name)
    settings.set_setting(s, name, "public", True)
    # A node may refuse a guest until it has the new setting.
    if not _fetches(s, name, s.pick(repository.commits), _ANONYMOUS):
        raise NoEffect
    require(
        not _fetches(s, name, removed, _ANONYMOUS),
        f"a guest fetches {removed}, which was removed while {name} was private",
    )
    refs.check_content(s, name, [removed])


@rule(1)
def fork_after_removal(s):
    parent, original = refs.with_commits(s)
    s.attempt(releases.upload_asset)
    removed = _pushed_and_removed(s, parent)
    before = set(s.model.live)
    repositories.fork(s)
    (name,) = set(s.model.live) - before
    if s.model.live[name].parent != original.number:
        raise NoEffect
    require(not _fetches(s, name, removed), f"{name} has {removed}, which {parent} had removed")
    preview = s.read(f"/repos/{name}/sweep-preview?now=true")
    stored = {*preview["large_files"]["files"], *preview["orphans"]["files"]}
    for release in original.releases.values():
        for file_name, (_, content) in release.assets.items():
            sha256 = hashlib.sha256(content).hexdigest()
            require(sha256 not in stored, f"{name} has the asset {file_name} of {parent}")


def _pushed_and_removed(s, name):
    commit = Commit(next(s.numbers), None, s.rng.randbytes(40), is_large=False, prefix="")
    refs.push(s, name, SECRET, commit, commit.objects)
    refs.push(s, name, SECRET, None)
    return commit


def _fetches(s, name, commit, headers=None):
    path = f"/{name}.git/git-upload-pack"
    return b"PACK" in s.send("POST", path, fetch_request([commit]), _FETCH | (headers or {})).body

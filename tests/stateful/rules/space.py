"""Quotas, garbage collection, and the bound on storage.

After a garbage collection that keeps nothing unreachable, a repository may use ``MULTIPLE`` times
the size of its content. Each write may then add ``MULTIPLE`` times its size, plus
``REQUEST_BYTES``. Unused allowance is kept for compaction, but only up to the size of the content.
"""

import time

from tests.stateful.model import DAY_S, REQUEST_BYTES
from tests.stateful.rules import (
    pulls,
    refs,
    releases,
    repository_check,
    rule,
    settings,
    situation,
    writing_rules,
)
from tests.stateful.scenario import NoEffect, require

SWEEP_S = 14 * DAY_S - 60
FREED = situation("garbage collection frees space")


@rule(2)
def fill_quota(s):
    """Tries every kind of write, with so little room that a request may fit only in part."""
    name, _ = refs.with_commits(s)
    s.attempt(releases.upload_asset)
    rules = writing_rules()
    for each in s.rng.sample(rules, len(rules)):
        time.sleep(1.1)  # a node reuses its count for a second
        settings.set_setting(
            s, name, "quota_bytes", max(1, _used_bytes(s, name) + s.pick((-1000, 600, 600, 1000)))
        )
        s.attempt(each.action)
        s.attempt(each.action)
    if s.chance(0.9):
        settings.set_setting(s, name, "quota_bytes", None)


@rule(3)
def collect_garbage(s, now=None):
    """With ``now``, nothing unreachable stays.
    Otherwise everything stays that was reachable in the last 14 days."""
    name, repository = refs.with_commits(s)
    now = s.chance(0.6) if now is None else now
    if s.chance(0.7):
        s.attempt(refs.force_push)
    pulls.note_bases(repository)
    repository.allow(pulls.RECORD_BYTES * len(repository.pulls), requests=len(repository.pulls))
    path = f"/repos/{name}/sweep"
    before = _used_bytes(s, name)
    answer = s.send("POST", path, {"now": now, "delete_orphans": now})
    if not answer.ok:
        require(s.cluster.skewed and s.cluster.stopped, f"{name} was not swept: {answer}")
        raise NoEffect
    for _ in range(60):
        time.sleep(1.5)
        if not any(s.cluster.call(node, "GET", path).json["running"] for node in s.cluster.serving):
            break
    s.doubt(name)
    s.counts[FREED] += _used_bytes(s, name) < before
    if now:
        repository.unreferenced.clear()
        repository.orphans.clear()
        repository.allowed_bytes = 0
        repository.allow(content_bytes(repository), requests=2)
    elif recent := [
        commit for commit, at in repository.unreferenced.items() if time.time() - at < SWEEP_S
    ]:
        refs.check_content(s, name, recent)


def content_bytes(repository):
    commits = {*repository.commits, *pulls.kept_commits(repository)}
    size_bytes = sum(len(commit.content) + refs.COMMIT_BYTES for commit in commits)
    size_bytes += sum(each.size_bytes for each in repository.statuses.values())
    size_bytes += sum(map(len, repository.orphans)) + repository.former_bytes
    size_bytes += sum(map(pulls.size_of, repository.pulls.values()))
    for release in repository.releases.values():
        size_bytes += len(release.fields["body"]) + releases.OVERHEAD_BYTES
        size_bytes += sum(
            len(name) + len(content) + releases.OVERHEAD_BYTES
            for name, (_, content) in release.assets.items()
        )
        imported = ("imported" in release.fields) + sum(
            number in release.origins for number, _ in release.assets.values()
        )
        size_bytes += imported * releases.ORIGIN_BYTES
    return size_bytes


def _used_bytes(s, name):
    return s.read(f"/repos/{name}/quota")["used_bytes"]


@repository_check
def check_storage(s, name, repository):
    used = _used_bytes(s, name)
    allowed = repository.allowed_bytes
    require(used <= allowed, f"{name} uses {used:,} bytes, but its writes explain only {allowed:,}")
    repository.allowed_bytes = min(allowed, used + content_bytes(repository) + REQUEST_BYTES)

"""Gives a running cluster what years of use would: a long history, a push mirror and a schedule
of backups."""

import sys
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from tests.compatibility import other_hosts
from tests.compatibility.fixtures import TIMEOUT_S
from tests.support.cluster.harness import git
from tests.support.cluster.long_history import age
from tests.support.waiting import wait

BUCKET = (other_hosts.BACKUPS, *other_hosts.BUCKET_OPTIONS)


@contextmanager
def established(cluster, release, mirrored, changes):
    """``release`` is the ``Installation`` that runs the cluster, and ``mirrored`` a repository.
    Yields a check that takes the commits that the mirror must deliver."""
    for node in cluster.nodes:
        setting = f'mirror_targets = ["{other_hosts.GIT_ORIGIN}"]\n'
        node.config.write_text(setting + node.config.read_text())
    age(cluster, changes, start=partial(release.cli, "up"))

    target = other_hosts.target_of(release.folder, "copy")
    mirror = {
        "name": "copy",
        "url": f"{other_hosts.GIT_ORIGIN}/copy.git",
        "repos": [mirrored],
        "token": other_hosts.GIT_TOKEN,
    }

    def mirrored_commits():
        return set(git("rev-list", "--all", cwd=target).out.split())

    def level():
        return cluster.local(1, "/health")["level"]

    first_level = level()

    def reader():
        """A finalized cluster may write backups in a format that the release cannot read."""
        return release if level() == first_level else replace(release, python=sys.executable)

    def last_backup():
        listed = reader().cli("backup", "list", *BUCKET, "--json").json()
        return max(each["number"] for each in listed["backups"])

    def check(commits):
        wait(lambda: commits <= mirrored_commits(), TIMEOUT_S, "the mirror has every push", 1)
        before = last_backup()
        release.cli("schedule-backup", "--now")
        assert last_backup() > before

    with other_hosts.git_host(release.folder), other_hosts.bucket(release.folder):
        release.write(1, "POST", "/-/push-mirrors", mirror)
        release.cli("backup", "new-secret", other_hosts.SECRET_FILE)
        release.cli("schedule-backup", *BUCKET, "--yes")
        yield check
        reader().cli("backup", "verify", *BUCKET)

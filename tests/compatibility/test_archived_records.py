"""The archives of access records that an earlier release made stay readable, and the other data of
level 7 keeps working."""

import json
import shutil
from contextlib import closing, contextmanager

import pytest

from tests.compatibility import level_6, level_7, other_hosts, receiver
from tests.compatibility.checks import check_no_data_was_given_up, clone
from tests.compatibility.fixtures import TIMEOUT_S, having, restricted, unpack
from tests.compatibility.level_6 import WEB
from tests.support.cluster.harness import git, refs_of
from tests.support.waiting import wait

BUCKET = (other_hosts.BACKUPS, *other_hosts.BUCKET_OPTIONS)

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long,
    pytest.mark.xdist_group("webhook port"),
    pytest.mark.parametrize("release", having("archived")),
]


def test_archives_are_read_before_and_after_the_cluster_is_finalized_and_a_disk_is_lost(
    release, tmp_path
):
    with opened(release, tmp_path) as (cluster, deliveries):
        assert not any(level_7.has_record_in_packs(cluster, node) for node in cluster.nodes)
        level_6.hide_that_it_is_a_copy(cluster)
        cluster.up()
        cluster.wait_ready()
        check_audit_trail(cluster, 1)
        check_records(cluster)

        cluster.finalize()
        check_audit_trail(cluster, 2)
        check_records(cluster)
        check_push_is_announced_and_mirrored(cluster, deliveries)
        restoration = cluster.expected["restoration"]
        assert restricted(cluster.read(2, "/-/restoration"), restoration) == restoration
        cluster.cli("schedule-backup", "--now")
        cluster.cli("verify")
        check_no_data_was_given_up(cluster)

        cluster.kill(3)
        shutil.rmtree(cluster.home / "node-3" / "data")
        (cluster.home / "node-3" / "data").mkdir()
        cluster.start(3)
        cluster.wait_ready()
        wait(lambda: cluster.read(3, "/health")["history_whole"], TIMEOUT_S, "all history")
        check_audit_trail(cluster, 3)


def test_the_backup_of_a_cluster_with_archives_is_restored(release, tmp_path):
    with opened(release, tmp_path) as (cluster, _):
        level_6.replace_with_empty_cluster(cluster)
        cluster.cli("backup", "verify", *BUCKET)
        cluster.cli("restore", *BUCKET)
        check_records(cluster)
        earlier = cluster.read(1, "/-/restoration")["earlier"]
        assert len(earlier) == len(cluster.expected["restoration"]["earlier"]) + 1


@contextmanager
def opened(release, folder):
    """Yields the stopped cluster and its hooks' deliveries, while the other hosts run."""
    cluster = unpack(release, "archived", folder)
    cluster.settings = level_7.SETTINGS
    with (
        receiver.receiving() as deliveries,
        other_hosts.git_host(folder),
        other_hosts.bucket(folder),
        closing(cluster),
    ):
        yield cluster, deliveries


def check_audit_trail(cluster, node):
    """The first edit's record is only in an archive."""
    logged = [with_events(each) for each in cluster.expected["whole_access_log"]]
    assert restricted(level_7.access_log(cluster, node)[: len(logged)], logged) == logged
    assert level_7.FIRST_EDIT in json.dumps(logged)
    assert level_7.FIRST_EDIT in cluster.cli("audit", "--node", str(node), "--json").out


def with_events(entry):
    """Earlier releases have logged a webhook's events under the names of the stored fields."""
    after = dict(entry["after"] or {})
    if "unused_events" not in after:
        return entry
    pushes = ["push"] if after.pop("pushes", True) else []
    after["events"] = pushes + after.pop("unused_events")
    return entry | {"after": after}


def check_records(cluster):
    assert level_7.hooks_of(cluster) == cluster.expected["hooks"]
    assert [events for *_, events in cluster.expected["hooks"]] == [level_7.EVENTS]
    assert cluster.read(1, level_7.MIRROR)["url"] == cluster.expected["mirror_url"]
    assert [job for job in cluster.expected["jobs"] if level_6.is_accepted(cluster, job)] == [
        "lasting"
    ]
    work = clone(cluster, 2, WEB, "--mirror")
    assert work.refs() == cluster.expected["repositories"][WEB]["refs"]
    url = cluster.remote(2, WEB, cluster.expected["jobs"]["lasting"])
    assert "lacks required statuses" in work.git("push", url, "main:bot/gated", ok=False).err
    work.git("push", url, "tested:bot/gated")
    work.git("push", cluster.remote(2, WEB), ":bot/gated")


def check_push_is_announced_and_mirrored(cluster, deliveries):
    work = clone(cluster, 3, WEB)
    commit = work.commit()
    work.git("push")
    headers, _ = receiver.announcement(deliveries, level_7.HOOK, commit)
    assert headers["x-github-event"] == "push"

    def mirrored():
        target = other_hosts.target_of(cluster.folder, "named")
        return refs_of(git("ls-remote", str(target), cwd=cluster.folder).out)["refs/heads/main"]

    wait(lambda: mirrored() == commit, TIMEOUT_S, "the target has the push", 0.5)

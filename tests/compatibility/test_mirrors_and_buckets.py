"""The job tokens, push mirror, schedule and encrypted backups of an earlier release keep working,
and a cluster that it restored still awaits its takeover."""

from contextlib import closing, contextmanager

import pytest

from tests.compatibility import level_6, other_hosts
from tests.compatibility.checks import check_no_data_was_given_up, clone
from tests.compatibility.fixtures import TIMEOUT_S, having, restricted, unpack
from tests.compatibility.level_6 import WEB
from tests.support.waiting import wait

BUCKET = (other_hosts.BACKUPS, *other_hosts.BUCKET_OPTIONS)
FOLDER = ("backup", "--secret-file", other_hosts.SECRET_FILE)

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long,
    pytest.mark.xdist_group("webhook port"),
    pytest.mark.parametrize("release", having("mirrored")),
]


def test_the_mirror_and_the_schedule_continue_before_and_after_the_cluster_is_finalized(
    release, tmp_path
):
    with opened(release, "mirrored", tmp_path) as (cluster, _):
        refs = cluster.expected["repositories"][WEB]["refs"]
        assert "refs/heads/deleted" in level_6.mirrored_refs(cluster)
        level_6.hide_that_it_is_a_copy(cluster)
        start(cluster)
        wait(lambda: level_6.mirrored_refs(cluster) == refs, TIMEOUT_S, "the mirror catches up", 1)
        check_audit_trail(cluster)
        check_data(cluster)
        check_schedule_runs(cluster)

        cluster.finalize()
        cluster.cli("down")
        start(cluster)
        check_audit_trail(cluster)
        check_data(cluster)
        check_push_is_mirrored(cluster)
        check_schedule_runs(cluster)
        cluster.cli("verify")


def test_a_restored_cluster_is_held_back_until_it_takes_over(release, tmp_path):
    with opened(release, "restored", tmp_path) as (cluster, bucket):
        mirrored = level_6.mirrored_refs(cluster)
        start(cluster)
        check_held_back(cluster)
        cluster.finalize()
        check_held_back(cluster)
        check_audit_trail(cluster)
        check_data(cluster)
        assert not bucket.requests
        assert level_6.mirrored_refs(cluster) == mirrored

        assert cluster.cli("take-over", "--yes", "--json").json()["taken_over_at"]
        check_schedule_runs(cluster)
        cluster.write(1, "POST", f"{level_6.MIRROR}/resume")
        check_push_is_mirrored(cluster)
        cluster.cli("verify")


@pytest.mark.parametrize("source", [BUCKET, FOLDER], ids=["bucket", "folder"])
def test_an_encrypted_backup_is_restored_into_a_new_cluster(release, source, tmp_path):
    with opened(release, "mirrored", tmp_path) as (cluster, _):
        level_6.replace_with_empty_cluster(cluster)
        cluster.cli("backup", "verify", *source)
        assert cluster.cli("restore", *source, "--json").json()["awaits_takeover"]
        check_data(cluster)
        assert level_6.schedule_of(cluster)["backup"]["state"] == "held"
        level_6.wait_for_mirror(cluster, "paused")


@contextmanager
def opened(release, state, folder):
    """Yields the stopped cluster and its bucket, while the other hosts run."""
    cluster = unpack(release, state, folder)
    cluster.settings = other_hosts.SETTINGS
    with other_hosts.git_host(folder), other_hosts.bucket(folder) as bucket, closing(cluster):
        yield cluster, bucket


def start(cluster):
    cluster.up()
    cluster.wait_ready()
    check_no_data_was_given_up(cluster)


def check_data(cluster):
    expected = cluster.expected
    work = clone(cluster, 2, WEB, "--mirror")
    assert work.refs() == expected["repositories"][WEB]["refs"]
    assert restricted(level_6.schedule_of(cluster), expected["plan"]) == expected["plan"]
    assert level_6.statuses_of(cluster) == expected["statuses"]
    assert [job for job in expected["jobs"] if level_6.is_accepted(cluster, job)] == ["lasting"]
    assert cluster.records(2)[WEB]["grants"] == {"bob": "write"}

    # The rule requires the status of a job whose token is gone.
    url = cluster.remote(2, WEB, expected["jobs"]["lasting"])
    assert "lacks required statuses" in work.git("push", url, "main:bot/gated", ok=False).err
    assert "which is limited to" in work.git("push", url, "main:other", ok=False).err
    work.git("push", url, "tested:bot/gated")
    work.git("push", cluster.remote(2, WEB), ":bot/gated")


def check_audit_trail(cluster):
    """Checks that the history and the access log still name the tokens that have ended."""
    history = cluster.expected["repositories"][WEB]["history"]
    assert restricted(cluster.changes(1, WEB)[: len(history)], history) == history
    log = cluster.read(1, level_6.ACCESS_LOG)["changes"]
    for earlier in cluster.expected["access_log"]["changes"]:
        assert earlier in [restricted(each, earlier) for each in log]
    cluster.cli("audit")


def check_held_back(cluster):
    restoration = cluster.expected["restoration"]
    assert restricted(cluster.read(2, "/-/restoration"), restoration) == restoration
    assert level_6.schedule_of(cluster)["backup"]["state"] == "held"
    level_6.wait_for_mirror(cluster, "paused")
    assert "take-over" in cluster.cli("push-mirror", "resume", "copy", ok=False).err


def check_schedule_runs(cluster):
    """Depending on the date, the cluster also makes up a missed run."""

    def numbers():
        listed = cluster.cli("backup", "list", *BUCKET, "--json").json()
        return {each["number"] for each in listed["backups"]}

    before = numbers()
    assert before >= {1, 2}
    cluster.cli("schedule-backup", "--now")
    assert numbers() > before
    cluster.cli("backup", "verify", *BUCKET)


def check_push_is_mirrored(cluster):
    work = clone(cluster, 3, WEB)
    commit = work.commit()
    work.git("push")
    wait(
        lambda: level_6.mirrored_refs(cluster)["refs/heads/main"] == commit,
        TIMEOUT_S,
        "the target has the push",
        0.5,
    )

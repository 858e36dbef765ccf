"""The pull requests of an earlier release are whole, and can be continued, in its cluster and in
one that is restored from its backup."""

import re
from contextlib import closing
from dataclasses import replace
from functools import partial

import pytest

from tests.compatibility import level_8, metadata, receiver
from tests.compatibility.checks import check_no_data_was_given_up, clone
from tests.compatibility.fixtures import NODES, TIMEOUT_S, Installation, having, restricted, unpack
from tests.compatibility.level_8 import API, APP, AUTHOR, REVIEWER, acting_as
from tests.support.cluster.harness import free_port_range, git
from tests.support.waiting import wait

API_OF = "/api/v3/repos"
pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long,
    pytest.mark.xdist_group("webhook port"),
    pytest.mark.parametrize("release", having("reviewed")),
]


def test_pull_requests_are_whole_before_and_after_the_cluster_is_finalized(release, tmp_path):
    with (
        receiver.receiving() as deliveries,
        closing(unpack(release, "reviewed", tmp_path)) as cluster,
    ):
        cluster.settings = receiver.SETTINGS
        cluster.up()
        cluster.wait_ready()
        check_data(cluster, 1)
        check_heads(cluster, 1, cluster.expected["pulls"].values())

        cluster.finalize()
        check_data(cluster, 3)
        check_heads(cluster, 3, cluster.expected["pulls"].values())
        receiver.announcement(deliveries, "dave", check_work_continues(cluster))
        check_no_data_was_given_up(cluster)
        cluster.cli("verify")
        cluster.cli("audit")


def test_the_backup_of_pull_requests_is_restored_into_a_new_cluster(release, tmp_path):
    old = unpack(release, "reviewed", tmp_path / "old")
    backup = str(old.folder / "backup")
    cluster = Installation(
        tmp_path, base_port=free_port_range(len(NODES)), token=old.token, expected=old.expected
    )
    cluster.settings = receiver.SETTINGS
    with receiver.receiving(), closing(cluster):
        cluster.cli("init", "--base-port", str(cluster.base_port))
        cluster.up()
        cluster.cli("backup", "verify", backup)
        cluster.cli("restore", backup)
        check_data(cluster, 2)
        cluster.cli("repo", "sweep", APP, "--now", "--yes")
        check_heads(cluster, 2, cluster.expected["pulls"].values())


def test_stored_data_gets_the_safe_defaults(release, tmp_path):
    with receiver.receiving(), closing(unpack(release, "reviewed", tmp_path)) as cluster:
        cluster.settings = receiver.SETTINGS
        cluster.up()
        cluster.wait_ready()
        expected = cluster.expected

        published = expected["published"]
        removed = f"{API_OF}/{published['repository']}/git/commits/{published['removed_commit']}"
        assert cluster.served(1, removed).status == 200
        assert replace(cluster, token="").served(1, removed).status == 404
        for maker in expected["set_up_by"].values():
            status = replace(cluster, token=maker["token"]).served(1, API).status
            assert (status == 200) is not maker["disabled"]
        for name, fork in expected["forks"].items():
            is_clean = partial(has_none_of, cluster, name, fork["unreached_objects"])
            wait(is_clean, TIMEOUT_S, f"{name} is cleaned", 1.0)

        cluster.finalize()
        cluster.cli("repo", "sweep", APP, "--now", "--yes")
        check_heads(cluster, 1, expected["pulls"].values())
        cluster.cli("verify")


def test_the_conversations_show_the_events_of_stored_pull_requests(release, tmp_path):
    with receiver.receiving(), closing(unpack(release, "reviewed", tmp_path)) as cluster:
        cluster.settings = receiver.SETTINGS
        cluster.up()
        cluster.wait_ready()
        cluster.write(2, "PATCH", "/access", {APP: {"public": True}})
        guest = replace(cluster, token="")
        wait(lambda: guest.served(2, API).status == 200, TIMEOUT_S, "guests are admitted", 0.1)
        found = {}
        for label, pull in cluster.expected["pulls"].items():
            page = guest.read(2, f"/{APP}/pull/{pull['number']}", {"Accept": "text/html"}).decode()
            events = re.findall(r'"comment event">(.*?)(?:<time|</div>)', page, re.DOTALL)
            if events:
                found[label] = [" ".join(re.sub("<[^>]*>", " ", each).split()) for each in events]
    assert found == {
        "closed": [f"{AUTHOR} closed this pull request"],
        "closed-and-deleted": [f"{AUTHOR} closed this pull request"],
        "force-pushed": ["Somebody force-pushed to the branch"],
        "open-and-deleted": ["Somebody deleted the branch"],
    }


def has_none_of(cluster, name, oids):
    folder = cluster.home / "node-1" / "data" / f"{name}.git"
    listed = git("cat-file", "--batch-all-objects", "--batch-check=%(objectname)", cwd=folder)
    return set(listed.out.split()).isdisjoint(oids)


def check_data(cluster, node):
    expected = cluster.expected
    for name, repository in expected["repositories"].items():
        assert clone(cluster, node, name, "--mirror").refs() == repository["refs"], name
    found = restricted(level_8.answers(cluster, node), expected["answers"])
    # Earlier releases did not count a push as an update.
    pushed = f"{API}/pulls/{expected['pulls']['force-pushed']['number']}"
    recorded_at = expected["answers"][pushed]["updated_at"]
    assert found[pushed]["updated_at"] >= recorded_at
    found[pushed]["updated_at"] = recorded_at
    assert found == expected["answers"], metadata.difference(expected["answers"], found)
    metadata.check(cluster, node, APP, expected["metadata"][APP])


def check_heads(cluster, node, pulls):
    work = clone(cluster, node, APP, "--single-branch")
    for pull in pulls:
        work.git("fetch", "origin", f"pull/{pull['number']}/head")
        assert work.tip("FETCH_HEAD") == pull["head"], pull["branch"]


def check_work_continues(cluster):
    """Checks that the old rule and verdicts decide about merges. Returns the new tip of main."""
    author = acting_as(cluster, AUTHOR)
    paths = {
        label: f"{API}/pulls/{pull['number']}" for label, pull in cluster.expected["pulls"].items()
    }
    for label, kind in (
        ("waiting", "approvals"),
        ("force-pushed", "approvals"),
        ("draft", "draft"),
        ("vetoed", "veto"),
        ("open-and-deleted", "branch"),
    ):
        unmet = cluster.read(2, paths[label])["unmet_requirements"]
        assert kind in [each["kind"] for each in unmet], label
        assert author.served(2, f"{paths[label]}/merge", method="PUT", body={}).status == 405
    author.write(2, "PUT", f"{paths['approved']}/merge", {})

    author.write(1, "PATCH", paths["closed"], {"state": "open"})
    approval = {"event": "APPROVE", "commit_id": cluster.expected["pulls"]["closed"]["head"]}
    acting_as(cluster, REVIEWER).write(2, "POST", f"{paths['closed']}/reviews", approval)
    return author.write(3, "PUT", f"{paths['closed']}/merge", {})["sha"]

"""Makes the data of ``archived.tar.xz``: archives of access records, a removed job token, a hook
that names ``pull_request``, a mirror with a user name, and a cluster that is two restores away from
its origin.

A node archives only after 17,408 changes, whose history would take megabytes, and removes a token
only after a week. So the recorder lowers these limits in the release's nodes. They decide when a
node writes, and not what.
"""

import shutil

from node.records.access.archive import PREFIX
from node.records.access.records import tag_of
from tests.compatibility import level_6, other_hosts, receiver
from tests.compatibility.fixtures import NODES, TIMEOUT_S
from tests.compatibility.level_6 import WEB
from tests.support.cluster.harness import git, refs_of
from tests.support.waiting import wait

SETTINGS = receiver.SETTINGS | other_hosts.SETTINGS
ACCESS = "gitquorum/access"
HOOKS = f"/api/v3/repos/{WEB}/hooks"
HOOK = "reviews"
EVENTS = ["pull_request", "push"]
MIRROR = "/-/push-mirrors/named"
EDITS = 24
FIRST_EDIT = "Edit 0"
_LOWER_LIMITS = """
import sys

if "serve" in sys.orig_argv:
    from node.service.archives import archiver
    from node.service.records import token_removal

    archiver.VERSIONS_MAX = 12
    archiver.RECENT_VERSIONS = 2
    archiver.IDLE_S = 2
    archiver.RETRY_S = 2
    archiver.OVERDUE_S = 10
    token_removal.IDLE_S = 2
    token_removal.KEPT *= 0
"""


def restore_again(cluster):
    """Replaces a restored cluster with one that is restored from its backup."""
    cluster.up()
    cluster.wait_ready()
    cluster.cli("take-over", "--yes")
    cluster.cli("schedule-backup", "--now")
    cluster.cli("down")
    level_6.replace_with_empty_cluster(cluster)
    cluster.cli("restore", other_hosts.BACKUPS, *other_hosts.BUCKET_OPTIONS)
    cluster.cli("take-over", "--yes")
    assert cluster.read(1, "/-/restoration")["earlier"]


def fill(cluster):
    job = {"for": WEB, "name": "removed", "minutes": 1}
    cluster.expected["jobs"]["removed"] = cluster.write(1, "POST", "/tokens", job)["token"]
    config = {"url": f"{receiver.ORIGIN}/{HOOK}", "content_type": "json"}
    cluster.write(1, "POST", HOOKS, {"config": config, "events": EVENTS})
    _add_mirror(cluster)
    for number in range(EDITS):
        cluster.write(1, "PATCH", "/access", {WEB: {"about": f"Edit {number}"}})
        if number == 0:
            cluster.expected["archived_record"] = _current_record(cluster)
    before = access_log(cluster, 1)
    _archive_and_remove(cluster)
    assert access_log(cluster, 2)[: len(before)] == before
    cluster.cli("schedule-backup", "--now")
    cluster.expected |= {
        "archives": sorted(ref for ref in _access_refs(cluster) if ref.startswith(PREFIX)),
        "whole_access_log": access_log(cluster, 1),
        "hooks": hooks_of(cluster),
        "mirror_url": cluster.read(1, MIRROR)["url"],
    }


def access_log(cluster, node):
    """Returns the whole log, which must have no note of lost records."""
    page = cluster.read(node, "/access/log?since=0&limit=128")
    assert page["next"] is None
    assert not page.get("notes")
    return page["changes"]


def hooks_of(cluster):
    return [
        [each["id"], each["config"]["url"], sorted(each["events"])]
        for each in cluster.read(1, HOOKS)
    ]


def has_record_in_packs(cluster, node):
    oid = cluster.expected["archived_record"]
    found = git("cat-file", "-e", oid, cwd=cluster.folder_of(node, ACCESS), ok=False)
    return found.code == 0


def _add_mirror(cluster):
    other_hosts.target_of(cluster.folder, "named")
    mirror = {
        "name": "named",
        "url": f"{other_hosts.GIT_ORIGIN}/named.git".replace("//", "//robot@"),
        "repos": [WEB],
        "token": other_hosts.GIT_TOKEN,
    }
    cluster.write(1, "POST", "/-/push-mirrors", mirror)
    wait(lambda: cluster.read(1, MIRROR)["state"] == "current", TIMEOUT_S, "a first copy", 0.5)


def _archive_and_remove(cluster):
    """Runs the nodes with the lower limits until the old records are only in archives."""
    startup = cluster.folder / "startup"
    startup.mkdir()
    (startup / "sitecustomize.py").write_text(_LOWER_LIMITS)
    cluster.cli("down")
    for node in NODES:
        assert has_record_in_packs(cluster, node)
    cluster.cli("up", env={"PYTHONPATH": str(startup), "GITQUORUM_REPLACED_PACKS_KEEP_S": "1"})
    cluster.wait_ready()
    wait(
        lambda: "removed" not in cluster.records(1)[WEB]["tokens"],
        TIMEOUT_S,
        "the expired token is removed",
        2,
    )
    wait(
        lambda: not any(has_record_in_packs(cluster, node) for node in NODES),
        TIMEOUT_S,
        "the archived records have left the packs",
        2,
    )
    cluster.cli("down")
    shutil.rmtree(startup)
    cluster.up()
    cluster.wait_ready()


def _current_record(cluster):
    return _access_refs(cluster)[tag_of(WEB)]


def _access_refs(cluster):
    return refs_of(git("ls-remote", cluster.remote(1, ACCESS), cwd=cluster.folder).out)

"""Makes the data of ``mirrored.tar.xz`` and ``restored.tar.xz``: job tokens, a push mirror, and a
schedule of encrypted backups to a bucket.

Every token that has a lifetime has ended before it is archived, so no check depends on the date.
"""

import json
import shutil
from dataclasses import replace

from node.storage import data_stamp
from tests.compatibility import other_hosts
from tests.compatibility.fixtures import NODES, TIMEOUT_S
from tests.support.cluster.harness import Work, git, refs_of
from tests.support.waiting import wait

WEB = "alice/web"
MIRROR = "/-/push-mirrors/copy"
STATUSES = f"/api/v3/repos/{WEB}/commits/tested/statuses"
ACCESS_LOG = "/access/log?limit=100"
SCHEDULE = ("--every", "6", "--at", "03:15", "--keep", "9", "--keep-monthly", "36")
PLAN_FIELDS = ("destination", "node_id", "every_hours", "verify_every_days", "keep")


def fill(cluster):
    work = Work.init(cluster.folder / "work")
    work.commit()
    work.commit()
    cluster.write(1, "POST", "/repos", {"repo_id": WEB})
    branches = ("main", "tested", "deleted", "rewound")
    work.git("push", cluster.remote(1, WEB), *(f"main:{each}" for each in branches))
    cluster.write(1, "PATCH", "/access", {"bob": {"kind": "user"}})
    cluster.cli("repo", "grant", WEB, "bob", "write")
    cluster.cli(
        "repo",
        "protect",
        WEB,
        "bot/gated",
        "--push",
        "write",
        "--force",
        "admin",
        "--status",
        "ci/purged",
    )
    _run_jobs(cluster, work)
    with other_hosts.git_host(cluster.folder):
        _add_mirror(cluster)
    cluster.cli("backup", "new-secret", other_hosts.SECRET_FILE)
    cluster.cli(
        "schedule-backup", other_hosts.BACKUPS, *SCHEDULE, *other_hosts.BUCKET_OPTIONS, "--yes"
    )

    # The other host is down. Only a mirror that remembers its position can send these later.
    work.commit()
    work.git("push", cluster.remote(2, WEB), "main", ":deleted", "+main~2:rewound")
    wait_for_mirror(cluster, "failing")
    cluster.cli("schedule-backup", "--now")
    cluster.cli("backup", "make", "backup", "--secret-file", other_hosts.SECRET_FILE)
    _wait_for_expiry(cluster, "expired")


def describe(cluster):
    schedule = schedule_of(cluster)
    cluster.expected |= {
        "plan": {field: schedule[field] for field in PLAN_FIELDS},
        "statuses": statuses_of(cluster),
        "access_log": cluster.read(1, ACCESS_LOG),
        "restoration": cluster.read(1, "/-/restoration"),
    }


def replace_with_empty_cluster(cluster):
    lost = cluster.home.rename(cluster.folder / "lost")
    cluster.cli("init", "--base-port", str(cluster.base_port))
    for node in NODES:  # only this key can decrypt the secrets of the mirror and the schedule
        shutil.copy(lost / "node-1" / "hook.key", cluster.home / f"node-{node}")
    cluster.up()


def schedule_of(cluster):
    (schedule,) = cluster.read(1, "/-/backup-schedules")["schedules"]
    return schedule


def statuses_of(cluster):
    return [
        [each["context"], each["state"], each["creator"]["login"]]
        for each in cluster.read(1, STATUSES)
    ]


def wait_for_mirror(cluster, state):
    wait(lambda: cluster.read(1, MIRROR)["state"] == state, TIMEOUT_S, f"a {state} mirror", 0.2)


def mirrored_refs(cluster):
    target = other_hosts.target_of(cluster.folder, "web")
    return refs_of(git("ls-remote", str(target), cwd=cluster.folder).out)


def is_accepted(cluster, job):
    holder = replace(cluster, token=cluster.expected["jobs"][job])
    return holder.served(1, f"/repos/{WEB}/refs").status == 200


def hide_that_it_is_a_copy(cluster):
    """An unpacked cluster is a cold copy, whose mirrors pause. An upgraded one is not."""
    for node in cluster.nodes:
        path = cluster.home / f"node-{node}" / "data" / data_stamp.FILE
        stamp = json.loads(path.read_text())
        stamp["created_ns"] = data_stamp._created_ns(path)
        path.write_text(json.dumps(stamp))


def _run_jobs(cluster, work):
    """Each job pushes a branch and reports a status. Its name tells what becomes of its token."""
    jobs = cluster.expected.setdefault("jobs", {})

    def run_job(name, **lifetime):
        wanted = {"for": WEB, "name": name, "refs": ["refs/heads/bot/*"], **lifetime}
        jobs[name] = cluster.write(1, "POST", "/tokens", wanted)["token"]
        work.git("push", cluster.remote(1, WEB, jobs[name]), f"main:bot/{name}")
        status = {"state": "success", "context": f"ci/{name}"}
        holder = replace(cluster, token=jobs[name])
        holder.write(1, "POST", f"/api/v3/repos/{WEB}/statuses/tested", status)

    run_job("purged", minutes=1)
    run_job("lasting", days=None)
    run_job("revoked", minutes=60)
    cluster.cli("token", "revoke", "revoked", "--repo", WEB)
    _wait_for_expiry(cluster, "purged")
    run_job("expired", minutes=1)
    assert cluster.records(1)[WEB]["tokens"].keys() == {"lasting", "expired"}


def _wait_for_expiry(cluster, job):
    wait(lambda: not is_accepted(cluster, job), TIMEOUT_S, f"the token {job} expires", 2)


def _add_mirror(cluster):
    other_hosts.target_of(cluster.folder, "web")
    mirror = {
        "name": "copy",
        "url": f"{other_hosts.GIT_ORIGIN}/{{name}}.git",
        "repos": ["alice/*"],
        "token": other_hosts.GIT_TOKEN,
    }
    cluster.write(1, "POST", "/-/push-mirrors", mirror)
    wait(lambda: "refs/heads/deleted" in mirrored_refs(cluster), TIMEOUT_S, "a first copy", 0.5)
    wait_for_mirror(cluster, "current")

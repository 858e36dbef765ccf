"""Backup schedules. Cluster admins may see them, but no token or login may change one, because a
scheduled backup has the cluster's keys."""

from tests.stateful.cluster import NODES
from tests.stateful.rights.decisions import ADMIN, caller_of, rank_of
from tests.stateful.rights.rules import rule
from tests.stateful.scenario import require

PATH = "/-/backup-schedules"
CHANGES = (
    ("PUT", PATH, {"plan": {"destination": "/elsewhere", "node": NODES[0]}}),
    ("DELETE", f"{PATH}?node={NODES[0]}", None),
    ("POST", f"{PATH}/runs?node={NODES[0]}", None),
)


@rule(1)
def try_to_change_the_backup_schedule(s):
    folder = s.cluster.folder / f"scheduled-{next(s.numbers)}"
    with s.cluster.running_scheduled_backups():
        s.cluster.must("schedule-backup", folder, "--verify-every", 0)
    before = _plans(s)
    for credential in s.credentials(revoked=True):
        headers = {"Authorization": f"Bearer {s.secret_of(credential)}"}
        is_admin = rank_of(s.model, caller_of(s.model, credential), None) >= ADMIN
        answer = s.send("GET", PATH, None, headers)
        require(answer.ok == is_admin, f"{credential} asks for the schedules, and gets {answer}")
        answer = s.send(*s.pick(CHANGES), headers)
        require(answer.status in (401, 403), f"{credential} changes a schedule, and gets {answer}")
    require(_plans(s) == before, "a refused request has changed a schedule")
    s.cluster.must("schedule-backup", "--off")


def _plans(s):
    return [(each["destination"], each["revision"]) for each in s.read(PATH)["schedules"]]

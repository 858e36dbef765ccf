"""What the cluster reclaims from ``gitquorum/access`` by itself: old records, and expired job
tokens. The access log and the audit must lose nothing, and name what the disks have lost."""

from node.records.access.archive import Archives
from node.records.access.records import ACCESS_REPOSITORY
from node.service.archives import archiver
from node.service.records import token_removal
from node.storage.lfs.disk import FOLDER
from tests.stateful.rules import faults, rule
from tests.stateful.scenario import require

ROUNDS = 5


@rule(1)
def archive_job_tokens(s):
    """Writes enough job tokens for an archive, and waits until they are removed."""
    cluster = s.cluster
    cluster.start_node()
    name, _ = s.repository()
    archives = _archives(s)
    for _ in range(archiver.VERSIONS_MAX + archiver.RECENT_VERSIONS):
        s.must("POST", "/tokens", {"for": name, "name": f"ci-{next(s.numbers)}", "minutes": 1})
    logged = _access_log(s)
    # A lost record is readable again for as long as a later one has the same content.
    lost = [*_problems(s), *s.accepted_losses] if _has_accepted_loss(s) else []

    cluster.skip_time(token_removal.KEPT.total_seconds())
    for _ in range(ROUNDS):
        cluster.skip_time(token_removal.IDLE_S)
    faults.let_time_pass(s, archiver.IDLE_S)

    require(_archives(s) > archives, "no access records were archived")
    require(_access_log(s)[: len(logged)] == logged, "the access log has changed")
    problems = [each for each in _problems(s) if each not in lost]
    require(not problems, f"the audit has problems: {problems[:3]}")


@rule(1)
def accept_a_lost_archive(s):
    """All disks lose an archive. It is rebuilt if the packs still have its records."""
    cluster = s.cluster
    archive_job_tokens(s)
    logged = _access_log(s)
    rights = s.read("/access")["records"]
    refs = s.read(f"/repos/{ACCESS_REPOSITORY}/refs")["refs"]
    name = list(Archives([each["name"] for each in refs]))[-1].sha256
    copies = [node.data / FOLDER / name[:2] / name for node in cluster.nodes]
    require(any(path.exists() for path in copies), "no node has the newest archive")
    for path in copies:
        path.unlink(missing_ok=True)

    accepted = cluster.operate("access", "lost", "--accept", "--json")
    require(not accepted.code, f"the loss was not accepted: {accepted.err}")
    cluster.restart_node(s.pick(cluster.serving))

    require(not cluster.operate("access", "lost").code, "an accepted loss is still reported")
    require(s.read("/access")["records"] == rights, "the loss has changed the present rights")
    log = cluster.operate("access", "log", "--json")
    s.accepted_losses += _problems(s)
    if accepted.json:
        require(log.code == 1, "the access log does not say that it is incomplete")
        require(_has_accepted_loss(s), "the audit does not show the acceptance")
    else:
        require(log.json[: len(logged)] == logged, "the rebuilt archive has changed the log")


def _problems(s):
    """A restore keeps the losses of the cluster that was backed up."""
    changes = s.cluster.operate("audit", "--json").json["changes"]
    return [each for each in changes if each["problem"] and "former" not in each]


def _has_accepted_loss(s):
    return "the loss of this archive was accepted" in s.cluster.operate("audit", "--json").out


def _archives(s):
    return s.read(f"/repos/{ACCESS_REPOSITORY}")["large_files"]


def _access_log(s):
    return s.cluster.operate("access", "log", "--json").json

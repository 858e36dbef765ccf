"""What the cluster reclaims from ``gitquorum/access`` by itself: old records, and expired job
tokens. The access log and the audit must lose nothing."""

from node.access.records import ACCESS_REPOSITORY
from node.service.admin import archiver, token_removal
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

    cluster.skip_time(token_removal.KEPT.total_seconds())
    for _ in range(ROUNDS):
        cluster.skip_time(token_removal.IDLE_S)
    faults.let_time_pass(s, archiver.IDLE_S)

    require(_archives(s) > archives, "no access records were archived")
    require(_access_log(s)[: len(logged)] == logged, "the access log has changed")
    audit = cluster.operate("audit", "--json")
    problems = [each for each in audit.json["changes"] if each["problem"]]
    require(not problems, f"the audit has problems: {problems[:3]}")


def _archives(s):
    return s.read(f"/repos/{ACCESS_REPOSITORY}")["large_files"]


def _access_log(s):
    return s.cluster.operate("access", "log", "--json").json

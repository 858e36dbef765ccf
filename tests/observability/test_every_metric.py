"""Debian's Prometheus scrapes three nodes under load, and every metric must reflect the test's
activity."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from node.runtime.telemetry.metrics import METRICS, PREFIX
from tests.observability.programs import installed
from tests.observability.watched import Watched, watched
from tests.support.cluster.harness import Cluster, Work
from tests.support.cluster.sources import sources
from tests.support.waiting import wait

pytestmark = [installed, pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600)]

CLIENTS = 4
PUSHES = 25
PATIENT = {"GITQUORUM_PREPARE_TIMEOUT_S": "10"}
"""A long timeout, so that a broker stall aborts none of the hundred pushes.
The test expects exact counts."""

COMMITTED = 'writes_total{outcome="committed"}'
TIMED = "write_seconds_count"
JUDGED = 'phase_seconds_count{phase="judge"}'
DECIDED = 'phase_seconds_count{phase="decide"}'

ELSEWHERE = {
    "tests/integration/runtime/telemetry/test_readings.py": """access_age_seconds alarms
        behind_seconds
        certificate_end_timestamp_seconds disk_failed doubt_seconds gate_refused_total \
gate_waiting repository_bytes""",
    "tests/cluster/operations/test_metrics.py": "dropped_total",
    "tests/cluster/operations/test_slots.py": (
        "slot_wait_seconds_total capacity_cores capacity_memory_bytes"
    ),
    "tests/integration/service/search/test_index.py": (
        "searches_total search_index_waiting search_index_rebuilds_total"
    ),
    "tests/unit/service/test_degradation.py": "degraded",
    "tests/unit/service/test_expiries.py": "token_end_timestamp_seconds",
    "tests/unit/cluster/membership/test_upgrade.py": "level",
    "tests/unit/service/test_backup_schedules.py": (
        "backup_age_seconds backup_overdue backup_unverified"
    ),
    "tests/cluster/clients/test_lfs.py": "lfs_missing",
    "tests/unit/cluster/replica/test_delegations.py": "requests_delegated_total",
    "tests/unit/cluster/replica/test_snapshots.py": "history_whole",
    "tests/unit/cluster/moves/test_rebalancer.py": (
        "under_replicated moves_pending handovers_total moved_bytes_total"
    ),
    "tests/unit/cluster/moves/test_read_replicas.py": "read_replicas",
    "tests/integration/service/outposts/test_clients.py": (
        "outpost_unsent_seconds outpost_unsent_refs outpost_conflicts"
    ),
    "tests/integration/cluster/peers/test_clocks.py": "clock_skew_seconds",
    "tests/unit/common/test_logs.py": "fault_timestamp_seconds",
    "tests/integration/cluster/housekeeping/test_pack_scheduler.py": (
        "packs_total packs_saved_bytes_total"
    ),
    "tests/cluster/clients/test_hooks.py": "hook_events_total hook_oldest_seconds",
    "tests/integration/service/delivery/test_mail.py": (
        "mail_configured mails_total mail_oldest_seconds"
    ),
    "tests/unit/service/delivery/test_mirrors.py": (
        "mirror_updates_total mirror_lag_seconds mirrors_failing"
    ),
    "tests/unit/cluster/housekeeping/test_history_compaction.py": "history_saved_bytes_total",
}
"""Metrics that need other settings or faults, keyed by the test file that covers them."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    source = sources().own
    if source is None:
        pytest.skip(sources().missing())
    with closing(Cluster(tmp_path / "cluster", "rabbitmq", source, settings=PATIENT)) as started:
        started.up()
        yield started


def total(watch: Watched, selector: str) -> float:
    return sum(value for _, value in watch.prometheus.query(PREFIX + selector))


def expect(watch: Watched, wanted: dict[str, float]) -> None:
    """Waits until, for each selector, the matching series add up to the expected value."""
    found: dict[str, float] = {}

    def equal() -> bool:
        found.update({each: total(watch, each) for each in wanted})
        return found == wanted

    try:
        wait(equal, 60, "Prometheus has the figures", 0.5)
    finally:
        assert found == wanted


def push_all(cluster: Cluster, work: Work, name: str) -> None:
    for _ in range(PUSHES):
        work.commit()
        work.git("push", cluster.url(1, name), "main")


def damage(cluster: Cluster, node: int, name: str) -> None:
    (cluster.bare(node, name) / "HEAD").write_text("ref: refs/heads/other\n")
    assert cluster.post(node, f"/repair/{name}", {}).ok


@pytest.mark.long
def test_every_metric_reflects_the_activity_of_the_test(cluster: Cluster, tmp_path: Path) -> None:
    with watched(cluster, tmp_path, 15) as watch:
        names = [cluster.create() for _ in range(CLIENTS)]
        created_at = time.time()
        wait(
            lambda: total(watch, f"clock_seconds > bool {created_at + 1}") == 3,
            60,
            "all nodes were scraped again",
        )
        # Take a baseline, because the setup also wrote to the repository list, with an
        # unpredictable number of retries.
        earlier = {each: total(watch, each) for each in (COMMITTED, TIMED, JUDGED, DECIDED)}
        works = [Work.init(tmp_path / f"work-{number}") for number in range(CLIENTS)]
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(push_all, [cluster] * CLIENTS, works, names))
        for number in range(3):
            assert (
                "remote rejected"
                in works[0]
                .git("push", cluster.url(1, names[0]), f"main:refs/pull/{number}", ok=False)
                .err
            )
        cluster.clone(2, names[0], tmp_path / "clone")
        damage(cluster, 3, names[1])
        assert cluster.post(2, "/replicate/ping", {"forged": True}).status >= 400
        expect(watch, {"ready": 6, "peer_up": 6, "broker_up": 3, "repositories": 3 * CLIENTS})

        cluster.broker_kill()
        expect(watch, {"broker_up": 0, "ready": 6})
        works[0].commit()
        works[0].git("push", cluster.url(1, names[0]), "main")
        cluster.pause(2)
        cluster.pause(3)
        wait(lambda: not cluster.get(1, "/readyz?role=write").ok, 60, "node-1 misses its peers")
        works[0].commit()
        # Without a quorum, only a client other than git that accepts local refs sends its write.
        local = ("-c", "http.extraHeader=X-Gitquorum-Consistency: local")
        url = cluster.url(1, names[0])
        for _ in range(2):
            refused = works[0].git(
                *local, "push", url, "main", ok=False, GIT_USER_AGENT="another/1"
            )
            assert "quorum not" in refused.err
        cluster.resume(2)
        cluster.resume(3)

        writes = CLIENTS * PUSHES + 1
        expect(
            watch,
            {
                'requests_total{route="push",told="ok",node="node-1"}': writes,
                'requests_total{route="push",told="refused"}': 3,
                'requests_total{route="push",told="failed"}': 2,
                'requests_total{route="push"}': writes + 5,
                'request_seconds_count{route="push"}': writes + 5,
                'requests_total{route="clone",told="ok",node="node-2"}': 1,
                'git_seconds_count{command="upload-pack"}': 1,
                COMMITTED: earlier[COMMITTED] + writes,
                'writes_total{outcome="aborted"}': 2,
                TIMED: earlier[TIMED] + writes + 2,
                JUDGED: earlier[JUDGED] + writes + 2,
                DECIDED: earlier[DECIDED] + writes,
                'damage_total{result="repaired",node="node-3"}': 1,
                'messages_refused_total{node="node-2",reason="malformed"}': 1,
            },
        )
        # Query a range, because a node whose last scrape was late has no current value.
        ((_, yes),) = watch.prometheus.query(
            f'sum(max_over_time({PREFIX}votes_total{{vote="yes"}}[10m]))'
        )
        ((_, asked),) = watch.prometheus.query(f"sum(max_over_time({PREFIX}asked_total[10m]))")
        assert writes <= yes <= asked, "a busy machine may leave a peer out"

        assert watch.prometheus.query(
            f'max_over_time({PREFIX}job_runs_total{{task="disk"}}[10m]) > 0'
        )

        def caused(name: str) -> bool:
            series = PREFIX + name + ("_count" if METRICS[name].kind == "histogram" else "")
            return bool(watch.prometheus.query(f"max_over_time({series}[10m]) > 0"))

        assert {name for name in METRICS if not caused(name)} <= set(
            " ".join(ELSEWHERE.values()).split()
        )

"""Defines cluster situations and the exact alerts that must fire in each one.
``promtool test rules`` runs the checks.

Every situation starts from a healthy cluster that exports every series used by the rules, so false
alarms are detected too. ``python -m tests.observability.situations`` prints the situations as a
``rules_test.yml`` for promtool (JSON is valid YAML).
"""

import json
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tests.observability.programs import RULES
from tests.observability.series import DAY, GB, HOUR, MINUTE, NODES, STEP_S, Scraped


@dataclass(frozen=True)
class Situation:
    minutes: int
    busy: bool
    fires: tuple[str, ...]
    """The expected alerts, each as ``ALERT`` or ``ALERT NODE``. Watchdog always fires."""
    happen: Callable[[Scraped], Scraped | None]
    """Applies the situation to the series.
    It may return a second cluster, scraped by the same Prometheus."""

    def test(self) -> dict[str, Any]:
        main = Scraped(self.minutes * MINUTE, self.busy)
        clusters = filter(None, (main, self.happen(main)))
        ever = (
            "group by (alertname, cluster, "
            f'node) (max_over_time(ALERTS{{alertstate="firing"}}[{self.minutes + 1}m]))'
        )
        fired = ['{alertname="Watchdog"}', *map(_labels, self.fires)]
        samples = [{"labels": labels, "value": 1} for labels in fired]
        return {
            "name": self.happen.__name__,
            "interval": f"{STEP_S}s",
            "input_series": [series for cluster in clusters for series in cluster.input_series()],
            "promql_expr_test": [
                {"expr": ever, "eval_time": f"{self.minutes}m", "exp_samples": samples}
            ],
        }


SITUATIONS: dict[str, Situation] = {}


def situation(minutes: int, *fires: str, busy: bool = True) -> Callable[[Any], None]:
    return lambda happen: SITUATIONS.update(
        {happen.__name__: Situation(minutes, busy, fires, happen)}
    )


def rules_test(*names: str) -> str:
    tests = [SITUATIONS[name].test() for name in names]
    return json.dumps(
        {"rule_files": [str(RULES)], "evaluation_interval": f"{STEP_S}s", "tests": tests}, indent=1
    )


def _labels(fires: str) -> str:
    alert, _, node = fires.partition(" ")
    return f'{{alertname="{alert}", cluster="main", node="{node}"}}'.replace(', node=""', "")


# ---------------------------------------------------------------- nothing but Watchdog fires


@situation(15)
def three_nodes_are_upgraded_one_after_the_other_40_s_each(main: Scraped) -> None:
    for number, node in enumerate(NODES):
        start = 5 * MINUTE + number * 55
        main.pushes(4, start - STEP_S, told="unknown", node=node)
        main.down(node, start, start + 40)
        main.set("ready", 0, start + 40, start + 55, node=node)
        main.set("behind_seconds", 40, start + 40, start + 55, node=node)


@situation(75, busy=False)
def a_night_has_one_push_and_it_fails(main: Scraped) -> None:
    main.pushes(1, 10 * MINUTE, told="failed", takes_s=2.6)


@situation(90)
def a_node_starts_with_5_tb(main: Scraped) -> None:
    """The node needs five minutes to catch up.
    Scrubbing takes twenty minutes per repository, and a week in total."""
    main.set("disk_size_bytes", 8000 * GB)
    main.set("disk_free_bytes", 3000 * GB)
    main.down("node-3", 0, 90)
    main.set("member", 1, 90, 180, node="node-3", state="starting")
    main.set("ready", 0, 90, 180, node="node-3")
    main.set("behind_seconds", lambda time: time, 180, 8 * MINUTE, node="node-3")
    main.set("looked_timestamp_seconds", lambda time: time - time % (20 * MINUTE))


@situation(15)
def the_broker_restarts_in_a_minute(main: Scraped) -> None:
    main.no_broker(6 * MINUTE, 7 * MINUTE)


@situation(15)
def the_network_fails_for_20_s(main: Scraped) -> None:
    start = 6 * MINUTE
    end = 6 * MINUTE + 20
    main.no_quorum(start, end)
    main.set("doubt_seconds", lambda time: time - start, start, end)
    main.set("requests_total", 0, start + 1, end + STEP_S, route="push", told="ok")
    for node in NODES:
        main.pushes(2, start, told="unknown", takes_s=2.6, node=node)
        main.pushes(60, start, end, told="failed", takes_s=0.001, node=node)  # clients try again


@situation(15, busy=False)
def the_network_fails_at_night_while_a_script_tries_forty_times(main: Scraped) -> None:
    main.no_quorum(6 * MINUTE, 6 * MINUTE + 20)
    main.pushes(40, 6 * MINUTE, 6 * MINUTE + 20, told="failed")
    main.pushes(1, 7 * MINUTE)


@situation(40, busy=False)
def one_slow_push_of_2_gb_is_among_twenty_small_ones(main: Scraped) -> None:
    main.pushes(20, 0, 40 * MINUTE)
    main.pushes(1, 12 * MINUTE, takes_s=90)
    main.set("disk_free_bytes", 58 * GB, 12 * MINUTE)
    main.set(
        "behind_seconds", lambda time: time - 12 * MINUTE, 12 * MINUTE, 15 * MINUTE, node="node-3"
    )


@situation(10)
def half_of_all_pushes_are_refused_as_the_clients_fault(main: Scraped) -> None:
    main.pushes(1800, 0, 10 * MINUTE, told="refused")


@situation(10)
def four_pushes_in_a_hundred_fail(main: Scraped) -> None:
    main.pushes(75, 0, 10 * MINUTE, told="failed")


@situation(10)
def a_load_balancer_probes_a_node_that_is_not_ready(main: Scraped) -> None:
    main.add("requests_total", 600, 0, 10 * MINUTE, node="node-3", route="probe", told="failed")


@situation(15)
def a_node_that_was_away_refuses_old_messages_and_repairs_a_repository(main: Scraped) -> None:
    main.add("messages_refused_total", 500, MINUTE, node="node-3", reason="outdated")
    main.set("alarms", 1, MINUTE, 6 * MINUTE, node="node-3")


@situation(10)
def one_connection_in_a_hundred_is_refused_as_too_many(main: Scraped) -> None:
    main.add("requests_total", 54, 0, 10 * MINUTE, node="node-1", route="unread", told="failed")


# ---------------------------------------------------------------- each alert fires


@situation(4, "NoWriteQuorum", *(f"NodeDown {node}" for node in NODES))
def one_of_two_clusters_is_dead(main: Scraped) -> Scraped:
    for node in NODES:
        main.down(node, MINUTE)
    return Scraped(main.seconds, cluster="healthy")


@situation(4, "NoWriteQuorum", "NodeDown node-2", "NodeDown node-3")
def two_nodes_are_down(main: Scraped) -> None:
    main.down("node-2", MINUTE)
    main.down("node-3", MINUTE)
    main.set("ready", 0, MINUTE)


@situation(4, "NodeDown node-3")
def one_node_is_down(main: Scraped) -> None:
    main.down("node-3", MINUTE)


@situation(10, "Failing")
def six_pushes_in_a_hundred_fail(main: Scraped) -> None:
    main.pushes(60, 0, 10 * MINUTE, told="failed")
    main.pushes(60, 0, 10 * MINUTE, told="unknown")


@situation(5, "Failing")
def one_connection_in_ten_is_refused_as_too_many(main: Scraped) -> None:
    main.add("requests_total", 300, 0, 5 * MINUTE, node="node-1", route="unread", told="failed")


@situation(35, "Failing", busy=False)
def a_night_has_three_pushes_and_all_fail(main: Scraped) -> None:
    main.pushes(3, 10 * MINUTE, 40 * MINUTE, told="failed")


@situation(3, "DiskRefuses node-1", "DiskRefuses node-2")
def one_disk_is_nearly_full_and_one_has_failed(main: Scraped) -> None:
    main.set("disk_free_bytes", 0.5 * GB, MINUTE, node="node-1")
    main.set("disk_failed", 1, MINUTE, node="node-2")


@situation(12, "DiskFilling node-1")
def one_disk_is_86_percent_full_and_one_84(main: Scraped) -> None:
    main.set("disk_free_bytes", 14 * GB, MINUTE, node="node-1")
    main.set("disk_free_bytes", 16 * GB, MINUTE, node="node-2")


@situation(16, "Degraded node-1")
def one_disk_stays_slow_and_one_stalls_for_two_minutes(main: Scraped) -> None:
    main.set("degraded", 1, MINUTE, node="node-1", cause="disk_slow")
    main.set("degraded", 1, MINUTE, 3 * MINUTE, node="node-2", cause="disk_slow")


@situation(
    12, "BackupOverdue node-1", "BackupOverdue node-2", "BackupOverdue node-3", "BackupUnverified"
)
def all_nodes_know_that_a_backup_is_overdue_and_that_a_verification_has_failed(
    main: Scraped,
) -> None:
    main.set("backup_overdue", 1, MINUTE)
    main.set("backup_unverified", 1, MINUTE)


@situation(12)
def only_one_node_has_not_heard_of_the_last_backup(main: Scraped) -> None:
    main.set("backup_age_seconds", 27 * 3600, MINUTE, node="node-1")
    main.set("backup_overdue", 1, MINUTE, node="node-1")


@situation(14, "NodeCutOff node-3", "Behind node-3", "InDoubt node-3")
def a_node_is_cut_off_in_the_middle_of_a_push(main: Scraped) -> None:
    main.set("peer_up", 0, MINUTE, peer="node-3")
    main.set("peer_up", 0, MINUTE, node="node-3")
    main.set("ready", 0, MINUTE, node="node-3")
    for name in ("behind_seconds", "doubt_seconds"):
        main.set(name, lambda time: time - MINUTE, MINUTE, node="node-3")


@situation(5, "BrokerDown node-3")
def a_node_has_a_wrong_password_for_the_broker(main: Scraped) -> None:
    main.no_broker(MINUTE, node="node-3")


@situation(5, "BrokerDown node-1", "BrokerDown node-2", "BrokerDown node-3")
def the_broker_is_frozen(main: Scraped) -> None:
    main.no_broker(MINUTE)


@situation(32, "NotAMember node-3")
def a_node_rejoins_for_half_an_hour(main: Scraped) -> None:
    main.set("member", 1, MINUTE, node="node-3", state="rejoining")


@situation(20, "Slow")
def one_write_in_five_takes_two_seconds(main: Scraped) -> None:
    main.pushes(900, 0, 20 * MINUTE, takes_s=2)


@situation(17, "Alarm node-2")
def a_repair_does_not_end(main: Scraped) -> None:
    main.set("alarms", 1, MINUTE, node="node-2")


@situation(2, "Fault node-2")
def a_node_meets_a_bug_before_its_first_scrape(main: Scraped) -> None:
    main.down("node-2", 0, MINUTE)
    main.set("fault_timestamp_seconds", 50, node="node-2")


@situation(3, "Forged node-1")
def a_peer_signs_with_an_unknown_key(main: Scraped) -> None:
    main.add(
        "messages_refused_total", 10, MINUTE, 2 * MINUTE, node="node-1", reason="bad signature"
    )


@situation(62, "NotLooked node-1", "CertificateEnds node-2", "TokenEnds", busy=False)
def a_scrub_hangs_and_a_certificate_and_a_token_end_soon(main: Scraped) -> None:
    main.set("looked_timestamp_seconds", -19 * HOUR, node="node-1")
    main.set("certificate_end_timestamp_seconds", 13 * DAY, node="node-2")
    main.set("token_end_timestamp_seconds", 6 * DAY, node="node-3")


@situation(7, "ClockOff node-1", "ClockOff node-2")
def one_clock_is_ahead_and_one_behind(main: Scraped) -> None:
    main.set("clock_seconds", lambda time: time + 10, node="node-1")
    main.set("clock_seconds", lambda time: time - 10, node="node-2")


@situation(7, "ClockSkew node-1", "ClockSkew node-2")
def two_clocks_stay_away_from_the_median_and_one_is_corrected(main: Scraped) -> None:
    main.set("clock_skew_seconds", 30 * DAY, node="node-1")
    main.set("clock_skew_seconds", -10, node="node-2")
    main.set("clock_skew_seconds", 10, 0, 2 * MINUTE, node="node-3")


@situation(32, "HistoryMissing node-3", busy=False)
def one_node_downloads_its_history_and_another_cannot(main: Scraped) -> None:
    main.set("history_whole", 0, 0, 20 * MINUTE, node="node-2")
    main.set("history_whole", 0, node="node-3")


@situation(32, "UnderReplicated", busy=False)
def lost_copies_are_not_made_again(main: Scraped) -> None:
    main.set("under_replicated", 40, node="node-1")


@situation(7, "OutpostBehind")
def a_region_with_an_outpost_is_cut_off(main: Scraped) -> None:
    main.set("outpost_unsent_seconds", lambda time: HOUR + time, node="node-1")


@situation(32, "OutpostConflicts", busy=False)
def a_conflict_is_not_merged(main: Scraped) -> None:
    main.set("outpost_conflicts", 1, node="node-1")


@situation(22, "LoopBusy node-1")
def all_clients_poll_one_node(main: Scraped) -> None:
    main.set("loop_cpu_seconds_total", 0.8 * STEP_S, node="node-1")


@situation(22)
def a_build_farm_keeps_the_loops_busy_for_ten_minutes(main: Scraped) -> None:
    main.set("loop_cpu_seconds_total", STEP_S, MINUTE, 11 * MINUTE)


@situation(7, "HooksLate")
def a_receiver_has_been_away_for_an_hour(main: Scraped) -> None:
    main.set("hook_oldest_seconds", lambda time: HOUR + time)


@situation(7, "MailLate")
def the_mail_server_has_refused_the_login_for_an_hour(main: Scraped) -> None:
    main.set("mail_oldest_seconds", lambda time: HOUR + time)


@situation(7, "MirrorLate")
def a_first_copy_has_taken_an_hour(main: Scraped) -> None:
    main.set("mirror_lag_seconds", lambda time: HOUR + time)


@situation(17, "MirrorFailing")
def a_target_has_revoked_the_token_of_a_mirror(main: Scraped) -> None:
    main.set("mirrors_failing", lambda time: 1, cause="token-refused")


@situation(17)
def a_staging_copy_holds_its_mirrors(main: Scraped) -> None:
    main.set("mirrors_failing", 1, cause="held")


if __name__ == "__main__":
    sys.stdout.write(rules_test(*SITUATIONS))

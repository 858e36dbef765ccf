"""Every metric of a node: name, kind, labels and meaning. ``docs/metrics.md`` is made from this table.

Alerts and dashboards depend on the names. The values of a label are listed here, so that each series exists with 0 from the
start: Prometheus does not count the event that makes a series appear.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from node.replica.transactions.times import PHASES

PREFIX = "gitquorum_"

PEERS = ("each other member",)
"""Stands for the ids of the other members."""
FOUND = ()
"""A label whose values are known only when they are read."""


@dataclass(frozen=True, slots=True)
class Metric:
    """Describes a metric. An ``optional`` one has no series until it has a value, because 0 would be misleading."""

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    help: str
    labels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    optional: bool = False


def counter(name: str, help: str, **labels: tuple[str, ...]) -> Metric:
    return Metric(name, "counter", help, labels)


def gauge(name: str, help: str, **labels: tuple[str, ...]) -> Metric:
    return Metric(name, "gauge", help, labels)


def histogram(name: str, help: str, **labels: tuple[str, ...]) -> Metric:
    return Metric(name, "histogram", help, labels)


def optional(metric: Metric) -> Metric:
    return Metric(metric.name, metric.kind, metric.help, metric.labels, optional=True)


GATES = ("writes", "reads", "fetches", "packs", "pages", "connections", "ssh", "lfs", "contents")
TIMED_ROUTES = ("clone", "push", "rest", "page")
ROUTES = ("refs", *TIMED_ROUTES, "lfs", "peer", "probe", "unread")
REFUSALS = (
    "bad signature", "malformed", "not UTF-8", "outdated", "oversize", "unknown kind", "unknown sender",
    "wrong cluster", "wrong path", "wrong receiver", "wrong version",
)  # fmt: skip
GIT_COMMANDS = (
    "upload-pack",
    "index-pack",
    "pack-objects",
    "multi-pack-index",
    "fsck",
    "merge-base",
    "log",
    "cat-file",
    "format-patch",
    "archive",
    "upload-archive",
    "pre-receive",
)

GROUPS: Mapping[str, tuple[Metric, ...]] = {
    "Can people push and clone?": (
        counter(
            "requests_total",
            "Requests, by what the client was told.",
            route=ROUTES,
            told=("ok", "refused", "failed", "unknown", "left"),
        ),
        histogram(
            "request_seconds",
            "Time to the first byte of the answer. For a push: from the last byte of its pack to its report.",
            route=TIMED_ROUTES,
        ),
        counter(
            "writes_total",
            "Pushes, creations and deletions that this node coordinated.",
            outcome=("committed", "aborted", "unknown", "rejected"),
        ),
        histogram(
            "write_seconds", "Time from a write's submission to its outcome. Receiving and judging its pack come before."
        ),
        histogram(
            "phase_seconds",
            "Time of each phase of a write, as tx show names them.",
            phase=PHASES,
        ),
        gauge("ready", "1 if this node serves reads; 1 if it has a reachable write quorum.", role=("read", "write")),
    ),
    "Nodes": (
        gauge("member", "1 for this node's standing.", state=("member", "new", "starting", "rejoining", "stopped")),
        gauge("peer_up", "1 if the peer answers heartbeats.", peer=PEERS),
        counter("heartbeats_total", "Heartbeats that this node has sent."),
        counter("asked_total", "Prepares sent to the peer, without repetitions.", peer=PEERS),
        counter(
            "votes_total",
            "Votes of the peer, also those after the decision. late: one of the two nodes was behind.",
            peer=PEERS,
            vote=("yes", "no", "late", "committed"),
        ),
        histogram(
            "peer_delay_seconds", "Time from a prepare to the peer's vote: the way there and back, and its disk.", peer=PEERS
        ),
        gauge("behind_seconds", "How old what this node shows may be. It lacks a change, or hears no majority, for so long."),
        gauge("doubt_seconds", "Age of the oldest change that this node has accepted, and whose outcome it does not know."),
        gauge("alarms", "Repositories with an alarm, unreadable access records, and a fault of SSH. /health names one."),
        gauge("fault_timestamp_seconds", "When this process last logged a bug with a traceback. 0: never."),
        gauge("broker_up", "1 if the broker answers this node and accepts its messages, or if the node needs none."),
        counter("fallback_messages_total", "Messages sent over HTTP because the broker was down or a reply was overdue."),
        counter("messages_refused_total", "Messages from other nodes that were refused.", reason=REFUSALS),
        optional(gauge("access_age_seconds", "Time since a majority confirmed the access rights. Absent in an open cluster.")),
        optional(gauge("certificate_end_timestamp_seconds", "When this node's TLS certificate ends. Absent without one.")),
        gauge("clock_seconds", "The time by this node's clock."),
        gauge("clock_skew_seconds", "How far this node's clock is ahead of the median of all members. Negative: behind."),
    ),
    "Limits": (
        gauge("gate_running", "Requests that have their turn.", gate=GATES),
        gauge("gate_waiting", "Requests that wait for their turn.", gate=GATES),
        gauge("gate_limit", "How many requests may have their turn at once.", gate=GATES),
        counter("gate_refused_total", "Requests that got no turn.", gate=GATES),
    ),
    "Disks": (
        optional(gauge("disk_size_bytes", "Space for this node on the file system of data_dir, used and free.")),
        optional(gauge("disk_free_bytes", "Free space on that file system.")),
        gauge("disk_reserve_bytes", "The setting free_bytes_min. With less free space the node refuses pushes."),
        gauge("disk_failed", "1 after an I/O error. The node writes nothing until it is restarted."),
        histogram("journal_sync_seconds", "Time of one fsync of the journal."),
        optional(gauge("journal_bytes", "Size of the journal's files.")),
        histogram("git_seconds", "Time of one git process.", command=GIT_COMMANDS),
        optional(gauge("repositories", "Repositories on this node. Absent until they are counted.")),
        optional(gauge("repositories_bytes", "Their size together.")),
        optional(gauge("repository_bytes", "Size of the 20 largest. Only with metrics_names = true.", repository=FOUND)),
        gauge("looked_timestamp_seconds", "When the scrub last checked something; the start of the node until then."),
        gauge("look_interval_seconds", "The setting scrub_interval_s."),
        counter("damage_total", "Tries to repair damage that was found.", result=("repaired", "not")),
        counter("history_saved_bytes_total", "Bytes of the journal that compressing old history has freed for new rows."),
        counter(
            "packs_total",
            "Packs that repacks and sweeps have replaced, and those whose files are deleted.",
            fate=("replaced", "deleted"),
        ),
        counter("packs_saved_bytes_total", "Space saved by repacks and sweeps."),
        gauge("history_whole", "1 if this node's disk has all past changes. Take no other disk away while it is 0."),
        optional(gauge("lfs_missing", "Large files that are not on this node's disk yet. Absent until they are counted.")),
    ),
    "Placement": (
        gauge("under_replicated", "Repositories with too few live copies. Each is counted by one node, so add them up."),
        gauge("read_replicas", "Repositories that this node keeps without a vote. `behind_seconds` has their lag."),
        gauge("moves_pending", "Copies that are still to be made. Each is counted by one node, so add them up."),
        counter("handovers_total", "Changes of a repository's voters that this node has made."),
        counter("moved_bytes_total", "Large packs and files that this node has received for repositories that move to it."),
    ),
    "Outposts": (
        gauge("outpost_unsent_seconds", "Age of the oldest push that is not home, in the outposts that this node reconciles."),
        gauge("outpost_unsent_refs", "Their refs with such pushes. Each outpost is counted by one node, so add them up."),
        gauge("outpost_conflicts", "Their conflict refs."),
    ),
    "Webhooks, logs and traces": (
        counter("hook_events_total", "Tries to deliver an event, of all hooks together.", told=("ok", "failed")),
        gauge("hook_oldest_seconds", "Age of the oldest event that waits for its receiver."),
        counter("dropped_total", "What was left out so that no push waits for it.", what=("log lines", "traces")),
    ),
    "Machine": (
        histogram("loop_delay_seconds", "How late the event loop ends a sleep of 0.25 s."),
        gauge("connections", "Open connections to this node's port.", side=("clients", "peers")),
        optional(counter("machine_disk_bytes_total", "Bytes of all disks of the machine.", direction=("read", "write"))),
        optional(counter("machine_disk_operations_total", "Their operations.", direction=("read", "write"))),
        optional(counter("machine_network_bytes_total", "Bytes of all its network interfaces.", direction=("in", "out"))),
        gauge(
            "level", "The cluster level that this node has reached in each stage.", stage=("supported", "prepared", "active")
        ),
        gauge("build_info", "Always 1.", version=FOUND, git=FOUND, transport=FOUND),
    ),
}

METRICS: Mapping[str, Metric] = {metric.name: metric for group in GROUPS.values() for metric in group}

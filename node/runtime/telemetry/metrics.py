"""Defines the name, kind, labels and meaning of every metric. ``docs/reference/metrics.md`` is
generated from this table.

Alerts and dashboards depend on the names. The values of each label are listed here, so that every
series starts out at 0. If a series appeared only with its first event, Prometheus would miss that
event.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from node.cluster.replica.transactions.times import PHASES
from node.common.ports import mirrors
from node.service.health.degradation import Cause

PREFIX = "gitquorum_"

PEERS = ("each other member",)
"""A placeholder for the ids of the other members."""
FOUND = ()
"""Marks a label whose values are not known until the metric is read."""


@dataclass(frozen=True, slots=True)
class Metric:
    """Describes a metric.
    An ``optional`` metric has no series until it has a value, because 0 would be misleading."""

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
    "bad signature",
    "malformed",
    "not UTF-8",
    "outdated",
    "oversize",
    "unknown kind",
    "unknown sender",
    "wrong cluster",
    "wrong path",
    "wrong receiver",
    "wrong version",
)
GIT_COMMANDS = (
    "upload-pack",
    "index-pack",
    "pack-objects",
    "multi-pack-index",
    "fsck",
    "merge-base",
    "rev-list",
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
            "Requests, by route and by the result that the client received.",
            route=ROUTES,
            told=("ok", "refused", "failed", "unknown", "left"),
        ),
        histogram(
            "request_seconds",
            "Time to the first byte of the answer. For a push: "
            "from the last byte of its pack to its report.",
            route=TIMED_ROUTES,
        ),
        counter(
            "writes_total",
            "Pushes, creations and deletions that this node coordinated.",
            outcome=("committed", "aborted", "unknown", "rejected"),
        ),
        histogram(
            "write_seconds",
            "Time from a write's submission to its outcome, "
            "without receiving and validating its pack.",
        ),
        histogram(
            "phase_seconds",
            "Time of each phase of a write, as tx show names them.",
            phase=PHASES,
        ),
        gauge(
            "ready",
            "1 if this node serves reads (read), or can reach a write quorum (write).",
            role=("read", "write"),
        ),
    ),
    "Nodes": (
        gauge(
            "member",
            "1 for this node's current membership state.",
            state=("member", "new", "starting", "rejoining", "stopped"),
        ),
        gauge(
            "degraded",
            "1 for the cause for which this node is degraded.",
            cause=tuple(cause.value for cause in Cause),
        ),
        optional(
            gauge(
                "backup_age_seconds",
                "Age of the cluster's last completed backup; of several schedules, the greatest. "
                "+Inf until there is one, and absent without a schedule.",
            )
        ),
        optional(
            gauge(
                "backup_overdue",
                "1 if a scheduled backup is overdue. Absent without a schedule.",
            )
        ),
        optional(
            gauge(
                "backup_unverified",
                "1 if a scheduled verification has failed or is overdue. "
                "Otherwise absent until one has passed.",
            )
        ),
        gauge("peer_up", "1 if the peer answers heartbeats.", peer=PEERS),
        counter(
            "requests_delegated_total",
            "Pushes that this node has delegated to the owner of a busy repository's round.",
        ),
        counter("heartbeats_total", "Heartbeats that this node has sent."),
        counter("asked_total", "Prepares sent to the peer, not counting resends.", peer=PEERS),
        counter(
            "votes_total",
            "Votes from the peer, including those after the decision. "
            "late means that one of the two nodes was behind.",
            peer=PEERS,
            vote=("yes", "no", "late", "committed"),
        ),
        histogram(
            "peer_delay_seconds",
            "Time from a prepare to the peer's vote: the round trip plus its disk write.",
            peer=PEERS,
        ),
        optional(
            gauge(
                "behind_seconds",
                "Upper bound on the age of this node's data: "
                "how long it has lacked a change or a majority. "
                "Absent while it is not serving.",
            )
        ),
        optional(
            gauge(
                "doubt_seconds",
                "Age of the oldest change that this node has accepted, "
                "and whose outcome it does not know. "
                "Absent if unknown.",
            )
        ),
        gauge(
            "alarms",
            "Repositories with an alarm, unreadable access records, and a fault of SSH. "
            "/health names one.",
        ),
        gauge(
            "fault_timestamp_seconds",
            "When this process last logged a bug with a traceback, or 0 if it never has.",
        ),
        gauge(
            "broker_up",
            "1 if the broker answers this node and accepts its messages, "
            "or if the node needs none.",
        ),
        counter(
            "fallback_messages_total",
            "Messages sent over HTTP because the broker was down or a reply was overdue.",
        ),
        counter(
            "messages_refused_total",
            "Messages from other nodes that were refused.",
            reason=REFUSALS,
        ),
        optional(
            gauge(
                "access_age_seconds",
                "Time since a majority confirmed the access rights. Absent in an open cluster.",
            )
        ),
        optional(
            gauge(
                "certificate_end_timestamp_seconds",
                "When the TLS certificate or its CA expires. Absent without one.",
            )
        ),
        optional(
            gauge(
                "token_end_timestamp_seconds",
                "When the first token or SSH key that is in use on this node expires. "
                "Absent if none does within 14 days.",
            )
        ),
        gauge("clock_seconds", "The current time on this node's clock."),
        optional(
            gauge(
                "clock_skew_seconds",
                "How far this node's clock is ahead of a majority of the members. "
                "Negative if it is behind. "
                "Absent while too few clocks are known.",
            )
        ),
    ),
    "Limits": (
        gauge("gate_running", "Requests that are running.", gate=GATES),
        gauge("gate_waiting", "Requests that are queued.", gate=GATES),
        gauge(
            "gate_limit",
            "How many requests may run before others wait or are refused. "
            "Clients with nothing running and slow reads can exceed it.",
            gate=GATES,
        ),
        counter(
            "gate_refused_total",
            "Requests that were refused because of the concurrency limit.",
            gate=GATES,
        ),
        counter(
            "slot_wait_seconds_total",
            "Time that pages and API requests have waited for a worker.",
            gate=("pages", "contents"),
            lane=("quick", "long", "anonymous"),
        ),
        gauge("capacity_cores", "The cores from which the node derives its limits."),
        gauge("capacity_memory_bytes", "The memory from which the node derives its limits."),
    ),
    "Disks": (
        optional(
            gauge(
                "disk_size_bytes",
                "Space for this node on the file system of data_dir, used and free.",
            )
        ),
        optional(gauge("disk_free_bytes", "Free space on the file system of data_dir.")),
        gauge(
            "disk_reserve_bytes",
            "The setting free_bytes_min. With less free space the node refuses pushes.",
        ),
        gauge(
            "disk_failed", "1 after an I/O error. The node writes nothing until it is restarted."
        ),
        histogram("journal_sync_seconds", "Time of one fsync of the journal."),
        optional(gauge("journal_bytes", "Size of the journal's files.")),
        histogram("git_seconds", "Time of one git process.", command=GIT_COMMANDS),
        optional(
            gauge("repositories", "Repositories on this node. Absent until they are counted.")
        ),
        optional(gauge("repositories_bytes", "Total size of the repositories on this node.")),
        optional(
            gauge(
                "repository_bytes",
                "Size of each of the 20 largest repositories. Only with metrics_names = true.",
                repository=FOUND,
            )
        ),
        gauge(
            "looked_timestamp_seconds",
            "When the scrub last ran a check, or when the node started if it has not yet.",
        ),
        gauge("look_interval_seconds", "The setting scrub_interval_s."),
        counter("damage_total", "Attempts to repair damage.", result=("repaired", "not")),
        counter(
            "history_saved_bytes_total",
            "Bytes of the journal that compressing old history has freed for new rows.",
        ),
        counter(
            "packs_total",
            "Packs that repacks and sweeps have replaced, and those whose files are deleted.",
            fate=("replaced", "deleted"),
        ),
        counter("packs_saved_bytes_total", "Space saved by repacks and sweeps."),
        gauge(
            "history_whole",
            "1 if this node's disk has all past changes. "
            "Do not remove another node's disk while it is 0.",
        ),
        optional(
            gauge(
                "lfs_missing",
                "Large files that are not on this node's disk yet. Absent until they are counted.",
            )
        ),
    ),
    "Placement": (
        optional(
            gauge(
                "under_replicated",
                "Repositories with too few live copies. "
                "Each is counted by one node, so add them up. "
                "Absent until they are counted.",
            )
        ),
        optional(
            gauge(
                "read_replicas",
                "Repositories that this node keeps without a vote. "
                "`behind_seconds` shows their lag. "
                "Absent until they are counted.",
            )
        ),
        optional(
            gauge(
                "moves_pending",
                "Copies that are still to be made. Each is counted by one node, so add them up. "
                "Absent until they are counted.",
            )
        ),
        counter("handovers_total", "Changes of a repository's voters that this node has made."),
        counter(
            "moved_bytes_total",
            "Large packs and files that this node has received for repositories that move to it.",
        ),
    ),
    "Search": (
        counter(
            "searches_total",
            "Pages of results. An incomplete one names repositories that it has not covered.",
            result=("complete", "incomplete"),
        ),
        gauge("search_index_waiting", "Repositories with changes that are not indexed yet."),
        counter("search_index_rebuilds_total", "Damaged or deleted indexes that were built again."),
    ),
    "Outposts": (
        gauge(
            "outpost_unsent_seconds",
            "Age of the oldest push not yet sent home, in the outposts that this node reconciles.",
        ),
        gauge(
            "outpost_unsent_refs",
            "Refs with pushes not yet sent home. Each outpost is counted by one node, "
            "so add them up.",
        ),
        gauge("outpost_conflicts", "Conflict refs in the outposts that this node reconciles."),
    ),
    "Webhooks, logs and traces": (
        counter(
            "hook_events_total",
            "Attempts to deliver a webhook event, summed over all hooks.",
            told=("ok", "failed"),
        ),
        optional(
            gauge(
                "hook_oldest_seconds",
                "Age of the oldest event that waits for its receiver. Absent if unknown.",
            )
        ),
        gauge("mail_configured", "1 if this node has the settings for mail."),
        counter(
            "mails_total",
            "Mails about pull requests: accepted, to be retried, or given up.",
            result=("ok", "failed", "dropped"),
        ),
        optional(gauge("mail_oldest_seconds", "Age of the oldest unsent mail. Absent if unknown.")),
        counter(
            "mirror_updates_total",
            "Attempts to update the target of a push mirror, summed over all mirrors.",
            result=("ok", "failed"),
        ),
        optional(
            gauge(
                "mirror_lag_seconds",
                "Age of the oldest change that a push mirror's target lacks. Absent if unknown.",
            )
        ),
        gauge(
            "mirrors_failing",
            "Push mirrors that are behind, by the cause of their last error on this node.",
            cause=tuple(cause.value for cause in mirrors.Cause),
        ),
        counter(
            "dropped_total",
            "Log lines and traces that were dropped so that no push waits for them.",
            what=("log lines", "traces"),
        ),
    ),
    "Machine": (
        counter(
            "loop_cpu_seconds_total",
            "CPU time of the event loop's thread. At a rate of 1, the node can serve no more.",
        ),
        counter(
            "job_runs_total",
            "Runs of each background job. A job that runs continuously counts only failures.",
            task=FOUND,
            result=("ok", "failed"),
        ),
        histogram("loop_delay_seconds", "How late the event loop wakes from a sleep of 0.25 s."),
        gauge("connections", "Open connections to this node's port.", side=("clients", "peers")),
        optional(
            counter(
                "machine_disk_bytes_total",
                "Bytes read and written on all disks of the machine.",
                direction=("read", "write"),
            )
        ),
        optional(
            counter(
                "machine_disk_operations_total",
                "Operations on all disks of the machine.",
                direction=("read", "write"),
            )
        ),
        optional(
            counter(
                "machine_network_bytes_total",
                "Bytes on all network interfaces of the machine.",
                direction=("in", "out"),
            )
        ),
        gauge(
            "level",
            "The cluster level that this node has reached in each stage.",
            stage=("supported", "prepared", "active"),
        ),
        gauge(
            "build_info",
            "Always 1. The labels show the versions and the transport.",
            version=FOUND,
            git=FOUND,
            transport=FOUND,
        ),
    ),
}

METRICS: Mapping[str, Metric] = {
    metric.name: metric for group in GROUPS.values() for metric in group
}

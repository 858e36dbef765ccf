"""A node's reports on its own state."""

from typing import Annotated, Literal, TypedDict

from node import __version__
from node.common.answers.backups import ScheduledBackup
from node.common.answers.common import EXAMPLES, TIME, Code, Default, Time, example


@example(
    {
        "node_id": "node-2",
        "url": "http://127.0.0.1:3002",
        "state": "alive",
        "reason": "",
        "last_seen_s": 0.2,
    }
)
class Peer(TypedDict):
    """This node's view of a peer."""

    node_id: str
    url: str
    state: Annotated[str, "alive or suspected"]
    reason: str
    code: Code
    last_seen_s: Annotated[float | None, "Seconds since it last answered."]


@example({"name": "rabbitmq", "state": "up", "detail": "127.0.0.1:5672", "fallback": []})
class Broker(TypedDict):
    """The transport between nodes: RabbitMQ or direct HTTP."""

    name: Annotated[str, "rabbitmq or direct"]
    state: Annotated[Literal["up", "down"], "down: not connected, frozen, or blocked by an alarm."]
    detail: str
    fallback: Annotated[
        list[str], "Peers that get messages over HTTP, because one end has lost the broker."
    ]


@example({"earliest": TIME, "latest": TIME})
class TimeBounds(TypedDict):
    """Bounds that contain the true time if a majority of the members' clocks is right."""

    earliest: Annotated[Time, "The latest time that a majority of the clocks has reached."]
    latest: Annotated[Time, "The earliest time that a majority of the clocks has not passed."]


@example(
    {
        "setting": "lfs_endpoint",
        "reason": "lfs_endpoint is ignored, because it needs lfs_store",
        "fix": "set lfs_store or remove lfs_endpoint, and restart the node",
    }
)
class IgnoredSetting(TypedDict):
    """A setting of this node that has no effect."""

    setting: str
    reason: str
    fix: str


@example(
    {
        "repo_id": "acme/web",
        "number": 7,
        "waiting_s": 900,
        "contexts": ["ci/build"],
        "is_building": False,
    }
)
class UnbuiltCandidate(TypedDict):
    """The first entry of a merge queue, whose candidate has no report of a required status."""

    repo_id: str
    number: int
    waiting_s: int
    contexts: Annotated[list[str], Default([]), "At most 10 required statuses without a report."]
    is_building: Annotated[bool, Default(False), "Whether another status is pending."]


@example({"repo_id": "acme/web", "reason": "the copy is set aside"})
class UnindexedRepository(TypedDict):
    """A repository that a node has repeatedly failed to index."""

    repo_id: str
    reason: str


@example({"size_bytes": 52_000_000, "waiting": 0, "waiting_s": 0, "problem": "", "failing": []})
class SearchIndex(TypedDict):
    """The state of a node's search index."""

    size_bytes: int
    waiting: Annotated[int, "Repositories with changes that are not indexed yet."]
    waiting_s: Annotated[int, "How long some repositories have been waiting without a break."]
    problem: Annotated[str, "Why the index is not updated at all; empty if it is."]
    failing: Annotated[list[UnindexedRepository], "At most 10 are named."]


class Pulse(TypedDict, total=False):
    """The part of a node's health that every caller sees."""

    status: Annotated[
        Literal["ok", "degraded", "starting"],
        "degraded: a peer, the broker or the quorum is missing.",
    ]
    ready: Annotated[bool, "Whether the node has finished starting, and serves requests."]
    write_ready: Annotated[bool, "Whether a quorum is reachable."]
    timestamp: Annotated[Time, "The current time on this node's clock."]
    time: Annotated[
        TimeBounds | None, Default(None), "The cluster's time. Null while too few clocks are known."
    ]


@example(
    {
        "node_id": "node-1",
        "status": "ok",
        "cpu_percent": 3.1,
        "memory_percent": 41.7,
        "peer_count": 1,
        "peers": [EXAMPLES["Peer"]],
        "broker": {"name": "rabbitmq", "state": "up", "detail": "127.0.0.1:5672", "fallback": []},
        "timestamp": TIME,
        "time": EXAMPLES["TimeBounds"],
        "cluster": "gitquorum",
        "incarnation": 1,
        "quorum": 2,
        "voters": ["node-1", "node-2"],
        "ready": True,
        "write_ready": True,
        "problem": "",
        "degraded": "",
        "standing": "member",
        "standing_reason": "",
        "standing_since": TIME,
        "waits_for": "",
        "last_repair": "",
        "maintenance": "",
        "encrypted": True,
        "in_memory": False,
        "pre_receive": "",
        "backup_age_s": 31_400,
        "backups": [EXAMPLES["ScheduledBackup"]],
        "rescued": 0,
        "version": __version__,
        "level": 10,
        "prepared_level": 10,
        "supported_level": 10,
        "hook_key": "5b8e01c7d2a4f963",
        "hook_targets": ["https://ci.example.org"],
        "open_to_network": False,
        "ssh": "open",
        "history_whole": True,
        "clock_skew_s": 0.0,
        "clock_offsets_s": {"node-2": 0.0},
        "repositories": 7512,
        "without_quorum": 0,
        "region": "",
        "read_replicas": 0,
        "behind_s": 0,
        "cluster_id": "3f9a2c1b7d04e685",
        "other_clusters": {},
        "lfs_missing": 0,
        "lfs_store_problem": "",
        "lfs_store": "",
    }
)
class Health(Pulse, total=False):
    """A node's health. Cluster admins see all fields.
    Other callers see only status, ready, write_ready, timestamp and time."""

    node_id: Annotated[str, Default("")]
    cpu_percent: Annotated[
        float, Default(0.0), "CPU use of the whole machine, sampled every two seconds."
    ]
    memory_percent: Annotated[float, Default(0.0)]
    peer_count: Annotated[int, Default(0)]
    peers: Annotated[list[Peer], Default([])]
    broker: Annotated[Broker | None, Default(None)]
    cluster: Annotated[str, Default("")]
    incarnation: Annotated[int, Default(0)]
    quorum: Annotated[int, Default(0), "The number of yes votes that a change needs."]
    voters: Annotated[list[str], Default([])]
    problem: Annotated[str, Default("")]
    problem_code: Code
    standing: Annotated[
        Literal["member", "new", "starting", "rejoining", "stopped"],
        Default("member"),
        "Only a member serves repositories and votes.",
    ]
    standing_reason: Annotated[str, Default("")]
    standing_code: Code
    standing_since: Annotated[
        Time | None, Default(None), "When this standing began. Null if it is not recorded."
    ]
    waits_for: Annotated[
        str, Default(""), "What the node is waiting for, if it is not a member yet."
    ]
    last_repair: Annotated[
        str,
        Default(""),
        "The last damage that was repaired on this node's disk, and when. Empty if there was none.",
    ]
    maintenance: Annotated[
        str, Default(""), "Running repacks and sweeps, and the space saved since the start."
    ]
    encrypted: Annotated[
        bool | None,
        Default(None),
        "Whether data_dir lies on an encrypted disk (LUKS, fscrypt). Null if the node cannot tell.",
    ]
    in_memory: Annotated[
        bool, Default(False), "Whether data_dir lies on a tmpfs, which a reboot empties."
    ]
    pre_receive: Annotated[
        str, Default(""), "SHA-256 of the program that may refuse pushes, or why it cannot be read."
    ]
    backup_age_s: Annotated[
        int | None,
        Default(None),
        "Seconds since the last completed backup. Null unless each schedule has completed one.",
    ]
    backups: Annotated[list[ScheduledBackup], Default([]), "The cluster's backup schedules."]
    rescued: Annotated[
        int, Default(0), "Repositories in .rescued that may have the only copy of a push."
    ]
    version: Annotated[str, Default(""), "The version of the program."]
    level: Annotated[int, Default(1), "The cluster level that this node works at."]
    prepared_level: Annotated[
        int, Default(1), "Only programs that support this level can open this node's data."
    ]
    supported_level: Annotated[
        int, Default(1), "The highest cluster level that the program supports."
    ]
    hook_key: Annotated[
        str,
        Default(""),
        "Fingerprint of the key of webhooks; empty without hook_targets and mirror_targets.",
    ]
    hook_targets: Annotated[list[str], Default([]), "The origins to which webhooks may be sent."]
    mirror_targets: Annotated[list[str], Default([]), "The origins to which push mirrors may send."]
    ignored_settings: Annotated[
        list[IgnoredSetting], Default([]), "The settings that have no effect, and why."
    ]
    has_mirrors: Annotated[bool, Default(False), "Whether the cluster has any push mirror."]
    mail_settings: Annotated[
        str, Default(""), "The mail server without its login, and mail_from. Empty without them."
    ]
    mail_waited_s: Annotated[
        float, Default(0), "How long this node has known of the oldest unsent mail."
    ]
    mail_problem: Annotated[str, Default(""), "Why mail waits. Empty if no attempt has failed."]
    open_to_network: Annotated[
        bool, Default(False), "Warning: other machines can read and write without a token."
    ]
    ssh: Annotated[Literal["off", "open", "closed"], Default("off"), "The state of ssh_port."]
    history_whole: Annotated[
        bool, Default(True), "False while this node lacks part of the history of changes."
    ]
    clock_skew_s: Annotated[
        float, Default(0.0), "Seconds that this clock is ahead of the time of a majority."
    ]
    clock_offsets_s: Annotated[
        dict[str, float | None],
        Default({}),
        "Seconds that each peer's clock is ahead of this one. Null if the clock is unknown.",
    ]
    repositories: Annotated[
        int | None, Default(None), "How many repositories this node votes on. Null until counted."
    ]
    without_quorum: Annotated[
        int, Default(0), "How many of this node's repositories have no reachable quorum."
    ]
    region: Annotated[str, Default(""), "Empty if the cluster has only one."]
    read_replicas: Annotated[int, Default(0), "Repositories that this node keeps without a vote."]
    behind_s: Annotated[
        float, Default(0), "Upper bound on the age of this node's copies; 0 while it keeps up."
    ]
    degraded: Annotated[
        str,
        Default(""),
        "disk_failed, building_index, network, disk_full, python, disk_slow or behind. "
        "Empty for a healthy node.",
    ]
    cluster_id: Annotated[
        str, Default(""), "Identifies the founding of this node's cluster. Empty until it has one."
    ]
    other_clusters: Annotated[
        dict[str, str], Default({}), "Peers that belong to another cluster, with its ID."
    ]
    lfs_missing: Annotated[
        int | None, Default(0), "Large files that are not on this disk yet. Null until counted."
    ]
    lfs_store_problem: Annotated[
        str | None, Default(None), "Why the bucket does not work; empty if it does."
    ]
    lfs_store: Annotated[str, Default(""), "The bucket for new large files; empty without one."]
    unbuilt_candidates: Annotated[
        list[UnbuiltCandidate], Default([]), "At most 50 merge queues that wait for CI in vain."
    ]
    search_index: Annotated[SearchIndex | None, Default(None), "Null if the node keeps none."]


@example(
    {
        "url": "ssh://git@127.0.0.1:3021",
        "known_hosts": ["[127.0.0.1]:3021 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIK3v"],
    }
)
class Ssh(TypedDict):
    """This node's SSH address and host keys. Both fields are empty if SSH is off."""

    url: str
    known_hosts: list[str]


@example(
    {"certificates": ["-----BEGIN CERTIFICATE-----\nMIIBdTCCARug…\n-----END CERTIFICATE-----\n"]}
)
class Authorities(TypedDict):
    """The certificates of the cluster's own CA, in PEM format: two during a rotation, and none if
    another CA is in use."""

    certificates: list[str]


@example({"status": "alive"})
class Alive(TypedDict):
    """The process is responding."""

    status: Annotated[Literal["alive"], Default("alive")]


@example({"status": "ready", "role": "write"})
class Ready(TypedDict):
    """The node is ready for the requested role."""

    status: Annotated[Literal["ready"], Default("ready")]
    role: Literal["read", "write"]

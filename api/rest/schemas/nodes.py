"""Schemas for a node's reports on its own state."""

from datetime import datetime
from typing import Literal

from pydantic import BaseModel, Field

from api.rest.schemas.common import CODE, TIME, example
from node import __version__


class Peer(BaseModel):
    """This node's view of a peer."""

    model_config = example(
        {"node_id": "node-2", "url": "http://127.0.0.1:3002", "state": "alive", "reason": "", "last_seen_s": 0.2}
    )
    node_id: str
    url: str
    state: str = Field(description="alive or suspected")
    reason: str
    last_seen_s: float | None = Field(description="Seconds since it last answered.")


class Broker(BaseModel):
    """The transport between nodes: RabbitMQ or direct HTTP."""

    model_config = example({"name": "rabbitmq", "state": "up", "detail": "127.0.0.1:5672", "fallback": []})
    name: str = Field(description="rabbitmq or direct")
    state: Literal["up", "down"] = Field(description="down: not connected, frozen, or blocked by an alarm.")
    detail: str
    fallback: list[str] = Field(
        default=[], description="Peers that get messages over HTTP, because one end has lost the broker."
    )


class TimeBounds(BaseModel):
    """Bounds that contain the true time if a majority of the members' clocks is right."""

    model_config = example({"earliest": TIME, "latest": TIME})
    earliest: datetime = Field(description="The latest time that a majority of the clocks has reached.")
    latest: datetime = Field(description="The earliest time that a majority of the clocks has not passed.")


class Health(BaseModel):
    """A node's health. Cluster admins see all fields. Other callers see only status, ready, write_ready, timestamp and time."""

    model_config = example(
        {
            "node_id": "node-1",
            "status": "ok",
            "cpu_percent": 3.1,
            "memory_percent": 41.7,
            "peer_count": 1,
            "peers": [Peer.model_config["json_schema_extra"]["example"]],  # type: ignore[index]
            "broker": {"name": "rabbitmq", "state": "up", "detail": "127.0.0.1:5672", "fallback": []},
            "timestamp": TIME,
            "time": TimeBounds.model_config["json_schema_extra"]["example"],  # type: ignore[index]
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
            "pre_receive": "",
            "backup_age_s": 31_400,
            "rescued": 0,
            "version": __version__,
            "level": 2,
            "prepared_level": 2,
            "supported_level": 2,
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
    status: Literal["ok", "degraded", "starting"] = Field(description="degraded: a peer, the broker or the quorum is missing.")
    ready: bool = Field(description="Whether the node has finished starting, and serves requests.")
    write_ready: bool = Field(description="Whether a quorum is reachable.")
    timestamp: datetime = Field(description="The current time on this node's clock.")
    time: TimeBounds | None = Field(default=None, description="The cluster's time. Null while too few clocks are known.")
    node_id: str = ""
    cpu_percent: float = Field(default=0.0, description="CPU use of the whole machine, sampled every two seconds.")
    memory_percent: float = 0.0
    peer_count: int = 0
    peers: list[Peer] = []
    broker: Broker | None = None
    cluster: str = ""
    incarnation: int = 0
    quorum: int = Field(default=0, description="The number of yes votes that a change needs.")
    voters: list[str] = []
    problem: str = ""
    standing: Literal["member", "new", "starting", "rejoining", "stopped"] = Field(
        default="member", description="Only a member serves repositories and votes."
    )
    standing_reason: str = ""
    standing_code: str = Field(default="", description=CODE)
    standing_since: datetime | None = Field(default=None, description="When this standing began. Null if it is not recorded.")
    waits_for: str = Field(default="", description="What the node is waiting for, if it is not a member yet.")
    last_repair: str = Field(
        default="", description="The last damage that was repaired on this node's disk, and when. Empty if there was none."
    )
    maintenance: str = Field(default="", description="Running repacks and sweeps, and the space saved since the start.")
    encrypted: bool | None = Field(
        default=None, description="Whether data_dir lies on an encrypted disk (LUKS, fscrypt). Null if the node cannot tell."
    )
    pre_receive: str = Field(default="", description="SHA-256 of the program that may refuse pushes, or why it cannot be read.")
    backup_age_s: int | None = Field(
        default=None, description="Seconds since this machine's last good nightly backup. Null if it has no schedule."
    )
    rescued: int = Field(default=0, description="Repositories in .rescued that may have the only copy of a push.")
    version: str = Field(default="", description="The version of the program.")
    level: int = Field(default=1, description="The cluster level that this node works at.")
    prepared_level: int = Field(default=1, description="Only programs that support this level can open this node's data.")
    supported_level: int = Field(default=1, description="The highest cluster level that the program supports.")
    hook_key: str = Field(default="", description="Fingerprint of the key of webhooks; empty without hook_targets.")
    hook_targets: list[str] = Field(default=[], description="The origins to which webhooks may be sent.")
    open_to_network: bool = Field(default=False, description="Warning: other machines can read and write without a token.")
    ssh: Literal["off", "open", "closed"] = Field(default="off", description="The state of ssh_port.")
    history_whole: bool = Field(default=True, description="False while this node lacks part of the history of changes.")
    clock_skew_s: float = Field(default=0.0, description="Seconds that this clock is ahead of the time of a majority.")
    clock_offsets_s: dict[str, float | None] = Field(
        default={}, description="Seconds that each peer's clock is ahead of this one. Null if the clock is unknown."
    )
    repositories: int | None = Field(default=None, description="How many repositories this node votes on. Null until counted.")
    without_quorum: int = Field(default=0, description="How many of this node's repositories have no reachable quorum.")
    region: str = Field(default="", description="Empty if the cluster has only one.")
    read_replicas: int = Field(default=0, description="Repositories that this node keeps without a vote.")
    behind_s: float = Field(default=0, description="Upper bound on the age of this node's copies; 0 while it keeps up.")
    degraded: str = Field(
        default="", description="disk_failed, building_index, disk_full, disk_slow or behind. Empty for a healthy node."
    )
    cluster_id: str = Field(default="", description="Identifies the founding of this node's cluster. Empty until it has one.")
    other_clusters: dict[str, str] = Field(default={}, description="Peers that belong to another cluster, with its ID.")
    lfs_missing: int | None = Field(default=0, description="Large files that are not on this disk yet. Null until counted.")
    lfs_store_problem: str | None = Field(default=None, description="Why the bucket does not work; empty if it does.")
    lfs_store: str = Field(default="", description="The bucket for new large files; empty without one.")


class Ssh(BaseModel):
    """This node's SSH address and host keys. Both fields are empty if SSH is off."""

    model_config = example(
        {"url": "ssh://git@127.0.0.1:3021", "known_hosts": ["[127.0.0.1]:3021 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIK3v"]}
    )
    url: str
    known_hosts: list[str]


class Authorities(BaseModel):
    """The certificates of the cluster's own CA, in PEM format: two during a rotation, and none if another CA is in use."""

    model_config = example({"certificates": ["-----BEGIN CERTIFICATE-----\nMIIBdTCCARug…\n-----END CERTIFICATE-----\n"]})
    certificates: list[str]


class Alive(BaseModel):
    """The process is responding."""

    model_config = example({"status": "alive"})
    status: Literal["alive"] = "alive"


class Ready(BaseModel):
    """The node is ready for the requested role."""

    model_config = example({"status": "ready", "role": "write"})
    status: Literal["ready"] = "ready"
    role: Literal["read", "write"]

"""The shapes of REST answers, as pydantic models: each field with its meaning, each model with one example.

They have three uses: the code that answers, the OpenAPI document, and the tests that compare the two. The shapes of requests
(``msgspec``, strict) are at the end.
"""

from datetime import UTC, date, datetime
from typing import Any, Literal

import msgspec
from pydantic import BaseModel, ConfigDict, Field

SHA1 = "0f" * 20
DIGEST = "9c" * 32
TXN = "tx-01jd6w0v9k"
TIME = "2026-11-23T01:02:03.456000Z"


def _example(value: dict[str, Any]) -> ConfigDict:
    return ConfigDict(extra="forbid", json_schema_extra={"example": value})


class Peer(BaseModel):
    """What this node thinks of a peer."""

    model_config = _example(
        {"node_id": "node-2", "url": "http://127.0.0.1:3002", "state": "alive", "reason": "", "last_seen_s": 0.2}
    )
    node_id: str
    url: str
    state: str = Field(description="alive or suspected")
    reason: str
    last_seen_s: float | None = Field(description="Seconds since it last answered.")


class Broker(BaseModel):
    """How nodes talk: RabbitMQ, or directly."""

    model_config = _example({"name": "rabbitmq", "state": "up", "detail": "127.0.0.1:5672"})
    name: str = Field(description="rabbitmq or direct")
    state: Literal["up", "down"]
    detail: str


class Health(BaseModel):
    """How a node is. Admins of the cluster see all of it, everybody else only status, ready, write_ready and timestamp."""

    model_config = _example(
        {
            "node_id": "node-1",
            "status": "ok",
            "cpu_percent": 3.1,
            "memory_percent": 41.7,
            "peer_count": 1,
            "peers": [Peer.model_config["json_schema_extra"]["example"]],  # type: ignore[index]
            "broker": {"name": "rabbitmq", "state": "up", "detail": "127.0.0.1:5672"},
            "timestamp": TIME,
            "cluster": "gitquorum",
            "incarnation": 1,
            "quorum": 2,
            "voters": ["node-1", "node-2"],
            "ready": True,
            "write_ready": True,
            "problem": "",
            "standing": "member",
            "standing_reason": "",
            "standing_since": TIME,
            "waits_for": "",
            "last_repair": "",
            "maintenance": "",
            "encrypted": True,
            "pre_receive": "",
            "version": "0.1.0",
            "hook_key": "5b8e01c7d2a4f963",
            "hook_targets": ["https://ci.example.org"],
        }
    )
    status: Literal["ok", "degraded", "starting"] = Field(description="degraded: a peer, the broker or the quorum is missing.")
    ready: bool = Field(description="Replayed, swept, serving.")
    write_ready: bool = Field(description="A quorum is in reach.")
    timestamp: datetime = Field(description="Now, by this node's clock.")
    node_id: str = ""
    cpu_percent: float = Field(default=0.0, description="Of the whole machine, sampled every two seconds.")
    memory_percent: float = 0.0
    peer_count: int = 0
    peers: list[Peer] = []
    broker: Broker | None = None
    cluster: str = ""
    incarnation: int = 0
    quorum: int = Field(default=0, description="Yes votes a change needs.")
    voters: list[str] = []
    problem: str = ""
    standing: Literal["member", "new", "starting", "rejoining", "stopped"] = Field(
        default="member", description="member: it speaks for its repositories. All others answer nothing for any."
    )
    standing_reason: str = ""
    standing_since: datetime | None = Field(default=None, description="By this node's clock; null where it is not kept.")
    waits_for: str = Field(default="", description="Who or what a node that is no member waits for.")
    last_repair: str = Field(
        default="", description="What was damaged last on this node's disk and is repaired, and when; or empty."
    )
    maintenance: str = Field(default="", description="What joins, sweeps and compression have saved since the start; or empty.")
    encrypted: bool | None = Field(
        default=None, description="Whether data_dir lies on an encrypted disk (LUKS, fscrypt). null: the node cannot tell."
    )
    pre_receive: str = Field(default="", description="SHA-256 of the program that may refuse pushes, or why it cannot be read.")
    version: str = Field(default="", description="Of the program.")
    hook_key: str = Field(default="", description="Fingerprint of the key of webhooks; empty without hook_targets.")
    hook_targets: list[str] = Field(default=[], description="Where webhooks may send.")


class Alive(BaseModel):
    """The process answers."""

    model_config = _example({"status": "alive"})
    status: Literal["alive"] = "alive"


class Ready(BaseModel):
    """The node serves what was asked about."""

    model_config = _example({"status": "ready", "role": "write"})
    status: Literal["ready"] = "ready"
    role: Literal["read", "write"]


class CommittedChange(BaseModel):
    """A change that is on a quorum of disks."""

    model_config = ConfigDict(extra="forbid")
    repo_id: str
    replicated: bool = Field(description="On more than one node's disk. False only where the cluster is one node.")
    peers_confirmed: int = Field(description="Peers, other than the node that took the request, known to hold it durably.")
    quorum: int = Field(description="Yes votes it needed, the node's own included.")
    version: int
    transaction_id: str
    committed_on: list[str] = Field(description="The nodes known to hold it durably when this was answered.")


_COMMITTED = {
    "repo_id": "alice/project",
    "replicated": True,
    "peers_confirmed": 2,
    "quorum": 2,
    "version": 1,
    "transaction_id": TXN,
    "committed_on": ["node-1", "node-2", "node-3"],
}


class Created(CommittedChange):
    """A repository was created."""

    model_config = _example({**_COMMITTED, "created": True})
    created: Literal[True] = True


class Edited(CommittedChange):
    """The repository has another default branch."""

    model_config = _example({**_COMMITTED, "head": "refs/heads/develop", "version": 8})
    head: str


class Marked(CommittedChange):
    """A sweep has begun."""

    model_config = _example({**_COMMITTED, "keeps_from": 31, "version": 43})
    keeps_from: int = Field(description="What a ref has reached at this version, or at a later one, stays.")


class SweepState(BaseModel):
    """The last sweep of a repository."""

    model_config = _example({"repo_id": "alice/project", "marked": 43, "running": False, "packs": 1, "size": 123456})
    repo_id: str
    marked: int = Field(description="The version at which it began; 0 if there was none.")
    running: bool = Field(description="Its pack is not committed yet. Afterwards each node deletes the old files by itself.")
    packs: int
    size: int = Field(description="Bytes of the packs that the repository has now, with their indexes.")


class Deleted(CommittedChange):
    """A repository was deleted."""

    model_config = _example({**_COMMITTED, "deleted": True, "version": 7})
    deleted: Literal[True] = True


class Unsettled(BaseModel):
    """It may or may not happen; it is being settled."""

    model_config = _example(
        {
            "repo_id": "alice/project",
            "outcome": "unknown",
            "transaction_id": TXN,
            "detail": "quorum not reached (1/2): node-2 no answer",
            "votes": [{"node_id": "node-2", "vote": "no answer", "reason": ""}],
        }
    )
    repo_id: str
    outcome: Literal["unknown"] = "unknown"
    transaction_id: str
    detail: str
    votes: list["NodeVote"]


TIMED_VOTE = {
    "node_id": "node-2",
    "vote": "yes",
    "reason": "",
    "after_ms": 2.1,
    "held_ms": 1.4,
    "disk_ms": 1.1,
    "after_decision": False,
}


class NodeVote(BaseModel):
    """One voter's part in a transaction."""

    model_config = _example({"node_id": "node-2", "vote": "no", "reason": "disk full"})
    node_id: str
    vote: str = Field(description="yes, no, no answer, lagging …")
    reason: str


class TimedVote(NodeVote):
    """One voter's part in a transaction, and where its time went. A time is null if it is not known."""

    model_config = _example(TIMED_VOTE)
    after_ms: float | None = Field(description="From when it was first asked until its answer came.")
    held_ms: float | None = Field(description="How much of that the voter had the request. The rest was the way.")
    disk_ms: float | None = Field(description="How much of held_ms it waited for its journal.")
    after_decision: bool = Field(description="Its answer came when the change was decided or given up already.")


class Listed(BaseModel):
    """A repository in a list."""

    model_config = _example({"repo_id": "alice/project", "head": "refs/heads/main", "version": 42, "digest": DIGEST})
    repo_id: str
    head: str
    version: int
    digest: str


class RepositoryPage(BaseModel):
    """Existing repositories in the order of their names, as this node knows them."""

    model_config = _example({"repositories": [Listed.model_config["json_schema_extra"]["example"]], "next": None})  # type: ignore[index]
    repositories: list[Listed]
    next: str | None = Field(description="Cursor of the next page; the Link header has it too.")


class Repository(BaseModel):
    """One repository."""

    model_config = _example(
        {
            "repo_id": "alice/project",
            "exists": True,
            "head": "refs/heads/main",
            "version": 42,
            "digest": DIGEST,
            "size": 123456,
            "about": "The shop",
        }
    )
    repo_id: str
    exists: Literal[True] = True
    head: str
    version: int = Field(description="Number of committed changes.")
    digest: str = Field(description="Chained over all of them; equal digests, equal repositories.")
    size: int = Field(description="Bytes on this node's disk.")
    about: str = Field(description="Its description, or empty.")


class RefState(BaseModel):
    """Where a ref points."""

    model_config = _example({"name": "refs/tags/v1", "oid": SHA1, "peeled": SHA1})
    name: str
    oid: str
    peeled: str | None = Field(description="What an annotated tag finally points at.")


class RefPage(BaseModel):
    """Refs in the order of their names."""

    model_config = _example(
        {
            "repo_id": "alice/project",
            "version": 42,
            "head": "refs/heads/main",
            "refs": [{"name": "refs/heads/main", "oid": SHA1, "peeled": None}],
            "next": None,
        }
    )
    repo_id: str
    version: int
    head: str
    refs: list[RefState]
    next: str | None = Field(description="Cursor of the next page; the Link header has it too.")


class ReplicaState(BaseModel):
    """One node's copy."""

    model_config = _example({"node_id": "node-2", "state": "current", "version": 42, "digest": DIGEST, "applied": 42})
    node_id: str
    state: str = Field(description="current, lagging, divergent, in doubt or offline")
    version: int | None
    digest: str | None
    applied: int | None = Field(description="Version that the repository on that disk is known to show.")


class Replicas(BaseModel):
    """A repository on every node."""

    model_config = _example(
        {
            "repo_id": "alice/project",
            "version": 42,
            "digest": DIGEST,
            "replicas": [{"node_id": "node-1", "state": "current", "version": 42, "digest": DIGEST, "applied": 42}],
        }
    )
    repo_id: str
    version: int
    digest: str
    replicas: list[ReplicaState]


class Update(BaseModel):
    """One ref from old to new; forty zeros stand for "no object"."""

    model_config = _example({"ref": "refs/heads/main", "old": "0" * 40, "new": SHA1, "peeled": None})
    ref: str
    old: str
    new: str
    peeled: str | None


class Submission(BaseModel):
    """What one client asked for."""

    model_config = _example(
        {
            "transaction_id": TXN,
            "actor": "anonymous",
            "node_id": "node-1",
            "at": TIME,
            "head": None,
            "updates": [{"ref": "refs/heads/main", "old": "0" * 40, "new": SHA1, "peeled": None}],
            "update_count": 1,
        }
    )
    transaction_id: str
    actor: str
    node_id: str = Field(description="The node that took it.")
    at: datetime
    head: str | None
    updates: list[Update] = Field(description="The first thousand.")
    update_count: int


class SignatureBy(BaseModel):
    """An Ed25519 signature, base64."""

    model_config = _example({"node_id": "node-2", "incarnation": 1, "signature": "c2lnbmF0dXJl"})
    node_id: str
    incarnation: int
    signature: str


class CertificateState(BaseModel):
    """Why a change is committed; checkable offline with the nodes' public keys (docs/api.md says how)."""

    model_config = _example(
        {
            "repository": "alice/project",
            "voters": DIGEST,
            "quorum": 2,
            "version": 42,
            "digest": DIGEST,
            "ballot": "3.node-1.1",
            "votes": [{"node_id": "node-2", "incarnation": 1, "signature": "c2lnbmF0dXJl"}],
            "decision": {"node_id": "node-1", "incarnation": 1, "signature": "c2lnbmF0dXJl"},
        }
    )
    repository: str
    voters: str = Field(description="Digest of the voter set.")
    quorum: int
    version: int
    digest: str
    ballot: str = Field(description="round.node.attempt")
    votes: list[SignatureBy]
    decision: SignatureBy


class Entry(BaseModel):
    """One committed change."""

    model_config = _example(
        {
            "version": 42,
            "digest": DIGEST,
            "base_digest": DIGEST,
            "kind": "update",
            "committed_at": TIME,
            "requests": [Submission.model_config["json_schema_extra"]["example"]],  # type: ignore[index]
            "certificate": None,
        }
    )
    version: int
    digest: str
    base_digest: str
    kind: Literal["create", "update", "delete", "pack", "mark", "sweep"]
    committed_at: datetime = Field(description="When this node learned of the decision.")
    requests: list[Submission]
    certificate: CertificateState | None = Field(description="Absent where this node inferred the commit from a later one.")


class HistoryAnswer(BaseModel):
    """Committed changes, oldest first."""

    model_config = _example({"repo_id": "alice/project", "version": 42, "changes": [], "next": None})
    repo_id: str
    version: int = Field(description="The newest there is.")
    changes: list[Entry]
    next: int | None = Field(description="``since`` of the next page; the Link header has it too.")


class Rejection(BaseModel):
    """Why one ref was refused."""

    model_config = _example({"ref": "refs/heads/main", "reason": "fetch first"})
    ref: str
    reason: str


class TransactionState(BaseModel):
    """What became of one request."""

    model_config = _example(
        {
            "transaction_id": TXN,
            "repo_id": "alice/project",
            "kind": "update",
            "node_id": "node-1",
            "actor": "anonymous",
            "submitted_at": TIME,
            "outcome": "committed",
            "reason": "",
            "version": 42,
            "digest": DIGEST,
            "ballot": "3.node-1.1",
            "quorum": 2,
            "votes": [TIMED_VOTE],
            "rejections": [],
            "phases_ms": {"judge": 0.6, "stage": 0.1, "queue": 0.1, "prepare": 3.2, "decide": 0.2, "answer": 0.4},
            "retry_of": None,
            "settled_at": TIME,
            "settled_by": "",
        }
    )
    transaction_id: str
    repo_id: str
    kind: str = Field(description="Empty, like node_id and actor, if there is no record and the answer comes from the base.")
    node_id: str = Field(description="The node that took the request.")
    actor: str
    submitted_at: datetime | None
    outcome: Literal["committed", "aborted", "unknown", "rejected"] | None = Field(description="null while it runs.")
    reason: str
    version: int | None
    digest: str | None
    ballot: str
    quorum: int
    votes: list[TimedVote]
    rejections: list[Rejection]
    phases_ms: dict[str, float] = Field(
        description="How long each phase took, in their order: judge, stage, queue, prepare, then decide and answer, or abort."
    )
    retry_of: str | None = Field(description="The aborted transaction that this one tried again.")
    settled_at: datetime | None
    settled_by: str = Field(description="Who found or made the decision of a doubtful one, and how.")


class WhoAmI(BaseModel):
    """Who a request comes from."""

    model_config = _example(
        {
            "access": "tokens",
            "name": "ada/laptop",
            "account": "ada",
            "may": "admin",
            "cluster_admin": True,
            "ends": "2027-12-17",
        }
    )
    access: Literal["tokens", "open"] = Field(description="open: everybody may do everything.")
    name: str = Field(description="As history shows it: account and token, operator and node, or anonymous.")
    account: str = Field(description="Empty for an operator, and for nobody in particular.")
    may: str = Field(description="The most that the token allows: read, write or admin.")
    cluster_admin: bool
    ends: date | None = Field(description="The last day on which the token works.")


class AccessPage(BaseModel):
    """Records of accounts, groups and repositories, in the order of their names."""

    model_config = _example({"records": {"acme": {"kind": "group", "members": {"bob": "write"}}}, "next": None})
    records: dict[str, Any]
    next: str | None = Field(description="Cursor of the next page; the Link header has it too.")


class AccessChange(BaseModel):
    """One record, changed by one person."""

    model_config = _example(
        {
            "version": 7,
            "at": TIME,
            "actor": "ada/laptop",
            "node_id": "node-1",
            "record": "alice/project",
            "before": {"grants": {"bob": "read"}},
            "after": {"grants": {"bob": "write"}},
            "problem": "",
        }
    )
    version: int = Field(description="Of the access records as a whole. Records that changed together have the same.")
    at: datetime
    actor: str
    node_id: str = Field(description="The node that took the request.")
    record: str = Field(description="An account, a group or a repository.")
    before: dict[str, Any] | None = Field(description="null: there was no record.")
    after: dict[str, Any] | None = Field(description="null: it was removed.")
    problem: str = Field(description="Why this node does not know one of them; or empty.")


class AccessLog(BaseModel):
    """Changes of accounts, groups, tokens and rights, oldest first."""

    model_config = _example({"changes": [AccessChange.model_config["json_schema_extra"]["example"]], "next": None})  # type: ignore[index]
    changes: list[AccessChange]
    next: int | None = Field(description="``since`` of the next page; the Link header has it too.")


class AccessChanged(BaseModel):
    """The change of access rights is on a quorum of disks."""

    model_config = _example(
        {"changed": True, "version": 7, "transaction_id": TXN, "committed_on": ["node-1", "node-2", "node-3"], "quorum": 2}
    )
    changed: bool = Field(description="False: everything was so already, and nothing was written.")
    version: int
    transaction_id: str
    committed_on: list[str]
    quorum: int


class TokenMade(BaseModel):
    """A new token."""

    model_config = _example(
        {"token": "gqt_0pXvHq5Yt1mR8sKd2bLw9cNfAeUjGi3Z", "name": "alice/project/ci", "may": "read", "ends": "2027-03-17"}
    )
    token: str = Field(description="The secret. No other answer has it.")
    name: str
    may: str
    ends: date | None


class Role(BaseModel):
    """What somebody may do with a repository."""

    model_config = _example({"who": "bob", "may": "write", "because": "granted"})
    who: str
    may: str
    because: str


class RepositoryAccess(BaseModel):
    """Everybody who may use a repository."""

    model_config = _example({"repo_id": "alice/project", "access": [{"who": "bob", "may": "write", "because": "granted"}]})
    repo_id: str
    access: list[Role]


_HOOK = {"name": "ci", "target": "https://ci.example.org", "repos": ["alice/*"]}
_HOOK_SHOWN = {**_HOOK, "by": "alice", "since": TIME, "waiting": 2, "waited_s": 41.5, "problem": "the receiver answered 502"}


class HookMade(BaseModel):
    """A new hook."""

    model_config = _example({**_HOOK, "secret": "whsec_K5oZfzN95Z9UVu1EsfQmfVNQhnkZ2pj9o9NDN/H/pI4="})
    name: str
    target: str = Field(description="Scheme, host and port of its URL.")
    repos: list[str]
    secret: str = Field(description="For the receiver, which checks signatures with it. It is never shown again.")


class HookShown(BaseModel):
    """A hook, and how it is doing."""

    model_config = _example(_HOOK_SHOWN)
    name: str
    target: str = Field(description="Scheme, host and port of its URL.")
    repos: list[str]
    by: str = Field(description="The account that made it, or operator. It hears only of what its maker may read.")
    since: datetime
    waiting: int = Field(description="Repositories whose event is not taken yet; counted up to 100.")
    waited_s: float = Field(description="How long this node has known of the oldest of them.")
    problem: str = Field(description="Why events are not sent or not taken; or empty.")


class HookList(BaseModel):
    """Hooks, by name."""

    model_config = _example({"hooks": [_HOOK_SHOWN]})
    hooks: list[HookShown]


class HookTested(BaseModel):
    """What the receiver did with a test event."""

    model_config = _example({"name": "ci", "ok": True, "status": 204, "detail": "the receiver answered 204"})
    name: str
    ok: bool = Field(description="It answered 2xx in time.")
    status: int | None = Field(description="Of its answer; null if there was none.")
    detail: str


class ProblemDocument(BaseModel):
    """RFC 9457. Kinds add members of their own, for example ``votes``."""

    model_config = ConfigDict(
        extra="allow",
        title="Problem",
        json_schema_extra={
            "example": {
                "type": "/problems/quorum-not-reached",
                "title": "Quorum not reached",
                "status": 503,
                "detail": "Quorum not reached (1/2): node-2 no answer. Nothing was changed, for certain; send it again.",
                "instance": "/repos",
                "request_id": "4f1d2a9c0b7e6d53",
                "transaction_id": TXN,
                "votes": [{"node_id": "node-2", "vote": "no answer", "reason": ""}],
            }
        },
    )
    type: str = Field(description="A stable path; GET it for its meaning.")
    title: str
    status: int
    detail: str = Field(description="What happened, and what to do.")
    instance: str = Field(description="The path that was asked for.")
    request_id: str


class ProblemKind(BaseModel):
    """What a problem type means."""

    model_config = _example({"type": "/problems/busy", "status": 503, "title": "Too busy", "advice": "Try again later."})
    type: str
    status: int
    title: str
    advice: str


class CreateRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """Body of ``POST /repos``."""

    repo_id: str
    head: str | None = None


class EditRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """Body of ``PATCH /repos/…``."""

    head: str


class SweepRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """Body of ``POST /repos/…/sweep``."""

    now: bool = False


def at(ms: int) -> datetime:
    """Milliseconds since 1970 as a time in UTC."""
    return datetime.fromtimestamp(ms / 1000, UTC)

"""Committed changes with their certificates, and transactions."""

from datetime import datetime
from typing import Literal

from pydantic import AliasChoices, BaseModel, Field

from api.rest.schemas.common import CODE, DIGEST, SHA1, TIME, TXN, example
from api.rest.schemas.outcomes import TIMED_VOTE, TimedVote


class Update(BaseModel):
    """An update of one ref. An object ID of only zeros stands for "no object"."""

    model_config = example({"ref": "refs/heads/main", "old": "0" * 40, "new": SHA1, "peeled": None})
    ref: str
    old: str
    new: str
    peeled: str | None


class Submission(BaseModel):
    """One client's request."""

    model_config = example(
        {
            "transaction_id": TXN,
            "actor": "anonymous",
            "node_id": "node-1",
            "at": TIME,
            "head": None,
            "updates": [{"ref": "refs/heads/main", "old": "0" * 40, "new": SHA1, "peeled": None}],
            "update_count": 1,
            "import_source": None,
        }
    )
    transaction_id: str
    actor: str
    node_id: str = Field(description="The node that received the request.")
    at: datetime
    head: str | None
    updates: list[Update] = Field(description="The first 1,000 ref updates.")
    update_count: int
    import_source: str | None = Field(None, description="For a creation by repo import: a digest of the source's address.")


class SignatureBy(BaseModel):
    """An Ed25519 signature, encoded in base64."""

    model_config = example({"node_id": "node-2", "incarnation": 1, "signature": "c2lnbmF0dXJl"})
    node_id: str
    incarnation: int
    signature: str


class CertificateState(BaseModel):
    """The proof that a change is committed. It can be verified offline with the nodes' public keys (docs/reference/rest.md)."""

    model_config = example(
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


_VOTERS = {"nodes": ["node-1", "node-2", "node-3"], "number": 0, "listed": 0}


class VoterSetState(BaseModel):
    """A set of voters. Certificates refer to the set by its digest."""

    model_config = example(_VOTERS)
    nodes: list[str]
    number: int = Field(description="The number of handovers before this set.")
    listed: int = Field(
        description="The version of the list of nodes that it was computed from.",
        validation_alias=AliasChoices("listed", "nodes_version"),
    )


class HandoverState(BaseModel):
    """A handover to a new set of voters. The old voters decide the handover itself. The new voters decide later changes."""

    model_config = example({"old": _VOTERS, "new": {"nodes": ["node-1", "node-2", "node-4"], "number": 1, "listed": 3}})
    old: VoterSetState
    new: VoterSetState


class Entry(BaseModel):
    """One committed change."""

    model_config = example(
        {
            "version": 42,
            "digest": DIGEST,
            "base_digest": DIGEST,
            "kind": "update",
            "committed_at": TIME,
            "requests": [Submission.model_config["json_schema_extra"]["example"]],  # type: ignore[index]
            "certificate": None,
            "handover": None,
        }
    )
    version: int
    digest: str
    base_digest: str
    kind: Literal["create", "update", "delete", "pack", "mark", "sweep", "upload", "drop", "lock", "handover", "label"]
    committed_at: datetime = Field(description="When this node learned of the decision.")
    requests: list[Submission]
    certificate: CertificateState | None = Field(description="Null if this node inferred the commit from a later one.")
    handover: HandoverState | None = None


class HistoryAnswer(BaseModel):
    """Committed changes, oldest first."""

    model_config = example({"repo_id": "alice/project", "version": 42, "changes": [], "next": None})
    repo_id: str
    version: int = Field(description="The repository's current version.")
    changes: list[Entry]
    next: int | None = Field(description="``since`` of the next page; the Link header has it too.")


class Rejection(BaseModel):
    """Why one ref was refused."""

    model_config = example({"ref": "refs/heads/main", "reason": "fetch first", "code": "ref-moved"})
    ref: str
    reason: str
    code: str = Field(default="", description=CODE)


class TransactionState(BaseModel):
    """The outcome of one request."""

    model_config = example(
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
    name: str | None = Field(default=None, description="The repository's present name. repo_id is its permanent ID.")
    kind: str = Field(description="Empty, like node_id and actor, if there is no record and the answer comes from the base.")
    node_id: str = Field(description="The node that took the request.")
    actor: str
    submitted_at: datetime | None
    outcome: Literal["committed", "outpost", "aborted", "unknown", "rejected"] | None = Field(
        description="Null while it runs. outpost means that an outpost has committed it, and sends it home separately."
    )
    reason: str
    code: str = Field(default="", description=CODE)
    version: int | None
    digest: str | None
    ballot: str
    quorum: int
    votes: list[TimedVote]
    rejections: list[Rejection]
    phases_ms: dict[str, float] = Field(
        description="How long each phase took, in their order: judge, stage, queue, prepare, then decide and answer, or abort."
    )
    retry_of: str | None = Field(description="The aborted transaction that this one retried.")
    settled_at: datetime | None
    settled_by: str = Field(description="For a transaction that was in doubt, which node settled it and how.")

"""Committed changes with their certificates, and transactions."""

from typing import Annotated, Literal, TypedDict

from node.common.answers.common import DIGEST, EXAMPLES, SHA1, TIME, TXN, Code, Time, example
from node.common.answers.outcomes import TIMED_VOTE, TimedVote


@example({"ref": "refs/heads/main", "old": "0" * 40, "new": SHA1, "peeled": None})
class Update(TypedDict):
    """An update of one ref. An object ID of only zeros stands for "no object"."""

    ref: str
    old: str
    new: str
    peeled: str | None


@example(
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
class Submission(TypedDict):
    """One client's request."""

    transaction_id: str
    actor: str
    node_id: Annotated[str, "The node that received the request."]
    at: Time
    head: str | None
    updates: Annotated[list[Update], "The first 1,000 ref updates."]
    update_count: int
    import_source: Annotated[
        str | None, "For a creation by repo import: a digest of the source's address."
    ]


@example({"node_id": "node-2", "incarnation": 1, "signature": "c2lnbmF0dXJl"})
class SignatureBy(TypedDict):
    """An Ed25519 signature, encoded in base64."""

    node_id: str
    incarnation: int
    signature: str


@example(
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
class CertificateState(TypedDict):
    """The proof that a change is committed.
    It can be verified offline with the nodes' public keys
    (see: gitquorum manual reference/rest)."""

    repository: str
    voters: Annotated[str, "Digest of the voter set."]
    quorum: int
    version: int
    digest: str
    ballot: Annotated[str, "round.node.attempt"]
    votes: list[SignatureBy]
    decision: SignatureBy


_VOTERS = {"nodes": ["node-1", "node-2", "node-3"], "number": 0, "listed": 0}


@example(_VOTERS)
class VoterSetState(TypedDict):
    """A set of voters. Certificates refer to the set by its digest."""

    nodes: list[str]
    number: Annotated[int, "The number of handovers before this set."]
    listed: Annotated[int, "The version of the list of nodes that it was computed from."]


@example(
    {"old": _VOTERS, "new": {"nodes": ["node-1", "node-2", "node-4"], "number": 1, "listed": 3}}
)
class HandoverState(TypedDict):
    """A handover to a new set of voters. The old voters decide the handover itself.
    The new voters decide later changes."""

    old: VoterSetState
    new: VoterSetState


@example(
    {
        "version": 42,
        "digest": DIGEST,
        "base_digest": DIGEST,
        "kind": "update",
        "committed_at": TIME,
        "requests": [EXAMPLES["Submission"]],
        "certificate": None,
        "handover": None,
    }
)
class Entry(TypedDict):
    """One committed change."""

    version: int
    digest: str
    base_digest: str
    kind: Literal[
        "create",
        "update",
        "delete",
        "pack",
        "mark",
        "sweep",
        "upload",
        "drop",
        "lock",
        "handover",
        "label",
    ]
    committed_at: Annotated[Time, "When this node learned of the decision."]
    requests: list[Submission]
    certificate: Annotated[
        CertificateState | None, "Null if this node inferred the commit from a later one."
    ]
    handover: HandoverState | None


@example({"repo_id": "alice/project", "version": 42, "changes": [], "next": None})
class HistoryAnswer(TypedDict):
    """Committed changes, oldest first."""

    repo_id: str
    version: Annotated[int, "The repository's current version."]
    changes: list[Entry]
    next: Annotated[int | None, "``since`` of the next page; the Link header has it too."]


@example({"ref": "refs/heads/main", "reason": "fetch first", "code": "ref-moved"})
class Rejection(TypedDict):
    """Why one ref was refused."""

    ref: str
    reason: str
    code: Code


@example(
    {
        "transaction_id": TXN,
        "repo_id": "alice/project",
        "name": "alice/project",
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
        "phases_ms": {
            "judge": 0.6,
            "stage": 0.1,
            "queue": 0.1,
            "prepare": 3.2,
            "decide": 0.2,
            "answer": 0.4,
        },
        "retry_of": None,
        "settled_at": TIME,
        "settled_by": "",
    }
)
class TransactionState(TypedDict):
    """The outcome of one request."""

    transaction_id: str
    repo_id: str
    name: Annotated[str | None, "The repository's present name. repo_id is its permanent ID."]
    kind: Annotated[
        str,
        "Empty, like node_id and actor, if there is no record and the answer comes from the base.",
    ]
    node_id: Annotated[str, "The node that took the request."]
    actor: str
    submitted_at: Time | None
    outcome: Annotated[
        Literal["committed", "outpost", "aborted", "unknown", "rejected"] | None,
        (
            "Null while it runs. outpost means that an outpost has committed it, "
            "and sends it home separately."
        ),
    ]
    reason: str
    code: Code
    version: int | None
    digest: str | None
    ballot: str
    quorum: int
    votes: list[TimedVote]
    rejections: list[Rejection]
    phases_ms: Annotated[
        dict[str, float],
        (
            "How long each phase took, in their order: judge, stage, queue, prepare, "
            "then decide and answer, or abort. A commit also has apply, which is 0 because the "
            "client does not wait for the repository's files."
        ),
    ]
    retry_of: Annotated[str | None, "The aborted transaction that this one retried."]
    settled_at: Time | None
    settled_by: Annotated[
        str, "For a transaction that was in doubt, which node settled it and how."
    ]

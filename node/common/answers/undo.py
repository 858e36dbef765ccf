"""The reflog, and restoring a ref."""

from typing import Annotated, TypedDict

from node.common.answers.common import SHA1, TXN, example
from node.common.answers.outcomes import COMMITTED, CommittedChange

_TOPIC = "refs/heads/topic"
_ENTRY = {
    "version": 42,
    "ref": _TOPIC,
    "old": SHA1,
    "new": None,
    "actor": "ada/laptop",
    "at_ms": 1790000000000,
    "transaction_id": TXN,
}


@example({**COMMITTED, "version": 43, "ref": _TOPIC, "old": None, "new": SHA1})
class RefRestored(CommittedChange):
    """The ref has its former value again."""

    ref: str
    old: str | None
    new: str


@example(_ENTRY)
class RefChange(TypedDict):
    """One update of one ref."""

    version: int
    ref: str
    old: Annotated[str | None, "Null if the ref was created."]
    new: Annotated[str | None, "Null if the ref was deleted."]
    actor: str
    at_ms: int
    transaction_id: str


@example({"repo_id": "alice/project", "entries": [_ENTRY], "next": 41})
class Reflog(TypedDict):
    """Updates of refs, newest first."""

    repo_id: str
    entries: list[RefChange]
    next: Annotated[
        int | None, "The value of until for the next page. It may be set even on an empty page."
    ]

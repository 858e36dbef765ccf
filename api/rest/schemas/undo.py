"""The reflog, and restoring a ref."""

import msgspec
from pydantic import BaseModel, Field

from api.rest.schemas.common import SHA1, TXN, example
from api.rest.schemas.outcomes import COMMITTED, CommittedChange
from node.protocol.model.object_format import OID_PATTERN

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
_OID = f"^{OID_PATTERN}$"

RESTORE_BODY = {
    "title": "RestoreRef",
    "type": "object",
    "additionalProperties": False,
    "required": ["ref", "to"],
    "properties": {
        "ref": {"type": "string", "pattern": "^refs/.", "maxLength": 1024, "description": "The ref's full name."},
        "to": {"type": "string", "pattern": _OID, "description": "A former value, from the reflog."},
        "expected": {
            "type": ["string", "null"],
            "pattern": _OID,
            "description": "The ref's current value. If omitted, the ref must not exist.",
        },
    },
    "example": {"ref": _TOPIC, "to": SHA1},
}


class RestoreRef(msgspec.Struct, forbid_unknown_fields=True):
    ref: str
    to: str
    expected: str | None = None


class RefRestored(CommittedChange):
    """The ref has its former value again."""

    model_config = example({**COMMITTED, "version": 43, "ref": _TOPIC, "old": None, "new": SHA1})
    ref: str
    old: str | None
    new: str


class RefChange(BaseModel):
    """One update of one ref."""

    model_config = example(_ENTRY)
    version: int
    ref: str
    old: str | None = Field(description="Null if the ref was created.")
    new: str | None = Field(description="Null if the ref was deleted.")
    actor: str
    at_ms: int
    transaction_id: str


class Reflog(BaseModel):
    """Updates of refs, newest first."""

    model_config = example({"repo_id": "alice/project", "entries": [_ENTRY], "next": 41})
    repo_id: str
    entries: list[RefChange]
    next: int | None = Field(description="The value of until for the next page. It may be set even on an empty page.")

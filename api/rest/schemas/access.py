"""Schemas for identities, tokens and permissions."""

from datetime import date, datetime
from typing import Any, Literal

from pydantic import BaseModel, Field

from api.rest.schemas.common import TIME, TXN, example, notes_field

CHANGE = {
    "record": "alice/project",
    "setting": "grants",
    "name": "bob",
    "before": "read",
    "after": "write",
    "trashed": "",
    "text": "alice/project: grant bob: read → write",
}


class WhoAmI(BaseModel):
    """The identity of a request's sender."""

    model_config = example(
        {
            "access": "tokens",
            "name": "ada/laptop",
            "account": "ada",
            "may": "admin",
            "cluster_admin": True,
            "ends": "2027-12-17",
        }
    )
    access: Literal["tokens", "open"] = Field(description="open means that authentication is off.")
    name: str = Field(description="The name that history records: account and token, operator and node, or anonymous.")
    account: str = Field(description="Empty for operators and anonymous callers.")
    may: str = Field(description="The most that the token allows: read, write or admin.")
    cluster_admin: bool
    ends: date | None = Field(description="The last day on which the token works.")
    expires_at: datetime | None = Field(default=None, description="The expiry time, if the lifetime was given in minutes.")
    refs: list[str] = Field(default=[], description="The only refs that the token may write. Empty if it may write any.")


class AccessPage(BaseModel):
    """Records of accounts, groups and repositories, in the order of their names."""

    model_config = example({"records": {"acme": {"kind": "group", "members": {"bob": "write"}}}, "next": None})
    records: dict[str, Any]
    next: str | None = Field(description="Cursor of the next page; the Link header has it too.")


class AccessChange(BaseModel):
    """A change that one person made to one access record."""

    model_config = example(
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
    version: int = Field(description="The version of all access records. Records that changed together share it.")
    at: datetime
    actor: str
    node_id: str = Field(description="The node that took the request.")
    record: str = Field(description="An account, a group or a repository.")
    before: dict[str, Any] | None = Field(
        description="Null if there was no record. A field that is counted in ``total`` has only the entries that changed."
    )
    after: dict[str, Any] | None = Field(description="Null if the record was removed.")
    problem: str = Field(description="Why this node cannot show before or after. Empty if it can.")


class AccessLog(BaseModel):
    """Changes of accounts, groups, tokens and rights, oldest first."""

    model_config = example({"changes": [AccessChange.model_config["json_schema_extra"]["example"]], "next": None})  # type: ignore[index]
    changes: list[AccessChange]
    next: int | None = Field(description="``since`` of the next page; the Link header has it too.")


class SettingChange(BaseModel):
    """A change of one setting of a record, or of one of its entries."""

    model_config = example(CHANGE)
    record: str = Field(description="An account, a group, a repository or a hook.")
    setting: str = Field(description="The record's field, or owner. Empty if a whole hook is added or removed.")
    name: str = Field(description="The member, grantee, pattern, credential or issuer. Empty if the setting has no entries.")
    before: Any = Field(description="Null if absent. For a long list that is removed as a whole, its length.")
    after: Any = Field(description="Null if absent.")
    trashed: str = Field(description="The repository's ID, if it is in the trash.")
    text: str


class AccessChanged(BaseModel):
    """Confirms that a change of access rights is stored on a quorum of nodes."""

    model_config = example(
        {"changed": True, "version": 7, "transaction_id": TXN, "committed_on": ["node-1", "node-2", "node-3"], "quorum": 2}
    )
    changed: bool = Field(description="False if nothing was written: nothing needed to change, or it was a dry run.")
    version: int
    transaction_id: str
    committed_on: list[str]
    quorum: int
    changes: list[SettingChange] = Field(default=[], description="What PATCH /access has changed, or would change.")
    notes: list[str] = notes_field()
    basis: str = Field(default="", description="For If-Match: a digest of the entries that the patch is merged into.")


class TokenMade(BaseModel):
    """A new token."""

    model_config = example(
        {"token": "gqt_0pXvHq5Yt1mR8sKd2bLw9cNfAeUjGi3Z", "name": "alice/project/ci", "may": "read", "ends": "2027-03-17"}
    )
    token: str = Field(description="The secret. It is shown only once.")
    name: str
    may: str
    ends: date | None
    expires_at: datetime | None = Field(default=None, description="The expiry time, if the lifetime was given in minutes.")
    refs: list[str] = Field(default=[], description="The only refs that the token may write. Empty if it may write any.")


class Role(BaseModel):
    """One user's or credential's access to a repository."""

    model_config = example({"who": "bob", "may": "write", "because": "granted"})
    who: str
    may: str
    because: str


class RepositoryAccess(BaseModel):
    """Everybody who may use a repository."""

    model_config = example({"repo_id": "alice/project", "access": [{"who": "bob", "may": "write", "because": "granted"}]})
    repo_id: str
    access: list[Role]
    account: str | None = Field(default=None, description="The present name of the account that the query selects.")
    next: str | None = Field(default=None, description="Cursor of the next page; the Link header has it too.")

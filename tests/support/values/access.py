"""Shorthands for building access records: accounts, groups and tokens.

    access({"ada": user(admin=True), "acme": group(bob="write"), "acme/web": {"public": True}})

``user("ada")`` has three tokens, whose secrets are ``ada-read``, ``ada-write`` and ``ada-all``.
"""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from node.protocol.model.ids import NodeId
from node.records.access.credentials.tokens import sha256_of
from node.records.access.records import Name, tag_of
from node.records.access.rules import (
    CLUSTER,
    AccessRefused,
    Credential,
    Decision,
    Right,
    Ruling,
    Who,
    decide,
)
from node.records.access.state import AccessState
from node.service.access.authorizer import EVERYBODY, Access

NOW = datetime(2027, 6, 1, tzinfo=UTC)


def access(records: Mapping[str, Mapping[str, Any]]) -> AccessState:
    return AccessState().updated(
        {tag_of(name): json.dumps(record).encode() for name, record in records.items()}
    )


def user(name: str, **fields: Any) -> dict[str, Any]:
    return {"kind": "user", "tokens": tokens(name, "read", "write", "all"), **fields}


def group(**members: str) -> dict[str, Any]:
    return {"kind": "group", "members": members}


def tokens(holder: str, *may: str) -> dict[str, Any]:
    return {each: {"sha256": sha256_of(f"{holder}-{each}"), "may": each} for each in may}


def shows(secret: str) -> Credential:
    return Credential.of(secret)


class FakeAccess:
    """A fake ``Access`` based on the given records. Without records, it allows everything.
    Operators use ``gqo_…`` secrets."""

    def __init__(self, state: AccessState | None = None, *, open_: bool | None = None) -> None:
        self.open = state is None if open_ is None else open_
        self.state = state or AccessState()
        self.known = True
        self.now = NOW

    async def credential(self, secret: str) -> Credential:
        if secret.startswith("gqo_"):
            return Credential(operator=NodeId("node-1"))
        return Credential.of(secret) if secret else Credential()

    async def resolve(self, name, by):
        return self.state.lists.resolve(name)

    async def try_refresh(self, needed=False) -> bool:
        return self.known

    probe = try_refresh

    async def decide(self, credential: Credential, right: Right, on: Name = CLUSTER) -> Decision:
        return self.judge(credential, right, on)

    def judge(self, credential: Credential, right: Right, on: Name) -> Decision:
        if self.open:
            return Decision(Ruling.ALLOWED, EVERYBODY)
        return decide(self.state, credential, self.now, right, on)

    def allows(self, credential: Credential, right: Right, on: Name) -> bool:
        return self.judge(credential, right, on).answer is Ruling.ALLOWED

    is_guest = Access.is_guest
    require_role = Access.require_role

    async def require(self, credential: Credential, right: Right, on: Name = CLUSTER) -> Who:
        decision = await self.decide(credential, right, on)
        if decision.answer is not Ruling.ALLOWED:
            raise AccessRefused(decision)
        return decision.who

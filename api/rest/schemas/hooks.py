"""Webhooks."""

from datetime import datetime

from pydantic import BaseModel, Field

from api.rest.schemas.common import TIME, example

_HOOK = {"name": "ci", "target": "https://ci.example.org", "repos": ["alice/*"]}
_HOOK_SHOWN = {**_HOOK, "by": "alice", "since": TIME, "waiting": 2, "waited_s": 41.5, "problem": "the receiver answered 502"}


class HookMade(BaseModel):
    """A new hook."""

    model_config = example({**_HOOK, "secret": "whsec_K5oZfzN95Z9UVu1EsfQmfVNQhnkZ2pj9o9NDN/H/pI4="})
    name: str
    target: str = Field(description="Scheme, host and port of its URL.")
    repos: list[str]
    secret: str = Field(description="For the receiver, which checks signatures with it. It is never shown again.")


class HookShown(BaseModel):
    """A hook, and how it is doing."""

    model_config = example(_HOOK_SHOWN)
    name: str
    target: str = Field(description="Scheme, host and port of its URL.")
    repos: list[str]
    format: str = Field(default="gitquorum", description="Of its events: gitquorum, github or slack.")
    by: str = Field(description="The account that made it, or operator. It hears only of what its maker may read.")
    since: datetime
    waiting: int = Field(description="Repositories whose event is not taken yet; counted up to 100.")
    waited_s: float = Field(description="How long this node has known of the oldest of them.")
    problem: str = Field(description="Why events are not sent or not taken; or empty.")


class HookList(BaseModel):
    """Hooks, by name."""

    model_config = example({"hooks": [_HOOK_SHOWN]})
    hooks: list[HookShown]


class HookTested(BaseModel):
    """What the receiver did with a test event."""

    model_config = example({"name": "ci", "ok": True, "status": 204, "detail": "the receiver answered 204"})
    name: str
    ok: bool = Field(description="It answered 2xx in time.")
    status: int | None = Field(description="Of its answer; null if there was none.")
    detail: str

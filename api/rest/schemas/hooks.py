"""Webhooks."""

from datetime import datetime

from pydantic import BaseModel, Field

from api.rest.schemas.common import CODE, TIME, example

_HOOK = {"name": "ci", "target": "https://ci.example.org", "repos": ["alice/*"]}
_HOOK_SHOWN = {**_HOOK, "by": "alice", "since": TIME, "waiting": 2, "waited_s": 41.5, "problem": "the receiver answered 502"}


class HookMade(BaseModel):
    """A new hook."""

    model_config = example({**_HOOK, "secret": "whsec_K5oZfzN95Z9UVu1EsfQmfVNQhnkZ2pj9o9NDN/H/pI4="})
    name: str
    target: str = Field(description="Scheme, host and port of its URL.")
    repos: list[str]
    secret: str = Field(description="The secret with which the receiver verifies signatures. It is never shown again.")


class HookShown(BaseModel):
    """A hook and its delivery status."""

    model_config = example(_HOOK_SHOWN)
    name: str
    target: str = Field(description="Scheme, host and port of its URL.")
    repos: list[str]
    trashed: list[str] = Field(default=[], description="Its repositories in the trash. It resumes if they are undeleted.")
    refs: list[str] = Field(default=[], description="The only refs that are reported. Empty if all are.")
    owned: bool = Field(default=False, description="Whether it belongs to its repositories and owners, not to its creator.")
    stopped: bool = Field(default=False, description="Whether it omits repositories because an account has lost access.")
    format: str = Field(default="gitquorum", description="The payload format: gitquorum, github or slack.")
    chosen_secret: bool = Field(
        default=False, description="Whether the creator chose the secret. A rotation keeps such a secret."
    )
    active: bool = Field(default=True, description="Whether events are sent. GitHub's API can deactivate a hook.")
    by: str = Field(description="The account that created or adopted it, or operator.")
    since: datetime
    waiting: int = Field(description="The number of repositories with a pending event, counted up to 100.")
    waited_s: float = Field(description="How long this node has known of the oldest pending event.")
    problem: str = Field(description="Why events are not being delivered. Empty if they are.")
    code: str = Field(default="", description=CODE)


class HookList(BaseModel):
    """A page of hooks."""

    model_config = example({"hooks": [_HOOK_SHOWN]})
    hooks: list[HookShown]
    next: str | None = Field(default=None, description="The cursor of the next page, or null on the last one.")


class HookTested(BaseModel):
    """The receiver's response to a test event."""

    model_config = example({"name": "ci", "ok": True, "status": 204, "detail": "the receiver answered 204"})
    name: str
    ok: bool = Field(description="Whether the receiver answered with a 2xx status in time.")
    status: int | None = Field(description="The HTTP status of the response, or null if there was none.")
    detail: str

"""Webhooks."""

from typing import Annotated, NotRequired, TypedDict

from node.common.answers.common import TIME, Code, Time, example

_HOOK = {"name": "ci", "target": "https://ci.example.org", "repos": ["alice/*"]}
_HOOK_SHOWN = {
    **_HOOK,
    "by": "alice",
    "since": TIME,
    "waiting": 2,
    "waited_s": 41.5,
    "problem": "the receiver answered 502",
    "code": "",
    "trashed": [],
    "transferred": [],
    "refs": [],
    "events": ["push"],
    "owned": True,
    "stopped": False,
    "format": "gitquorum",
    "chosen_secret": False,
    "active": True,
}


@example({**_HOOK, "secret": "whsec_K5oZfzN95Z9UVu1EsfQmfVNQhnkZ2pj9o9NDN/H/pI4="})
class HookMade(TypedDict):
    """A new hook."""

    name: str
    target: Annotated[str, "Scheme, host and port of its URL."]
    repos: list[str]
    secret: Annotated[
        str, "The secret with which the receiver verifies signatures. It is never shown again."
    ]


@example(_HOOK_SHOWN)
class HookShown(TypedDict):
    """A hook and its delivery status."""

    name: str
    target: Annotated[str, "Scheme, host and port of its URL."]
    repos: list[str]
    trashed: Annotated[
        list[str], "Its repositories in the trash. It resumes if they are undeleted."
    ]
    transferred: NotRequired[
        Annotated[list[str], "Its repositories that may have changed owners since it was added."]
    ]
    refs: Annotated[list[str], "The only refs that are reported. Empty if all are."]
    events: Annotated[list[str], "The events that are sent."]
    owned: Annotated[bool, "Whether it belongs to its repositories and owners, not to its creator."]
    stopped: Annotated[bool, "Whether it omits repositories because an account has lost access."]
    format: Annotated[str, "The payload format: gitquorum, github or slack."]
    chosen_secret: Annotated[
        bool, "Whether the creator chose the secret. A rotation keeps such a secret."
    ]
    active: Annotated[bool, "Whether events are sent. GitHub's API can deactivate a hook."]
    by: Annotated[str, "The account that created or adopted it, or operator."]
    since: Time
    waiting: Annotated[int, "The number of repositories with a pending event, counted up to 100."]
    waited_s: Annotated[float, "How long this node has known of the oldest pending event."]
    problem: Annotated[str, "Why events are not being delivered. Empty if they are."]
    code: Code


@example({"hooks": [_HOOK_SHOWN], "next": None})
class HookList(TypedDict):
    """A page of hooks."""

    hooks: list[HookShown]
    next: Annotated[str | None, "The cursor of the next page, or null on the last one."]


@example({"name": "ci", "ok": True, "status": 204, "detail": "the receiver answered 204"})
class HookTested(TypedDict):
    """The receiver's response to a test event."""

    name: str
    ok: Annotated[bool, "Whether the receiver answered with a 2xx status in time."]
    status: Annotated[int | None, "The HTTP status of the response, or null if there was none."]
    detail: str

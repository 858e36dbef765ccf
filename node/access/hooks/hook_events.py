"""The events that a webhook can ask for. They have GitHub's names in every format."""

from collections.abc import Collection
from typing import Final, Literal, get_args

RequestEventName = Literal[
    "pull_request", "pull_request_review", "pull_request_review_comment", "issue_comment"
]
SentEventName = Literal["push", RequestEventName]

PUSH: Final = "push"
REQUEST_EVENTS: tuple[RequestEventName, ...] = get_args(RequestEventName)
EVENTS = (PUSH, *REQUEST_EVENTS)


def fields_for(events: Collection[str]) -> dict[str, object]:
    """Returns the fields of a hook's record that select these events."""
    return {"pushes": PUSH in events, "unused_events": sorted(set(events) - {PUSH})}

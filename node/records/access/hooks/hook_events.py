"""The events that a webhook can ask for. They have GitHub's names in every format."""

from collections.abc import Collection
from typing import Final, Literal, get_args

_WriteEventName = Literal[
    "pull_request", "pull_request_review", "pull_request_review_comment", "issue_comment"
]
RequestEventName = Literal[_WriteEventName, "merge_group"]
SentEventName = Literal["push", RequestEventName]

PUSH: Final = "push"
REQUEST_EVENTS: tuple[RequestEventName, ...] = get_args(_WriteEventName)
MERGE_GROUP: Final = "merge_group"
"""It reports the candidates of a merge queue, in order with their pull requests' other events."""
EVENTS: tuple[SentEventName, ...] = (PUSH, *REQUEST_EVENTS, MERGE_GROUP)


def fields_for(events: Collection[str]) -> dict[str, object]:
    """Returns the fields of a hook's record that select these events."""
    return {"pushes": PUSH in events, "unused_events": sorted(set(events) - {PUSH})}

"""The types of fields, example values and markers that all answers share."""

from collections.abc import Callable
from datetime import date, datetime
from typing import Annotated, Any, NotRequired, TypedDict

SHA1 = "0f" * 20
DIGEST = "9c" * 32
TXN = "tx-01jd6w0v9k"
TIME = "2026-11-23T01:02:03.456000Z"

Time = Annotated[str, datetime]
Day = Annotated[str, date]


EXAMPLES: dict[str, dict[str, Any]] = {}
"""The example of each answer, by the name of its class."""


def example[Answer](value: dict[str, Any]) -> Callable[[type[Answer]], type[Answer]]:
    """A class decorator that gives an answer its example."""

    def register(shape: type[Answer]) -> type[Answer]:
        EXAMPLES[shape.__name__] = value
        return shape

    return register


class Default:
    """The value that the OpenAPI document tells clients to assume if a field is absent."""

    def __init__(self, value: object) -> None:
        self.value = value


Code = Annotated[
    str,
    Default(""),
    "The reason as a code for programs, or empty if it has none. Later releases may add codes.",
]
Notes = Annotated[
    list[str],
    Default([]),
    (
        "What has happened to the repository's wiki, and what has stopped with a role. "
        "Present only if there is something to say."
    ),
]


class Noted(TypedDict):
    """The part of a write's answer that is about a wiki."""

    notes: NotRequired[Notes]


class Page(TypedDict):
    """What the pages of all listings have in common."""

    next: str | None

"""Example values and helpers that all schemas share."""

from datetime import UTC, datetime
from typing import Any

from pydantic import ConfigDict, Field

SHA1 = "0f" * 20
DIGEST = "9c" * 32
CODE = "The reason as a code for programs, or empty if it has none. Later releases may add codes."
TXN = "tx-01jd6w0v9k"
TIME = "2026-11-23T01:02:03.456000Z"


def example(value: dict[str, Any]) -> ConfigDict:
    return ConfigDict(extra="forbid", json_schema_extra={"example": value})


def notes_field() -> Any:
    description = "What has happened to the repository's wiki, and what has not. Present only if there is something to say."
    return Field(default=[], exclude_if=lambda notes: not notes, description=description)


def at(ms: int) -> datetime:
    """Converts milliseconds since 1970 to a UTC time."""
    return datetime.fromtimestamp(ms / 1000, UTC)

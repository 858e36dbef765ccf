"""Adds the day of the last use to the listings of tokens and keys."""

from collections.abc import Sequence
from datetime import date
from typing import Any

from node.access.last_use import LastUse
from node.command.client import NodeSilent, get_pages
from node.command.output import CommandError, Exit, Output
from node.protocol.use_queries import CREDENTIALS_MAX


def with_last_use(url: str, holder: str, listed: Sequence[dict[str, Any]], output: Output) -> list[dict[str, Any]]:
    """Returns the listed credentials with ``last_used`` and ``unused_after``. Both are ``None`` if the node cannot tell."""
    found: dict[str, dict[str, Any]] = {}
    try:
        path = f"/-/last-use?for={holder}&limit={CREDENTIALS_MAX}"
        for page in get_pages(url, path, "the last uses are unknown") if listed else ():
            found |= {each["name"]: each for each in page["credentials"]}
    except (CommandError, NodeSilent) as error:
        if getattr(error, "code", None) is not Exit.NOT_FOUND:  # nodes before 0.5.0 record no uses
            output.warning(str(error))
    fields = "last_used", "unused_after"
    return [each | {field: found.get(each["name"], {}).get(field) for field in fields} for each in listed]


def last_use_of(listed: dict[str, Any]) -> str:
    """Describes the last use of a credential that ``with_last_use`` has returned."""
    return LastUse(*(day and date.fromisoformat(day) for day in (listed["last_used"], listed["unused_after"]))).describe()

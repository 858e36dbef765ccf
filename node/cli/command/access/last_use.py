"""Adds the day of the last use to the listings of tokens and keys."""

from collections.abc import Collection
from datetime import date
from typing import TypedDict

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent, get_pages
from node.cli.command.output import Output
from node.common.answers.access import LastUsePage
from node.common.answers.common import Day
from node.protocol.queries import CREDENTIALS_MAX
from node.records.access.credentials.last_use import LastUse


class Use(TypedDict):
    """The days of a ``CredentialUse``. Both are ``None`` if the node cannot tell."""

    last_used: Day | None
    unused_after: Day | None


def last_uses(url: str, holder: str, names: Collection[str], output: Output) -> dict[str, Use]:
    found = dict.fromkeys(names, Use(last_used=None, unused_after=None))
    try:
        path = f"/-/last-use?for={holder}&limit={CREDENTIALS_MAX}"
        for page in get_pages(url, path, "the last uses are unknown", LastUsePage) if names else ():
            for each in page["credentials"]:
                found[each["name"]] = Use(
                    last_used=each["last_used"], unused_after=each["unused_after"]
                )
    except (CommandError, NodeSilent) as error:
        output.warning(str(error))
    return found


def described(use: Use) -> str:
    return LastUse(_date(use["last_used"]), _date(use["unused_after"])).describe()


def _date(day: str | None) -> date | None:
    return date.fromisoformat(day) if day else None

"""Parses the address of a transaction."""

import re
from urllib.parse import parse_qsl

from node.cli.client.errors import CommandError, Exit


def command_for(address: str) -> str:
    """Returns the command that queries this transaction URL."""
    txn, repo, base = address_parts(address, None, None)
    return f"gitquorum tx show {txn}" + (f" --repo {repo} --base {base}" if repo else "")


def address_parts(
    address: str, repo: str | None, base: int | None
) -> tuple[str, str | None, int | None]:
    path, _, query = address.partition("?")
    named = dict(parse_qsl(query))
    if "repo" in named and base is None and not re.fullmatch("[0-9]{1,16}", named.get("base", "")):
        raise CommandError(
            "the URL has no base parameter; put the URL in quotes, "
            "so that the shell does not cut it at the &",
            Exit.USAGE,
        )
    return (
        path.rpartition("/")[2],
        repo or named.get("repo"),
        int(named["base"]) if base is None and "repo" in named else base,
    )

"""``gitquorum access log``: shows who changed which right, and when. It prints one line for each changed setting."""

from collections.abc import Iterator
from typing import Annotated, Any
from urllib.parse import quote

import typer

from node.access.ssh_keys import fingerprint_of_line
from node.command.access.records import Record, owner_name
from node.command.access.tokens import expiry_of, scope_of
from node.command.client import get
from node.command.options import NodeUrl
from node.command.output import Output, table
from node.command.repo.repositories import next_page
from node.common.text.printable import printable

ONE_OF = {"keys": "key", "members": "member", "grants": "grant", "links": "login", "jobs": "job"}


def show(
    url: NodeUrl,
    account: Annotated[str | None, typer.Argument(help="Only changes made by or to this account.", metavar="[NAME]")],
    output: Output,
) -> list[dict[str, Any]]:
    """Show the history of permission changes for everything you administer."""
    path: str | None = "/access/log" + (f"?account={quote(owner_name(account))}" if account else "")
    found: list[dict[str, Any]] = []
    while path is not None:
        answer = get(url, path)
        found += answer.require("cannot read the access log")["changes"]
        path = next_page(answer.link)
    rows = [
        (each["at"][:19].replace("T", " "), each["actor"], each["record"], what)
        for each in found
        for what in [each["problem"]] * bool(each["problem"]) or words(each["before"], each["after"])
    ]
    output.result(found, table(("time (UTC)", "who", "record", "change"), rows) if found else "no change that you may see")
    return found


def words(before: Record | None, after: Record | None) -> Iterator[str]:
    """Describes the change to a record, one setting at a time."""
    if after is None or after.get("kind") == "removed":
        yield "removed"
        return
    if before is None:
        yield f"added a {after['kind']}" if "kind" in after else "first settings"
    old, new = _settings(before or {}), _settings(after)
    for name in sorted(old.keys() | new.keys()):
        if name not in new:
            yield f"{name}: {_text(old[name])} → none"
        elif name not in old:
            yield f"{name}: {_text(new[name])}"
        elif old[name] != new[name]:
            was, now = _text(old[name]), _text(new[name])
            yield f"{name}: a new secret" if was == now else f"{name}: {was} → {now}"


def _settings(record: Record) -> dict[str, Any]:
    """Flattens a record into a dict of settings. Each entry of a nested dict, such as a grant, becomes a separate setting."""
    found: dict[str, Any] = {}
    for name, value in record.items():
        if name == "tokens":  # always include "may", because an empty dict would be mistaken for a protection rule
            found |= {f"token {each}": {"may": "write", **token} for each, token in value.items()}
        elif isinstance(value, dict):
            found |= {f"{ONE_OF.get(name, name)} {each}": setting for each, setting in value.items()}
        elif name not in ("kind", "since"):
            found[name] = value
    return found


def _text(value: Any) -> str:
    """Formats a setting for display. Hashes are omitted, and a key is shown by its fingerprint."""
    match value:
        case bool():
            return "yes" if value else "no"
        case list() | tuple():
            return " ".join(map(_text, value))
        case dict() if "push" in value or "force" in value or not value:
            return ", ".join(f"{what} by {' '.join(who)}" for what, who in value.items()) or "protected"
        case dict() if "issuer" in value:
            claims = "".join(f" {name}={_text(claim)}" for name, claim in value.get("claims", {}).items())
            return f"{value.get('may', 'write')} by {value['issuer']} {_text(value['sub'])}{claims}"
        case dict() if "key" in value:
            terms = {"may": scope_of(value), "ends": value.get("ends")}
            return f"{_text(terms)}, {fingerprint_of_line(value['key'])}"
        case dict():
            return printable(f"{scope_of(value)} until {expiry_of(value)}" if expiry_of(value) else scope_of(value))
    return printable(str(value))

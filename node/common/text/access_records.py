"""Describes records and their changes in words, for the command line and the web UI. A record is given as its JSON."""

from collections.abc import Iterator, Mapping
from dataclasses import asdict
from typing import Any

from node.access.changes import SettingChange
from node.access.ssh_keys import fingerprint_of_line
from node.common.text.printable import printable

Record = Mapping[str, Any]

ANY_REPORTER = "every writer's reports count"

ONE_OF = {"keys": "key", "members": "member", "grants": "grant", "links": "login", "jobs": "job"}


def words(before: Record | None, after: Record | None) -> Iterator[str]:
    """Describes the change to a record, one setting at a time."""
    if after is None or after.get("kind") == "removed":
        yield f"renamed to {after['renamed_to']}" if after and "renamed_to" in after else "removed"
        return
    if before is None or before.get("kind") == "removed":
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


def shown_change(change: SettingChange) -> dict[str, Any]:
    """Returns a change as REST and ``--json`` show it."""
    return asdict(change) | {"text": sentence_of(change)}


def sentence_of(change: SettingChange) -> str:
    record = f"{change.record}{' (in the trash)' if change.trashed else ''}"
    if not change.setting:
        return f"{record}: {'added' if change.after else 'removed'}"
    values = [change.before, change.after]
    if change.setting == "tokens":  # an empty dict would be mistaken for a protection rule
        values = [{"may": "write", **each} if isinstance(each, dict) else each for each in values]
    noun = {**ONE_OF, "tokens": "token", "protect": "rule"}.get(change.setting, "") if change.name else ""
    what = f"{noun} {printable(change.name)}" if noun else change.setting
    was, now = ("none" if each is None else _text(each) for each in values)
    if change.setting == "protect" and (change.after or {}).get("statuses") and "reporters" not in change.after:
        now += f"; {ANY_REPORTER}"
    if was != now:
        return f"{record}: {what}: {was} → {now}"
    heir = change.after.get("by") if isinstance(change.after, dict) and change.after != change.before else ""
    return f"{record}: {what}: {f'attributed to {printable(heir)}' if heir else 'replaced'}"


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
        case dict() if not value or value.keys() & {"push", "force", "statuses", "strict", "bypass", "reporters"}:
            joints = {what: " " if what in ("statuses", "terraform") else " by " for what in value}
            joints["reporters"] = " "
            said = (what if each is True else f"{what}{joints[what]}{_text(each)}" for what, each in value.items())
            return ", ".join(said) or "protected"
        case dict() if "issuer" in value:
            claims = "".join(f" {name}={_text(claim)}" for name, claim in value.get("claims", {}).items())
            return f"{value.get('may', 'write')} by {value['issuer']} {_text(value['sub'])}{claims}"
        case dict() if "key" in value:
            terms = {"may": scope_of(value), "ends": value.get("ends")}
            return f"{_text(terms)}, {fingerprint_of_line(value['key'])}"
        case dict():
            return printable(f"{scope_of(value)} until {expiry_of(value)}" if expiry_of(value) else scope_of(value))
    return printable(str(value))


def expiry_of(token: Record) -> str:
    """Returns the expiry time or day, or an empty string if the token never expires."""
    return token.get("expires_at") or token.get("ends") or ""


def scope_of(token: Record) -> str:
    """Formats the scope of a token or a key, such as ``write refs/heads/bot/*``."""
    return " ".join((token.get("may", "write"), *token.get("refs", ())))

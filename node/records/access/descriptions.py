"""Describes records and their changes in words, for the command line and the web UI. A record is
given as its JSON."""

from collections.abc import Iterator, Mapping
from typing import Any, cast

from node.common.answers import access as answers
from node.common.answers.records import ShownKey, ShownToken
from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.text.printable import printable
from node.records.access.changes import SettingChange
from node.records.access.hooks.hooks import RETRY_PREFIX
from node.records.access.protection.fields import ALLOWING, FIELDS

ANY_REPORTER = "every writer's reports count"

ONE_OF = {
    "keys": "key",
    "members": "member",
    "grants": "grant",
    "creators": "creator",
    "links": "login",
    "jobs": "job",
    "autolinks": "autolink",
}


def words(before: Mapping[str, Any] | None, after: Mapping[str, Any] | None) -> Iterator[str]:
    """Describes the change to a record, one setting at a time."""
    if after is None or after.get("kind") == "removed":
        yield f"renamed to {after['renamed_to']}" if after and "renamed_to" in after else "removed"
        return
    is_mirror = after.get("format") == "mirror"
    if before is None or before.get("kind") == "removed":
        kind = "push mirror" if is_mirror else after.get("kind")
        yield f"added a {kind}" if kind else "first settings"
    elif is_mirror and before.get("since") != after.get("since"):
        yield "starts over with a first copy"
    elif any(each.startswith(RETRY_PREFIX) for each in _new_permits(before, after)):
        yield "tries again"
    old = _settings(before or {})
    new = _settings(after)
    for name in sorted(old.keys() | new.keys()):
        if name not in new:
            yield f"{name}: {_text(old[name])} → none"
        elif name not in old:
            yield f"{name}: {_text(new[name])}"
        elif old[name] != new[name]:
            was = _text(old[name])
            now = _text(new[name])
            change = _hidden_change(old[name], new[name]) if was == now else f"{was} → {now}"
            yield f"{name}: {change}"


def _hidden_change(before: Any, after: Any) -> str:
    """Describes a change that the setting's text does not show.
    Only another hash proves a new secret, because a handover keeps the old one."""
    if isinstance(before, dict) and isinstance(after, dict):
        if before.get("sha256") != after.get("sha256"):
            return "a new secret"
        if after.get("by") and after["by"] != before.get("by"):
            return f"attributed to {printable(after['by'])}"
    return "changed"


def _new_permits(before: Mapping[str, Any], after: Mapping[str, Any]) -> set[str]:
    return set(after.get("overwrite", ())).difference(before.get("overwrite", ()))


def shown_change(change: SettingChange) -> answers.SettingChange:
    """Returns a change as REST and ``--json`` show it."""
    return answers.SettingChange(
        record=change.record,
        setting=change.setting,
        name=change.name,
        before=change.before,
        after=change.after,
        trashed=change.trashed,
        text=sentence_of(change),
    )


def sentence_of(change: SettingChange) -> str:
    record = f"{change.record}{' (in the trash)' if change.trashed else ''}"
    if not change.setting:
        return f"{record}: {'added' if change.after else 'removed'}"
    values = [change.before, change.after]
    if change.setting == "tokens":  # an empty dict would be mistaken for a protection rule
        values = [{"may": "write", **each} if isinstance(each, dict) else each for each in values]
    nouns = {**ONE_OF, "tokens": "token", "protect": "rule"}
    noun = nouns.get(change.setting, "") if change.name else ""
    what = f"{noun} {printable(change.name)}" if noun else change.setting
    was, now = ("none" if each is None else _text(each) for each in values)
    if (
        change.setting == "protect"
        and (change.after or {}).get("statuses")
        and "reporters" not in change.after
    ):
        now += f"; {ANY_REPORTER}"
    if was != now:
        return f"{record}: {what}: {was} → {now}"
    heir = None
    if isinstance(change.after, dict) and change.after != change.before:
        heir = change.after.get("by")
    result = f"attributed to {printable(heir)}" if heir else "replaced"
    return f"{record}: {what}: {result}"


def _settings(record: Mapping[str, Any]) -> dict[str, Any]:
    """Flattens a record into a dict of settings.
    Each entry of a nested dict, such as a grant, becomes a separate setting."""
    found: dict[str, Any] = {}
    for name, value in record.items():
        # Always include "may", because an empty dict would be mistaken for a protection rule.
        if name == "tokens":
            found |= {f"token {each}": {"may": "write", **token} for each, token in value.items()}
        elif isinstance(value, dict):
            found |= {
                f"{ONE_OF.get(name, name)} {each}": setting for each, setting in value.items()
            }
        elif name == "overwrite":
            permits = [each for each in value if not each.startswith(RETRY_PREFIX)]
            found |= {name: permits} if permits else {}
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
        case dict() if not value or value.keys() & FIELDS.keys():
            return ", ".join(_rule_field(*field) for field in value.items()) or "protected"
        case dict() if "url" in value:
            return _text(value["url"]) + (" (digits only)" if value.get("numeric") else "")
        case dict() if "issuer" in value:
            claims = "".join(
                f" {name}={_text(claim)}" for name, claim in value.get("claims", {}).items()
            )
            return f"{value.get('may', 'write')} by {value['issuer']} {_text(value['sub'])}{claims}"
        case dict() if "key" in value:
            terms = {"may": scope_of(cast("ShownKey", value)), "ends": value.get("ends")}
            return f"{_text(terms)}, {fingerprint_of_line(value['key'])}"
        case dict():
            token = cast("ShownToken", value)
            until = f" until {expiry_of(token)}" if expiry_of(token) else ""
            return printable(scope_of(token) + until)
    return printable(str(value))


def _rule_field(name: str, value: Any) -> str:
    if value is True:
        return name
    if name in ALLOWING:
        return f"{name} by {_text(value) or 'nobody'}"
    return f"{name} {_text(value)}"


def expiry_of(token: ShownToken | answers.TokenMade) -> str:
    """Returns the expiry time or day, or an empty string if the token never expires."""
    return token.get("expires_at") or token.get("ends") or ""


def scope_of(token: ShownToken | ShownKey) -> str:
    """Formats the scope of a token or a key, such as ``write refs/heads/bot/*``."""
    return " ".join((token.get("may", "write"), *token.get("refs", ())))

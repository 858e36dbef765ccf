"""Says what an edit takes away, for the commands and the web UI.

Records are given as their JSON. A rule counts as weaker if it may accept a push that it has
refused. Members of groups and other rules are not considered, because they can change at any time.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from node.records.access.credentials import links
from node.records.access.edit import merged
from node.records.access.former_names import ROLE_FIELDS
from node.records.access.protection.fields import (
    SETTINGS,
    Holds,
    RuleField,
    in_force,
)
from node.records.access.protection.protect import ALWAYS
from node.records.access.protection.rule_patches import adds_approvals, with_completed_rules
from node.records.access.rules import RIGHTS
from node.records.access.visibility import completed

Json = Mapping[str, Any]

_ROLES = {"read": "every writer", "write": "every writer", "admin": "every admin"}
_CREDENTIALS = {"tokens": "token", "keys": "key", "jobs": "CI job"}
_WITH_ENTRIES = ("protect", *ROLE_FIELDS, *_CREDENTIALS)


class Removal(NamedTuple):
    text: str
    """Completes the words "This will"."""
    needs_consent: bool = True
    """Whether it weakens a rule or deletes data."""


Review = Callable[[Iterable[Removal]], None]
"""Shows removals to the user, and raises if the user declines."""


def removed_by(name: str, record: Json, patch: Json) -> list[Removal]:
    """Returns what a merge patch takes from the record of this name."""
    after: Any = merged(record, with_completed_rules(record, completed(patch)))
    found = list(_of_visibility(record, after))
    for setting in patch:
        old = record.get(setting)
        new = after.get(setting)
        if setting in _WITH_ENTRIES:
            defaults = ALWAYS if setting == "protect" and "/" in name else ()
            always: dict[str, Json] = {pattern: {} for pattern in defaults}
            entries = always | (new or {})
            for label, entry in (always | (old or {})).items():
                found += _of_setting(setting, label, entry, entries.get(label))
        else:
            found += _of_setting(setting, "", old, new)
    return found


def removed_by_all(records: Mapping[str, Json], patch: Json) -> Iterator[Removal]:
    """Like ``removed_by``, for a patch of several records."""
    for name, wish in patch.items():
        if wish is None and "/" not in name:
            yield Removal(f"remove {name}")
            continue
        record = records.get(name, {})
        for each in removed_by(name, record, dict.fromkeys(record) if wish is None else wish):
            yield each._replace(text=f"{each.text} ({name})")


def _of_setting(setting: str, label: str, old: Any, new: Any) -> Iterator[Removal]:
    """Compares two values of a setting, or of its entry ``label``. ``None`` means absent."""
    if old is None or old == new:
        return
    match setting:
        case "protect":
            yield from _of_rule(label, old, new)
        case "tokens" | "keys" | "jobs" if new is None:
            yield Removal(f"remove the {_CREDENTIALS[setting]} {label}")
        case "tokens" | "keys":
            yield Removal(f"replace the {_CREDENTIALS[setting]} {label}")
        case "jobs":
            yield from _of_job(label, old, new)
        case "links":
            for issuer, subject in sorted(_logins(old) - _logins(links.in_force(new or {}))):
                yield Removal(f"remove the login {subject} at {issuer}")
        case "grants" | "members" if new is None or RIGHTS[new] < RIGHTS[old]:
            yield Removal(f"take the role {old} from {label}", needs_consent=False)
        case "creators":
            yield Removal(f"no longer let {label} create repositories", needs_consent=False)
        case "admin" if old:
            yield Removal("remove the cluster admin role", needs_consent=False)
        case "disabled" if old:
            yield Removal("enable the disabled account")
        case "about" if old:
            yield Removal(f'remove the description "{old}"', needs_consent=False)
        case "topics" | "repos" | "refs":
            for each in _missing(old, new or ()):
                yield Removal(f"remove {each} from the {setting}", needs_consent=False)


def added_to(rule: Json, patch: Json) -> dict[str, Any]:
    """Returns a rule's patch with lists that extend the present ones, or else the default ones."""
    result = dict(patch)
    for field in SETTINGS:
        if field.is_list and patch.get(field.name):
            present = field.of(rule) or []
            missing = _missing if field.lists_names else _missing_statuses
            result[field.name] = [*present, *missing(patch[field.name], present)]
    return result


def _of_rule(pattern: str, old: Json, after: Json | None) -> Iterator[Removal]:
    refs = "the default branch" if pattern == "HEAD" else pattern.removeprefix("refs/heads/")
    new = after or {}
    if after is None:
        who = "; ".join(field.text(old) for field in in_force({}))
        yield Removal(f"remove the rule for {refs} ({who})")
    for field in SETTINGS:
        yield from map(Removal, _of_requirement(field, refs, field.of(old), field.of(new)))
    is_strict = old.get("strict") or new.get("strict")
    if new.get("statuses") and adds_approvals(old, new) and not is_strict:
        yield Removal(f"let a merge into {refs} land files that the statuses have not tested")
    if after is None:
        return

    for field in in_force(old):
        if field.lists_names and field in in_force(new):
            action = field.effect.format(refs=refs)
            for who in _not_covered(field.of(old), field.of(new)):
                yield Removal(f"no longer let {who} {action}", needs_consent=False)
            for who in _not_covered(field.of(new), field.of(old)):
                yield Removal(f"let {who} {action}")


def _of_requirement(field: RuleField, refs: str, old: Any, new: Any) -> Iterator[str]:
    required = field.effect.format(refs=refs)
    match field.holds:
        case Holds.CONTEXTS:
            for context in _missing_statuses(old or (), new or ()):
                yield f"stop requiring the status {context} for {refs}"
        case Holds.FLAG if old and not new:
            yield f"stop requiring {required}"
        case Holds.COUNT if old is not None and new is None:
            yield f"stop requiring {required} ({field.label}: {old})"
        case Holds.COUNT if old is not None and new < old:
            yield f"lower the required {field.label} for {refs} from {old} to {new}"


def _not_covered(names: Sequence[str], others: Sequence[str]) -> list[str]:
    if "write" in others or "read" in others:
        return []
    return [_ROLES.get(name, name) for name in _missing(names, others)]


def _of_job(label: str, old: Json, new: Json) -> Iterator[Removal]:
    if (old["issuer"], old["sub"]) != (new["issuer"], new["sub"]):
        yield Removal(f"stop accepting {old['sub']} at {old['issuer']} as the CI job {label}")
    for claim, value in old.get("claims", {}).items():
        if new.get("claims", {}).get(claim) != value:
            yield Removal(f"stop requiring the claim {claim}={value} of the CI job {label}")
    was_read_only = old.get("may") == "read"
    is_read_only = new.get("may") == "read"
    if was_read_only and not is_read_only:
        yield Removal(f"let the read-only CI job {label} write")
    elif is_read_only and not was_read_only:
        yield Removal(f"no longer let the CI job {label} write", needs_consent=False)


def _of_visibility(old: Json, new: Json) -> Iterator[Removal]:
    if old.get("public"):
        return
    if new.get("public"):
        yield Removal("let anyone read the repository")
    elif new.get("internal") and not old.get("internal"):
        yield Removal("let every account read the repository")


def _logins(linked: links.Links) -> set[tuple[str, str]]:
    return {(links.issuer_of(label), subject) for label, subject in linked.items()}


def _missing(items: Sequence[str], others: Sequence[str]) -> list[str]:
    return [each for each in dict.fromkeys(items) if each not in others]


def _missing_statuses(contexts: Sequence[str], others: Sequence[str]) -> list[str]:
    """The case of a context does not matter."""
    known = {each.casefold() for each in others}
    return [each for each in dict.fromkeys(contexts) if each.casefold() not in known]

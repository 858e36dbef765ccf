"""Says what an edit takes away, for the commands and the web UI.

Records are given as their JSON. A rule counts as weaker if it may accept a push that it has
refused. Members of groups and other rules are not considered, because they can change at any time.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from node.records.access.credentials import links
from node.records.access.edit import merged
from node.records.access.protection.protect import ALWAYS
from node.records.access.protection.rule_patches import adds_approvals, with_completed_rules
from node.records.access.records import NAME_LISTS, Protection
from node.records.access.rules import RIGHTS
from node.records.access.visibility import completed

Json = Mapping[str, Any]

_DEFAULT_RULE = msgspec.structs.asdict(Protection())
_ACTIONS = {
    "push": "push to",
    "force": "force-push or delete",
    "bypass": "bypass the statuses of",
    "reporters": "report statuses for",
    "approvers": "approve pull requests into",
    "skip_review": "skip the review of",
}
_ROLES = {"read": "every writer", "write": "every writer", "admin": "every admin"}
_CREDENTIALS = {"tokens": "token", "keys": "key", "jobs": "CI job"}
_WITH_ENTRIES = ("protect", "grants", "members", *_CREDENTIALS)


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
    present = {**_DEFAULT_RULE, **rule}
    result = dict(patch)
    for field in NAME_LISTS:
        if patch.get(field):
            result[field] = [*present[field], *_missing(patch[field], present[field])]
    if patch.get("statuses"):
        required = present["statuses"] or ()
        result["statuses"] = [*required, *_missing_statuses(patch["statuses"], required)]
    return result


def _of_rule(pattern: str, before: Json, after: Json | None) -> Iterator[Removal]:
    refs = "the default branch" if pattern == "HEAD" else pattern.removeprefix("refs/heads/")
    old = {**_DEFAULT_RULE, **before}
    new = {**_DEFAULT_RULE, **(after or {})}
    if after is None:
        push = ", ".join(old["push"]) or "nobody"
        force = ", ".join(old["force"]) or "nobody"
        yield Removal(f"remove the rule for {refs} (push: {push}; force: {force})")
    for context in _missing_statuses(old["statuses"] or (), new["statuses"] or ()):
        yield Removal(f"stop requiring the status {context} for {refs}")
    if old["strict"] and not new["strict"]:
        yield Removal(f"stop requiring that a new commit of {refs} contains the current one")
    elif adds_approvals(old, new) and not new["strict"]:
        yield Removal(f"let a merge into {refs} land files that the statuses have not tested")
    yield from _of_approvals(refs, old["approvals"], new["approvals"])
    if old["code_owners"] and not new["code_owners"]:
        yield Removal(f"stop requiring the approval of code owners for {refs}")
    if after is None:
        return

    fields = ["push", "force"]
    if all(each["statuses"] or each["strict"] for each in (old, new)):
        fields += ["bypass", "reporters"]
    if all(each["approvals"] is not None for each in (old, new)):
        fields += ["approvers", "skip_review"]
    for field in fields:
        action = f"{_ACTIONS[field]} {refs}"
        for who in _not_covered(old[field], new[field]):
            yield Removal(f"no longer let {who} {action}", needs_consent=False)
        for who in _not_covered(new[field], old[field]):
            yield Removal(f"let {who} {action}")


def _of_approvals(refs: str, old: int | None, new: int | None) -> Iterator[Removal]:
    if old is None:
        return
    if new is None:
        yield Removal(f"stop requiring pull requests for {refs} (approvals: {old})")
    elif new < old:
        yield Removal(f"lower the required approvals for {refs} from {old} to {new}")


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

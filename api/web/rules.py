"""The forms that set and remove protection rules, in a repository's settings and on the page of an
account or a group."""

from typing import Any

import msgspec

from api.problems import shortened
from api.web import forms, removals
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.access.protect import ALWAYS, full_pattern
from node.access.records import (
    CREDENTIAL_PREFIX,
    Protection,
    Record,
    RepositoryRecord,
    protect_of,
)
from node.access.removals import Json, added_to
from node.access.reporters import why_unknown
from node.common.text.access_records import ANY_REPORTER

_LISTS = ("push", "force", "bypass", "reporters")
"""The lists that the form can change. It keeps a rule's approvals as they are."""
_LABELS = {"reporters": "Whose statuses count"}


async def _protect(req: PageRequest, fields: Fields) -> None:
    """Sets a protection rule. If any field is filled in, the user must re-enter the token, because
    the rule may replace a stricter one that was just added. Otherwise no token is needed, because
    the rule cannot widen access."""
    typed = fields.get("pattern", "").strip()
    pattern = full_pattern(typed)
    adds = fields.get("add") == "yes"
    rule = _rule_in(fields)
    try:
        RepositoryRecord(protect={pattern: Protection(**rule)})
    except ValueError as error:
        raise NotDone(f"Not done: {shortened(str(error), forms.MESSAGE_LENGTH_MAX)}.") from error

    def patch_of(record: Record | None) -> Json:
        present = protect_of(record).get(pattern)
        has_statuses = "statuses" in rule or (adds and present and present.statuses)
        if rule.keys() & {"bypass", "reporters", "strict"} and not has_statuses:
            raise NotDone("Not done: enter the required statuses too.", at="statuses")
        if adds and (present or (pattern in ALWAYS and req.found)):
            return {"protect": {pattern: added_to(msgspec.to_builtins(present or {}), rule)}}
        cleared = {"strict": False, "bypass": ()} if "statuses" in rule else {}
        return {"protect": {pattern: cleared | rule}}

    await req.service.access.try_refresh()  # a token may just have been created on another node
    record = req.service.access.state.record(forms.record_of(req))
    present = protect_of(record).get(pattern, Protection())
    message = _described(patch_of(record)["protect"][pattern], present)
    if req.found and "reporters" in rule:
        _check_reporters(req, pattern, rule["reporters"])
    scope = "" if req.found else f" in all repositories of {forms.record_of(req)}"
    title = f"Set the rule for {typed}{scope}"
    await removals.edit(req, fields, patch_of, title, message, opens=bool(rule))


def _rule_in(fields: Fields) -> dict[str, Any]:
    """Returns the settings that are filled in."""
    rule: dict[str, Any] = {how: _names(fields.get(how, "")) for how in _LISTS}
    rule["statuses"] = tuple(filter(None, map(str.strip, fields.get("statuses", "").split(","))))
    rule["strict"] = fields.get("strict") == "yes"
    return {field: value for field, value in rule.items() if value}


def _described(rule: Json, present: Protection) -> str:
    said = [
        f"{_LABELS.get(how, f'Who may {how}')}: {', '.join(rule[how])}."
        for how in _LISTS
        if rule.get(how)
    ]
    if rule.keys() & {"statuses", "strict"}:
        is_strict = rule.get("strict", present.strict)
        heading = "Required statuses (strict)" if is_strict else "Required statuses"
        said.append(f"{heading}: {', '.join(rule.get('statuses', present.statuses))}.")
        if "write" in rule.get("reporters", present.reporters):
            said.append(
                f"{ANY_REPORTER.capitalize()}, even those of a token that is limited to other refs."
            )
    return " ".join(said)


def _check_reporters(req: PageRequest, pattern: str, reporters: tuple[str, ...]) -> None:
    record = req.service.access.state.named(forms.record_of(req))
    before = record.protect.get(pattern, Protection()).reporters
    reason = why_unknown(reporters, before, record.tokens, record.jobs)
    if reason:
        raise NotDone(f"Not done: {reason}.")


def _names(typed: str) -> tuple[str, ...]:
    """Only the name of a token keeps its case."""
    return tuple(
        each if each.startswith(CREDENTIAL_PREFIX) else each.lower()
        for each in typed.replace(",", " ").split()
    )


async def _unprotect(req: PageRequest, fields: Fields) -> None:
    pattern = fields.get("pattern", "")
    message = (
        "The default rule applies again."
        if pattern in ALWAYS and req.found
        else "Other rules still apply."
    )
    title = f"Remove the rule for {pattern.removeprefix('refs/heads/')}"
    patch = {"protect": {pattern: None}}
    await removals.edit(req, fields, lambda _: patch, title, message, opens=True)


CHANGES: dict[str, forms.Change] = {"protect": _protect, "unprotect": _unprotect}

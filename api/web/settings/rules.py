"""The forms that set, edit and remove protection rules, in a repository's settings and on the
page of an account or a group."""

from collections.abc import Iterable
from contextlib import aclosing
from functools import partial
from typing import Any

import msgspec

from api.problems import shortened
from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from api.web.settings import removals
from api.web.settings.rule_fields import changed_in, filled_in
from node.common.ports.errors import NodeError
from node.common.tasks import offloaded
from node.common.text.wording import counted
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.descriptions import ANY_REPORTER
from node.records.access.protection.fields import (
    SETTINGS,
    Aspect,
    Holds,
    Protection,
    defaults_of,
    holding,
)
from node.records.access.protection.protect import ALWAYS, full_pattern
from node.records.access.protection.ref_patterns import unmatched
from node.records.access.protection.reporters import why_unknown
from node.records.access.protection.rule_patches import completed
from node.records.access.records import Record, RepositoryRecord, protect_of
from node.records.access.removals import Json, added_to
from node.service.read.reads import Consistency

REPOSITORIES_MAX = 100
"""How many repositories are searched for a ref that an owner's rule matches."""

_NO_APPROVALS = dict.fromkeys(defaults_of(Aspect.REVIEW))


async def _protect(req: PageRequest, fields: Fields) -> None:
    """Sets a protection rule. If any field is filled in, the user must re-enter the token, because
    the rule may replace a stricter one that was just added. Otherwise no token is needed, because
    the rule cannot widen access."""
    typed = fields.get("pattern", "").strip()
    pattern = full_pattern(typed)
    await req.service.access.try_refresh()  # a token may just have been created on another node
    record = req.service.access.state.record(forms.record_of(req))
    present = protect_of(record).get(pattern, Protection())
    edits = "edits" in fields
    adds = fields.get("add") == "yes"
    ends_review = fields.get("approvals") == "off" and fields.get("shown_approvals") != "off"
    rule = changed_in(fields, present) if edits else filled_in(fields)
    try:
        RepositoryRecord(protect={pattern: Protection(**rule)})
    except ValueError as error:
        raise NotDone(f"Not done: {shortened(str(error), forms.MESSAGE_LENGTH_MAX)}.") from error

    def patch_of(record: Record | None) -> Json:
        present = protect_of(record).get(pattern)
        if edits and present is None and not (pattern in ALWAYS and req.found):
            raise NotDone("Not done: this rule has been removed meanwhile. Add it again.", 409)
        kept_statuses = present.statuses if present and (adds or edits) else ()
        has_statuses = rule.get("statuses", kept_statuses)
        was_reviewed = present is not None and present.needs_pull_request
        has_approvals = "approvals" in rule or (was_reviewed and not ends_review)
        if any(map(rule.get, _NO_APPROVALS)) and not has_approvals:
            raise NotDone("Not done: choose the required approvals too.", at="approvals")
        for_statuses = {"reporters"} if has_approvals else {"bypass", "reporters", "strict"}
        if any(map(rule.get, for_statuses)) and not has_statuses:
            raise NotDone("Not done: enter the required statuses too.", at="statuses")

        ended = _NO_APPROVALS if ends_review else {}
        if edits:
            return {"protect": {pattern: rule | ended}}
        if adds and (present or (pattern in ALWAYS and req.found)):
            return {
                "protect": {pattern: ended | added_to(msgspec.to_builtins(present or {}), rule)}
            }
        cleared: dict[str, Any] = {}
        if "approvals" in rule:
            cleared |= {name: None for name in holding(Holds.EXEMPT) if name in _NO_APPROVALS}
        is_review_alone = not (present and present.statuses) and (
            ends_review or "approvals" in rule
        )
        if "statuses" in rule or is_review_alone:
            cleared["bypass"] = ()
        if is_review_alone and ends_review and "statuses" not in rule:
            cleared["strict"] = False
        return {"protect": {pattern: ended | cleared | rule}}

    patch = patch_of(record)["protect"][pattern]
    message = _described(completed(msgspec.to_builtins(present), patch), present, typed)
    if req.found and "reporters" in rule:
        _check_reporters(req, pattern, rule["reporters"])
    scope = "" if req.found else f" in all repositories of {forms.record_of(req)}"
    short = typed.removeprefix("refs/heads/")
    title = f"Set the rule for {short}{scope}"
    is_unmatched = await unmatched_among(req, [pattern])
    warning = f"{short} matches no branch or tag yet." if is_unmatched else ""
    opens = bool(rule) or ends_review
    await removals.edit(req, fields, patch_of, title, message, opens=opens, warning=warning)


async def unmatched_among(req: PageRequest, patterns: Iterable[str]) -> list[str]:
    """Returns the patterns that match no ref of the page's repository, or of any repository of its
    owner, and so may be mistyped. Returns none if that is not certain."""
    left = [each for each in patterns if each not in ALWAYS]
    if not left:
        return []
    try:
        registers = [req.register] if req.found else await _owners_registers(req)
    except NodeError:
        return []
    for register in registers:
        left = await offloaded(register.refs, partial(unmatched, left, register.refs))
    return left if registers else []


async def _owners_registers(req: PageRequest) -> list[Register]:
    """Returns none if the owner has more than ``REPOSITORIES_MAX``."""
    service = req.service
    reach = await service.directory.reach(service.access.state, req.who)
    ids: list[RepoId] = []
    async with aclosing(service.directory.names(f"{forms.record_of(req)}/", reach, "")) as pages:
        async for page in pages:
            ids += (each for _, each in page)
            if len(ids) > REPOSITORIES_MAX:
                return []
    return [await service.reads.read(RepositoryName.parse(each), Consistency.LOCAL) for each in ids]


def _described(rule: Json, present: Protection, refs: str) -> str:
    said = [
        f"Who may {field.verb or field.label}: {', '.join(rule[field.name])}."
        for field in SETTINGS
        if field.lists_names and rule.get(field.name)
    ]
    if rule.get("approvals") is not None:
        needed = counted(rule["approvals"], "approval")
        said.append(f"It then moves only by the merge of a pull request with {needed}.")
    for field in SETTINGS:
        if field.aspect is Aspect.REVIEW and field.holds is Holds.FLAG and rule.get(field.name):
            said.append(f"The rule requires {field.effect.format(refs=refs)}.")
    statuses = rule.get("statuses", present.statuses)
    if rule.get("strict") and not statuses:
        said.append(
            "A pull request must contain the current commit, or go through the merge queue."
        )
    if rule.keys() & {"statuses", "strict"} and statuses:
        is_strict = rule.get("strict", present.strict)
        heading = "Required statuses (strict)" if is_strict else "Required statuses"
        said.append(f"{heading}: {', '.join(statuses)}.")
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

"""The forms that set and remove protection rules, in a repository's settings and on the page of an
account or a group."""

from typing import Any

from api.problems import shortened
from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.access.protect import ALWAYS, full_pattern
from node.access.records import (
    CREDENTIAL_PREFIX,
    EVERY_WRITER,
    NAME_LISTS,
    Protection,
    RepositoryRecord,
    protect_of,
)
from node.access.reporters import why_unknown
from node.common.text.access_records import ANY_REPORTER

_LABELS = {"reporters": "Whose statuses count"}


async def _protect(req: PageRequest, fields: Fields) -> None:
    """Sets a protection rule. If any field is filled in, the user must re-enter the token, because
    the rule may replace a stricter one that was just added. Otherwise no token is needed, because
    the rule cannot widen access."""
    typed = fields.get("pattern", "").strip()
    lists = {how: names for how in NAME_LISTS if (names := _names(fields.get(how, "")))}
    rule: dict[str, Any] = dict(lists)
    said = [
        f"{_LABELS.get(how, f'Who may {how}')}: {', '.join(names)}." for how, names in lists.items()
    ]
    contexts = tuple(filter(None, map(str.strip, fields.get("statuses", "").split(","))))
    if contexts:
        rule |= {
            "statuses": contexts,
            "strict": fields.get("strict") == "yes",
            "bypass": lists.get("bypass", ()),
        }
        heading = "Required statuses (strict)" if rule["strict"] else "Required statuses"
        said.append(f"{heading}: {', '.join(contexts)}.")
        record = req.service.access.state.record(forms.record_of(req))
        present = protect_of(record).get(full_pattern(typed), Protection())
        if present.strict and not rule["strict"]:
            said.append("The rule is no longer strict.")
        if present.bypass and not rule["bypass"]:
            said.append(f"It no longer exempts {', '.join(present.bypass)}.")
        if lists.get("reporters", present.reporters) == EVERY_WRITER:
            said.append(
                f"{ANY_REPORTER.capitalize()}, even those of a token that is limited to other refs."
            )
    elif lists.keys() & {"bypass", "reporters"} or fields.get("strict") == "yes":
        raise NotDone("Not done: enter the required statuses too.", at="statuses")
    try:
        RepositoryRecord(protect={full_pattern(typed): Protection(**rule)})
    except ValueError as error:
        raise NotDone(f"Not done: {shortened(str(error), forms.MESSAGE_LENGTH_MAX)}.") from error
    if req.found and "reporters" in lists:
        await _check_reporters(req, full_pattern(typed), lists["reporters"])
    if rule:
        scope = "" if req.found else f" in all repositories of {forms.record_of(req)}"
        forms.confirm(req, fields, f"Set the rule for {typed}{scope}", " ".join(said), opens=True)
    await forms.edit(req, {"protect": {full_pattern(typed): rule}})


async def _check_reporters(req: PageRequest, pattern: str, reporters: tuple[str, ...]) -> None:
    await req.service.access.try_refresh()  # the token may just have been created on another node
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
    forms.confirm(
        req,
        fields,
        f"Remove the rule for {pattern.removeprefix('refs/heads/')}",
        message,
        opens=True,
    )
    await forms.edit(req, {"protect": {pattern: None}})


CHANGES: dict[str, forms.Change] = {"protect": _protect, "unprotect": _unprotect}

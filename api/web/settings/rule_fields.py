"""Reads the fields of the form for a protection rule (``rule_form.html``).
Functions raise ``NotDone``."""

from collections.abc import Sequence
from typing import Any

from api.web.forms import Fields, NotDone
from node.records.access.protection.fields import (
    APPROVALS_MAX,
    CREDENTIAL_PREFIX,
    NAME_LISTS,
    Holds,
    Protection,
    holding,
)

_ANSWERS = {"yes": True, "no": False}
_APPROVALS = {str(count): count for count in range(APPROVALS_MAX + 1)}


def filled_in(fields: Fields) -> dict[str, Any]:
    """Returns the settings whose fields are not empty."""
    return {name: value for name, value in _settings(fields).items() if value not in ((), None)}


def changed_in(fields: Fields, present: Protection) -> dict[str, Any]:
    """Returns the settings that were changed in the form of an existing rule. The others may have
    been changed by somebody else meanwhile. An emptied list allows nobody."""
    return {
        name: value
        for name, value in _settings(fields, present.statuses or ()).items()
        if fields.get(name, "") != fields.get(f"shown_{name}", "") and value is not None
    }


def _settings(fields: Fields, required: Sequence[str] = ()) -> dict[str, Any]:
    rule: dict[str, Any] = {how: _names(fields.get(how, "")) for how in NAME_LISTS}
    rule["statuses"] = _statuses(fields.get("statuses", ""), required)
    rule |= {flag: _ANSWERS.get(fields.get(flag, "")) for flag in holding(Holds.FLAG)}
    approvals = fields.get("approvals", "")
    if approvals not in (*_APPROVALS, "", "off"):
        raise NotDone(f"Not done: a rule needs 0 to {APPROVALS_MAX} approvals.", at="approvals")
    return rule | {"approvals": _APPROVALS.get(approvals)}


def _statuses(typed: str, required: Sequence[str]) -> tuple[str, ...]:
    """A status that is already ``required`` may contain commas, as in ``test (linux, 3.15)``, and
    keeps the spaces at its ends."""
    stored = {each.strip(): each for each in required}
    rest = f"{typed},"
    longest_first = sorted(map(str.lstrip, required), key=len, reverse=True)
    found = []
    while rest := rest.lstrip():
        known = (each for each in longest_first if rest.startswith(f"{each},"))
        status = next(known, rest.partition(",")[0])
        found.append(stored.get(status.strip(), status.strip()))
        rest = rest[len(status) + 1 :]
    return tuple(filter(None, found))


def _names(typed: str) -> tuple[str, ...]:
    """Only the name of a token keeps its case."""
    return tuple(
        each if each.startswith(CREDENTIAL_PREFIX) else each.lower()
        for each in typed.replace(",", " ").split()
    )

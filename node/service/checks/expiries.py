"""Describes the tokens and keys that are in use and expire soon."""

from collections.abc import Iterable

from node.common.answers.expiries import ExpiringCredential
from node.service.checks.check import Check

CHECK = "expiry"
SHOWN = 10


def of_expiring(credentials: Iterable[ExpiringCredential], *, every: bool = False) -> list[Check]:
    expiring = sorted(credentials, key=_urgency)
    found = [_check(each) for each in expiring[: None if every else SHOWN]]
    more = len(expiring) - len(found)
    if more:
        detail = f"{len(expiring):,} tokens and keys expire soon, and only {SHOWN} are shown"
        found.append(Check(CHECK, "note", detail, "gitquorum doctor --all"))
    return found


def _urgency(credential: ExpiringCredential) -> tuple[bool, str, str]:
    return not credential["last_admin"], credential["ends"], credential["name"]


def _check(credential: ExpiringCredential) -> Check:
    """The finding has no ``commands``, because somebody must receive the new secret."""
    detail = f"the {credential['kind']} {credential['name']} ends on {credential['ends']}, and "
    if credential["last_admin"]:
        detail += "no cluster admin has one that lasts longer"
    else:
        detail += "is in use"
    if credential["kind"] == "key":
        fix = "get its public key, and extend it"
    else:
        fix = "replace it, and give its users the new one within a day"
    return Check(CHECK, "note", detail, f"{fix}: {credential['renewal']}")

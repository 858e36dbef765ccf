"""Decides which tokens and keys expire soon, and what their users and admins are told.

A token with a lifetime in minutes is meant to expire, so it never counts.
"""

import shlex
from datetime import date, datetime
from itertools import islice

from node.records.access.rules import Credential, Right, Who, identify
from node.records.access.state import AccessState

WARNING_DAYS = 14
"""A credential expires soon during its last days."""
ADMIN_TOKENS_MAX = 1000
"""The search for the admins' last token gives up after this many tokens."""


def warning(who: Who, now: datetime) -> str:
    """Returns a line for the credential's user, or an empty string if it does not expire soon."""
    if not expires_soon(who, now):
        return ""
    return f"warning: the {who.noun} {who.name} ends on {who.ends}: {advice(who)}"


def expires_soon(who: Who, now: datetime) -> bool:
    end = announced_end(who)
    return end is not None and (end - now.date()).days < WARNING_DAYS


def announced_end(who: Who) -> date | None:
    """Returns the last day of a valid credential, if that day deserves a warning."""
    return None if who.expires_at or who.problem else who.ends


def is_replaced(who: Who) -> bool:
    return who.name.endswith("~")


def renews_itself(who: Who) -> bool:
    """A narrower token cannot, or else a leaked one would never expire."""
    return who.may >= Right.ADMIN and not is_replaced(who)


def advice(who: Who) -> str:
    if is_replaced(who):
        return f"it was replaced, so use the new {who.name.removesuffix('~')}"
    if renews_itself(who):
        return f"replace it with: {renewal(who)}"
    if who.noun == "key":
        return f"give its public key to an admin, who can extend it with: {renewal(who)}"
    return f"get a new one from an admin, who can run: {renewal(who)}"


def renewal(who: Who) -> str:
    """Returns the command that renews a credential for a year, whatever its lifetime was.
    The scope and the ref patterns stay the same."""
    label = who.name.rpartition("/")[2]
    holder = ("--repo" if "/" in who.holder else "--user", who.holder)
    if who.noun != "key":
        words = ["token", "rotate", label]
    else:
        words = ["key", "add", "KEY.pub", "--name", label]
    return shlex.join(("gitquorum", *words, *holder, "--days", "365"))


def last_admin_token(access: AccessState, now: datetime) -> Who | None:
    """Returns the token after whose end no cluster admin can manage the cluster, if that is soon.
    It matters even if it is rarely used."""
    found = []
    left = ADMIN_TOKENS_MAX
    for admin in filter(None, map(access.user, access.admins())):
        if admin.disabled:
            continue
        if admin.links:
            return None
        for token in islice(admin.tokens.values(), left):
            left -= 1
            if token.may != "all" or token.ended(now):
                continue
            who = identify(access, Credential(token.sha256), now)
            if not expires_soon(who, now):
                return None
            if not is_replaced(who):
                found.append(who)
        if not left:
            return None
    return max(found, key=by_end, default=None)


def by_end(who: Who) -> tuple[date, str]:
    return who.ends or date.max, who.name

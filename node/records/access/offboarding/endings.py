"""Finds what an edit takes from an account that stays: a token, a company login, or the role of a
cluster admin. What was made with it ends too (``offspring.py``).

A token that expires or is rotated ends nothing. An SSH key cannot create anything.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from shlex import quote
from typing import Any, Literal

from node.records.access import parts
from node.records.access.actors import Actor
from node.records.access.credentials import links
from node.records.access.credentials.makers import parents_of
from node.records.access.edit import Changed
from node.records.access.records import User, subjects_of, tokens_of
from node.records.access.state import AccessState


@dataclass(frozen=True, slots=True)
class Ending:
    kind: Literal["token", "login", "credentials", "role"]
    """``credentials`` stands for all of the account's."""
    account: str
    label: str | None = None
    """The label of the token, or the issuer of the login."""
    parents: tuple[Actor, ...] = ()
    """The token's own parents."""
    is_new: bool = True
    """Whether this edit ends something that could create. Otherwise it only looks for what an
    earlier edit has left."""
    is_in_force: bool = False
    """Whether the token has neither expired nor been replaced."""

    @property
    def title(self) -> str:
        return {
            "token": f"the token {self.label} of {self.account}",
            "login": f"the login of {self.account} at {self.label}",
            "credentials": f"the credentials of {self.account}",
            "role": f"the admin role of {self.account}",
        }[self.kind]

    @property
    def command(self) -> str:
        words = {
            "token": f"token revoke {quote(self.label or '')} --user {self.account}",
            "login": f"user unlink {self.account} {self.label}",
            "credentials": f"token revoke --all --user {self.account}",
            "role": f"user edit {self.account} --no-admin",
        }[self.kind]
        return f"gitquorum {words}"

    def covers(self, access: AccessState, parent: Actor) -> bool:
        is_own = access.present_owner(parent.holder) == self.account
        return is_own and (self.label is None or parent.label in (self.label, ""))


def endings_of(
    access: AccessState,
    patch: Mapping[str, Any],
    changed: Changed,
    now: datetime,
    *,
    cluster_admin: bool,
) -> list[Ending]:
    """A patch that removes what is gone already counts too. Repeating a request therefore finishes
    it, and also settles what an earlier release has left."""
    found = list[Ending]()
    for name, fields in patch.items():
        before = access.user(name)
        after = changed.get(name, before)
        if not (before and isinstance(after, User)):
            continue
        if "admin" in fields and cluster_admin and not after.admin:
            found.append(Ending("role", name, is_new=before.admin))
        if fields.get("tokens", {}) is None:
            found.append(Ending("credentials", name))
            continue
        found += _of_tokens(name, before, after, fields.get("tokens", {}), now)
        found += _of_logins(name, before, after, fields.get("links") or {})
    return found


def _of_tokens(
    account: str, before: User, after: User, patch: Mapping[str, Any], now: datetime
) -> Iterator[Ending]:
    old, new = map(tokens_of, parts.excerpts(before, after))
    scopes = {token.sha256: token.may for token in new.values()}
    lost = {
        label: token
        for label, token in old.items()
        if token.sha256 not in scopes or token.may == "all" != scopes[token.sha256]
    }
    absent = (label for label, fields in patch.items() if fields is None and label not in old)
    for label in dict.fromkeys(each.removesuffix("~") for each in (*lost, *absent)):
        tokens = [lost[each] for each in (label, f"{label}~") if each in lost]
        if tokens or label not in after.tokens:
            yield Ending(
                kind="token",
                account=account,
                label=label,
                parents=tuple(parent for token in tokens for parent in parents_of(token.by)),
                is_new=any(token.may == "all" for token in tokens),
                is_in_force=label in lost and not lost[label].ended(now),
            )


def _of_logins(
    account: str, before: User, after: User, patch: Mapping[str, Any]
) -> Iterator[Ending]:
    """A child names only the issuer, so it counts for each of the account's subjects there."""
    lost = {issuer for issuer, _ in subjects_of(before) - subjects_of(after)}
    absent = {
        label
        for label, subject in patch.items()
        if subject is None and not links.is_further(label) and label not in after.links
    }
    # The label may be that of a token by now.
    for issuer in sorted(lost | {each for each in absent if each not in after.tokens}):
        yield Ending("login", account, issuer, is_new=issuer in lost)

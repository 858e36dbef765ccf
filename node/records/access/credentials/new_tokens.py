"""Turns requests for tokens into one edit of their holder's record.
A request that is refused does not affect the others."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from itertools import filterfalse, islice

from node.records.access.credentials.expiry import WARNING_DAYS
from node.records.access.credentials.makers import parents_of, rotated_by, with_parents
from node.records.access.credentials.tokens import Token, TokenScope
from node.records.access.edit import Changed, TokenExists, edited
from node.records.access.records import RecordRefused
from node.records.access.state import AccessState

PURGED_MAX = 48
"""How many expired tokens one edit removes.
It is at least the number of tokens that one edit adds."""

Patch = Mapping[str, object]
"""A merge patch of a record's tokens."""


@dataclass(frozen=True, slots=True)
class TokenRequest:
    """A request for a new token."""

    holder: str
    """The account or repository that the token belongs to."""
    name: str
    may: TokenScope | None
    """The scope. If ``None``, a rotated token keeps its scope, and a new token gets ``write``."""
    days: int | None
    """The lifetime in days, or ``None`` if the token does not expire."""
    rotate: bool
    """Whether to replace the existing token of this name.
    The old token keeps working for another day."""
    minutes: int | None = None
    """The lifetime in minutes, which overrides ``days``."""
    refs: tuple[str, ...] | None = None
    """The only refs that the token may write.
    If ``None``, a rotated token keeps its refs, and a new token is unrestricted."""
    default_lifetime: bool = False
    """Whether ``days`` was left at its default.
    A rotated token then keeps its last day."""
    basis: str = ""
    """If set, the token of this name must be as the client has read it (``basis.py``)."""


def new_token(
    wish: TokenRequest, sha256: str, old: Token | None, maker: str, now: datetime
) -> Token:
    """Builds a token. ``old`` is the existing token of that name.
    Raises ``TokenExists`` and ``RecordRefused``."""
    if old is not None and not wish.rotate and not old.ended(now):
        raise TokenExists(
            f"{wish.holder} has a token {wish.name} already: choose another name, "
            "or replace the token"
        )
    replaced = old if wish.rotate else None
    ends = None if wish.days is None else now.date() + timedelta(days=wish.days)
    expires_at = None
    if wish.minutes is not None:
        expires_at = now.replace(microsecond=0) + timedelta(minutes=wish.minutes)
        ends = expires_at.date()
    elif replaced and wish.default_lifetime:
        ends = _kept_end(wish.name, replaced, now)
    if replaced and "/" in wish.holder:
        maker = rotated_by(maker, replaced)
    elif old and maker.partition("/")[0] == wish.holder:
        # Otherwise a token could outlive its parent by replacing itself.
        maker = with_parents(maker, parents_of(old.by))
    may = wish.may or (replaced.may if replaced else "write")
    keeps_refs = wish.refs is None and may not in ("read", "propose")
    refs = replaced.refs if replaced and keeps_refs else wish.refs or ()
    try:
        return Token(sha256, may, ends, maker, expires_at, refs)
    except ValueError as error:
        raise RecordRefused(str(error)) from error


def _kept_end(name: str, old: Token, now: datetime) -> date | None:
    """Returns the last day of a token that is rotated without a lifetime. If that day is near, the
    caller probably expects a later one, so this raises ``RecordRefused``."""
    if old.expires_at:
        raise RecordRefused(
            f"the token {name} has a lifetime in minutes: specify minutes or days for the new token"
        )
    if old.ends and (old.ends - now.date()).days < WARNING_DAYS:
        raise RecordRefused(
            f"the last day of the token {name} is {old.ends}: specify the lifetime of the new "
            "token, for example with --days 30"
        )
    return old.ends


def with_tokens(
    access: AccessState,
    holder: str,
    patches: Sequence[Patch],
    now: datetime,
    is_parent: Callable[[str], bool],
) -> tuple[Changed, dict[int, RecordRefused]]:
    """Applies as many of the patches as possible. Returns the edit, and the reason for each refused
    patch by its position. The edit also removes expired tokens, which would soon reach the limit if
    each CI job gets its own token. A parent stays, because a revocation finds its children through
    it."""
    unneeded = filterfalse(is_parent, access.expired_tokens(holder, now))
    purge: Patch = dict.fromkeys(islice(unneeded, PURGED_MAX))

    def applied(tokens: Patch) -> Changed:
        return edited(access, {holder: {"tokens": {**purge, **tokens}}})

    if not patches:
        return {}, {}
    combined = {name: token for patch in patches for name, token in patch.items()}
    try:
        return applied(combined), {}
    except RecordRefused:
        pass  # the loop below finds out which patches are at fault
    changed: Changed = {}
    accepted: Patch = {}
    refused = {}
    for position, patch in enumerate(patches):
        try:
            changed = applied({**accepted, **patch})
            accepted = {**accepted, **patch}
        except RecordRefused as error:
            refused[position] = error
    return changed, refused

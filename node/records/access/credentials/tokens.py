"""Tokens: random secrets that identify their holder. A secret is shown once; only its SHA-256 is
stored.

A secret has 192 random bits, so it needs neither a salt nor a slow hash, and failed attempts need
no rate limit.
"""

from base64 import urlsafe_b64encode
from datetime import date, datetime, timedelta
from hashlib import sha256
from typing import Annotated, Literal

import msgspec

from node.protocol.model.names import check_digest
from node.records.access.protection.ref_patterns import check_limit

RANDOM_BYTES = 24
MINUTES_MAX = 525_600

TokenScope = Literal["read", "propose", "write", "all"]


class Token(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A token as stored in a record."""

    sha256: str
    may: TokenScope = "write"
    """The token's scope. A token never has more rights than its holder.
    ``propose`` allows reading and making proposals, and ``all`` also allows managing settings and
    tokens."""
    ends: date | None = None
    """The last day on which the token works (UTC), or ``None`` if no last day is set."""
    by: str = ""
    """The account and token that created this token. Whoever created it may know the secret."""
    expires_at: Annotated[datetime, msgspec.Meta(tz=True)] | None = None
    """The exact expiry time, for a token whose lifetime was given in minutes."""
    refs: tuple[str, ...] = ()
    """The patterns of the refs that the token may write. Empty means any ref."""

    def __post_init__(self) -> None:
        check_digest(self.sha256)
        check_limit(self.refs, self.may)
        if self.expires_at and self.may == "all":
            raise ValueError(
                "a token with a lifetime in minutes cannot have scope all, "
                "which would let it renew itself: use read, propose or write"
            )

    def ended(self, now: datetime) -> bool:
        return (self.ends is not None and self.ends < now.date()) or (
            self.expires_at is not None and self.expires_at <= now
        )


def new_secret(random: bytes) -> str:
    """Formats a secret. ``random`` must consist of ``RANDOM_BYTES`` unpredictable bytes."""
    return "gqt_" + urlsafe_b64encode(random).decode()


def sha256_of(secret: str) -> str:
    return sha256(secret.encode("utf-8", "surrogatepass")).hexdigest()


def added(name: str, token: Token, old: Token | None, now: datetime) -> dict[str, object]:
    """Returns a merge patch that adds a token.
    The old token gets a ``~`` suffix and is valid through tomorrow at most."""
    tokens = {name: token}
    if old is not None:
        tomorrow = now.date() + timedelta(days=1)
        tokens[f"{name}~"] = msgspec.structs.replace(old, ends=min(old.ends or tomorrow, tomorrow))
    # Include every field, because an omitted field would keep its value from an earlier token with
    # the same name.
    return {each: msgspec.structs.asdict(kept) for each, kept in tokens.items()}

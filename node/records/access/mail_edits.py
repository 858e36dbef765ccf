"""The merge patches of an account's record with which its owner gets an address, or stops mail."""

from typing import Any

from node.records.access.addresses import Confirmation
from node.records.access.credentials.tokens import sha256_of
from node.records.access.records import MUTED_MAX, RecordRefused, User

CONFIRMATION_S = 86_400
"""How long a link confirms an address."""
CONFIRMATIONS_MAX = 10
"""How many such links an account may ask for within ``CONFIRMATION_S``, through all nodes."""

Patch = dict[str, Any]


class TooManyConfirmations(RecordRefused):
    def __init__(self) -> None:
        super().__init__(
            f"an account can ask for {CONFIRMATIONS_MAX} links a day: try again tomorrow, "
            "or ask a cluster admin to set the address"
        )


def asking(user: User, email: str, secret: str, now_s: int) -> Patch:
    """Replaces any earlier link. Raises ``TooManyConfirmations``."""
    # A time far in the future comes from a wrong clock, and must not count for longer.
    recent = [at_s for at_s in user.confirmations_s if abs(now_s - at_s) < CONFIRMATION_S]
    if len(recent) >= CONFIRMATIONS_MAX:
        raise TooManyConfirmations
    confirmation = {"email": email, "sha256": sha256_of(secret), "ends_s": now_s + CONFIRMATION_S}
    return {"confirmation": confirmation, "confirmations_s": [*recent, now_s]}


def confirmation_by(user: User, secret: str) -> Confirmation | None:
    """Returns what the secret of a link confirms. The caller checks whether it has expired."""
    asked = user.confirmation
    return asked if asked and asked.sha256 == sha256_of(secret) else None


def from_issuer(user: User, issuer: str, email: str) -> Patch:
    """An issuer never replaces an address that the owner, an admin or another issuer has given."""
    is_replaceable = not user.email or user.email_issuer == issuer
    if not is_replaceable or email == user.email:
        return {}
    return {"email": email, "email_issuer": issuer}


def muting(user: User, pull_key: str, *, mutes: bool) -> Patch:
    if mutes == (pull_key in user.muted):
        return {}
    keys = [*user.muted, pull_key] if mutes else [key for key in user.muted if key != pull_key]
    return {"muted": keys[-MUTED_MAX:]}

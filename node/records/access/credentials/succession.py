"""Tracks one credential through the changes of its holder's record, to distinguish expiry from
revocation (H6).

History identifies a credential only by its label. A label can be reused for another credential, and
rotation relabels a token.
"""

from datetime import datetime, timedelta
from typing import NamedTuple

from node.records.access.credentials.logins import CLOCKS_S
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.records import (
    SYSTEM,
    Job,
    Record,
    RepositoryRecord,
    User,
    keys_of,
    parts_of,
    tokens_of,
)


class Held(NamedTuple):
    """A credential in a record."""

    label: str
    value: Token | Key | Job | str
    """The credential itself. For a company login, it is the OIDC subject as a string."""

    @property
    def identity(self) -> tuple[str, ...]:
        """Identifies the client's secret or key.
        The result does not depend on the credential's name or limits."""
        match self.value:
            case Token(sha256=sha256):
                return "token", sha256
            case Key() as key:
                return "key", key.fingerprint
            case Job(issuer=issuer, sub=subject):
                return "login", issuer, subject
            case subject:
                return "login", self.label, subject

    def within(self, record: Record | None) -> Held | None:
        """Finds this credential in another version of the record.
        A CI job must match in both identity and label."""
        if isinstance(self.value, Job):
            found = held(record, self.label)
            return found if found and found.identity == self.identity else None
        return next((each for each in _all(record) if each.identity == self.identity), None)


def held(record: Record | None, label: str) -> Held | None:
    return next((each for each in _all(record) if each.label == label), None)


def is_untouched(label: str, before: Record | None, after: Record | None) -> bool:
    """Whether the label may be that of a token in a part.
    History shows such a token only in the changes that touch it."""
    return "tokens" in parts_of(before) and not held(before, label) and not held(after, label)


def keeps_part(before: Record | None, after: Record | None) -> bool:
    """Whether a change keeps the untouched tokens. Otherwise it has revoked all of them at once."""
    return (
        "tokens" in parts_of(after)
        and parts_of(after)["tokens"].id == parts_of(before)["tokens"].id
    )


def expired(
    credential: Held, before: Record | None, after: Record | None, at: datetime, actor: str
) -> Token | None:
    """Returns the token if this change removed it only because it had expired. Creating a token
    purges expired tokens, and the cluster itself purges those that remain.

    The purge uses the cluster's clock, but history records one node's clock, so some skew is
    allowed. Any other removal is deliberate and counts as a revocation, even if the token had
    expired."""
    value = credential.value
    if not isinstance(value, Token) or credential.within(after):
        return None
    secrets = {token.sha256 for token in tokens_of(before).values()}
    creates = any(token.sha256 not in secrets for token in tokens_of(after).values())
    purges = creates or (actor == SYSTEM and after is not None)
    return value if purges and value.ended(at + timedelta(seconds=CLOCKS_S)) else None


def successor(credential: Held, before: Record | None, after: Record | None) -> Held | None:
    """Returns the credential's new version after a change, or ``None`` if the change revoked the
    credential.

    Rotating ``laptop`` again overwrites ``laptop~``. That is not a revocation, so the new
    ``laptop~`` token is returned."""
    found = credential.within(after)
    if found:
        return found
    rotated = (
        held(before, credential.label.removesuffix("~")) if credential.label.endswith("~") else None
    )
    found = rotated.within(after) if rotated else None
    return found if found and found.label == credential.label else None


def _all(record: Record | None) -> list[Held]:
    links = record.links if isinstance(record, User) else {}
    jobs = record.jobs if isinstance(record, RepositoryRecord) else {}
    return [
        Held(label, value)
        for each in (tokens_of(record), keys_of(record), links, jobs)
        for label, value in each.items()
    ]

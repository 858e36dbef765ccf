"""The query for the days on which a node last accepted certain tokens and keys. It requires cluster level 4."""

from dataclasses import dataclass

CREDENTIALS_MAX = 1000


@dataclass(frozen=True, slots=True)
class UseQuery:
    """Asks about credentials, each of which is given by a token's hash or a key's fingerprint."""

    credentials: tuple[str, ...]

    def __post_init__(self) -> None:
        if len(self.credentials) > CREDENTIALS_MAX:
            raise ValueError(f"a query can name at most {CREDENTIALS_MAX} credentials")


@dataclass(frozen=True, slots=True)
class UseReport:
    """The reply to ``UseQuery``. Days are counted from 1970, in UTC."""

    days: tuple[tuple[str, int], ...]
    """The last day on which the node accepted each credential. Credentials without a recorded use are omitted."""
    complete_after: int | None
    """The node has recorded every use after this day. If ``None``, it cannot vouch for any period."""

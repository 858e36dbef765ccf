"""Remembers which issuers send ``auth_time``, so that no node accepts a confirmation without it
(``code_flow.py``).

The fact is a cluster record. A cookie could not hold it, because whoever controls the browser can
start a new session. Issuers configure claims for each client, so the record is about one client ID,
and a new client starts without it.

Until a majority allows the write, the fact is only in this node's memory, and each sign-in tries
again.
"""

from contextlib import suppress
from hashlib import sha256

from node.common.ports.errors import NodeError
from node.config import Issuer
from node.records.catalog.repositories import Lists
from node.service.access.authorizer import Access
from node.service.access.code_flow import Fields, SignInUnavailable, advertises_auth_time
from node.service.records.writer import RecordWriter


class AuthTimeSenders:
    """The issuers that have sent ``auth_time`` to this cluster."""

    def __init__(self, access: Access, writer: RecordWriter) -> None:
        self._access = access
        self._writer = writer
        self._seen: set[str] = set()

    async def observe(self, issuer: Issuer, claims: Fields) -> None:
        """Learns from the claims of a verified ID token."""
        key = _key(issuer)

        def record(lists: Lists) -> dict[str, bytes | None]:
            return {} if key in lists.cluster else {key: _client(issuer)}

        if claims.get("auth_time") is not None:
            self._seen.add(key)
        if key in self._seen and not self._is_stored(key):
            with suppress(NodeError):  # People must be able to sign in during an outage.
                await self._writer.update(f"operator/sign-in-{issuer.name}", record)

    async def is_expected(self, issuer: Issuer) -> bool:
        """Whether the issuer advertises the claim, or has sent it.
        Raises ``SignInUnavailable`` if that is unknown."""
        key = _key(issuer)
        if key in self._seen or await advertises_auth_time(self._access.issuers, issuer):
            return True
        if not await self._access.try_refresh(needed=True):
            problem = f"this node cannot ask its peers whether {issuer.name} sends auth_time"
            raise SignInUnavailable(f"nothing was confirmed, because {problem}: try again")
        return self._is_stored(key)

    def _is_stored(self, key: str) -> bool:
        return key in self._access.state.lists.cluster


def _client(issuer: Issuer) -> bytes:
    return f"{issuer.url} {issuer.client_id}".encode()


def _key(issuer: Issuer) -> str:
    return f"auth-time/{sha256(_client(issuer)).hexdigest()[:16]}"

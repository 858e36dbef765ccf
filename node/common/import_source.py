"""Records a repository's import source in the ``Idempotency-Key`` of the creation request. Nodes of
every version store that key in their history. The key contains only a digest of the source's
address, because the address may be private."""

import re
import secrets
from hashlib import sha256

_KEY = re.compile(r"import-source:([0-9a-f]{32}):[0-9a-f]+\Z")
_URL = re.compile(
    r"(?:[a-z][a-z0-9+.-]*://(?:[^/]*@)?([^/]*?)(?::[0-9]*)?(?=/)|(?:[^/]*@)?([^/:]+):(?!//))(.*)",
    re.DOTALL,
)


def source_digest(location: str) -> str:
    """Ignores credentials, the protocol, the port and ``.git``, so that one source has one digest
    over HTTP and SSH."""
    found = _URL.fullmatch(location if location.startswith("file:") else location.lower())
    if found:
        location = f"{found[1] or found[2] or ''}/{found[3].lstrip('/')}"
    plain = location.rstrip("/").removesuffix(".git").rstrip("/")
    return sha256(plain.encode(errors="surrogateescape")).hexdigest()[:32]


def creation_key(location: str) -> str:
    return f"import-source:{source_digest(location)}:{secrets.token_hex(16)}"


def source_in(key: str | None) -> str | None:
    """Returns the source's digest from a stored idempotency key, or ``None`` if the key does not
    come from an import."""
    found = _KEY.search(key) if key else None
    return found[1] if found else None

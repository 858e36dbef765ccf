"""URL paths that git, REST and the web UI must agree on."""

import re

from node.protocol.consensus.outcome import Outcome
from node.records.access.records import RESERVED, SYSTEM

REST_ROOTS = RESERVED - {
    SYSTEM,
    "operator",
    "anonymous",
    "everybody",
    "all",
    "read",
    "write",
    "admin",
}
"""An owner never has one of these names.
It may have another reserved name, if its repositories are older than accounts."""

_WITHOUT_DOT_GIT = re.compile(
    r"/(?P<owner>\w[\w.-]*)/(?P<name>[\w.-]+)(?<!\.git)"
    r"/(?P<rest>info/refs|git-upload-pack|git-receive-pack|info/lfs/.+)",
    re.ASCII,
)
_ASSET_UPLOAD = re.compile(r"/api/uploads(/repos/[^/]+/[^/]+/releases/[^/]+/assets)")


def canonical_path(path: str) -> str:
    """Returns the spelling of a path by which requests are routed, authorized and forwarded.

    Git's URLs may omit ``.git``, and GitHub's clients upload assets below ``/api/uploads``.
    Neither can be a redirect, because some clients follow none.
    """
    short = _WITHOUT_DOT_GIT.fullmatch(path)
    if short and short["owner"] not in REST_ROOTS:
        return f"/{short['owner']}/{short['name']}.git/{short['rest']}"
    upload = _ASSET_UPLOAD.fullmatch(path)
    return f"/api/v3{upload[1]}" if upload else path


def transaction_path(outcome: Outcome) -> str:
    """Returns a transaction's URL path. It includes the repository and base version, so any node
    can answer even if all records of the transaction are lost. Repository names need no
    escaping."""
    path = f"/transactions/{outcome.txn}"
    base = outcome.base
    return f"{path}?repo={base.repository}&base={base.version}" if base else path

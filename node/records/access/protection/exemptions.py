"""Lets one run of an import or a restore pass the rules that it has written itself.

The run invents a secret, which it keeps only in memory, and sends with its requests. An entry of
``RepositoryRecord.imported`` holds the secret's digest for each rule that is in the way, so the
access log shows the exemption. The rules themselves do not change. Once the process has ended,
however abruptly, nobody has the secret, and an entry that is left behind allows nothing.

An exemption counts only for the repository's admins, who could also change the rules.
"""

from hashlib import sha256

from node.records.access.records import RepositoryRecord

HEADER = "X-Gitquorum-Exemption"
PREFIX = "exempt from "
"""No pattern of refs contains a space."""
ARCHIVED = "archived"
"""Stands for the archived flag, in place of a rule's pattern."""


def digest_of_secret(secret: str) -> str:
    return sha256(secret.encode()).hexdigest()[:16]


def is_exempt(record: RepositoryRecord, pattern: str, digest: str) -> bool:
    """Whether the secret with this digest lifts the repository's own rule for ``pattern``."""
    return bool(digest) and record.imported.get(PREFIX + pattern) == digest

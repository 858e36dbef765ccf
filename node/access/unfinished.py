"""The record of a restore or an import that has not finished.

Each fact is stored by the change that makes it true, so that no interruption can separate the two:

    the source              in the idempotency key of the repository's creation
    the phase "content"     in temporary refs, which also make the nodes refuse clones
    the phase "settings"    in ``RepositoryRecord.unfinished``, along with the interim protection
                            rules

Only a restore has the second phase, because every run of an import writes the source's settings.
``unfinished_restore`` and ``unfinished_run`` return the record, whichever release has begun.
"""

from typing import Annotated, Literal

import msgspec

Kind = Literal["restore", "import"]


class UnfinishedRun(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    kind: Kind
    source: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{0,64}\Z")]
    """The digest of the saved position or of the imported address. It is empty if it is unknown."""
    phase: Literal["content", "settings"]
    """What remains to be written. The content consists of refs and large files, and comes first."""

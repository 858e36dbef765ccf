"""The record of a restore or an import that has not finished.

An ``UnfinishedRun`` says which command is writing to a repository, and from which source. It is
stored in ``RepositoryRecord.unfinished`` before the content, and removed after the settings. A
restore stores it if it has settings to write, and an import if it marks the repository as
incomplete.

The phase is not stored. Refs and settings cannot change in one write, so an interruption could
leave a stored phase that contradicts the refs. The commands read the phase from the refs instead.

Nothing is stored without access control, nor by a run that an earlier release began. The source is
then in the idempotency key of the repository's creation. ``unfinished_restore`` and
``unfinished_run`` return a ``RemainingWork`` in either case.
"""

from dataclasses import dataclass
from typing import Annotated, Literal

import msgspec

Kind = Literal["restore", "import"]


class UnfinishedRun(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    kind: Kind
    source: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{1,64}\Z")]
    """The digest of the saved position or of the imported address."""


@dataclass(frozen=True, slots=True)
class RemainingWork:
    kind: Kind
    source: str
    """As in ``UnfinishedRun``. It is empty if it is unknown."""
    phase: Literal["content", "settings"]
    """What remains to be written. The content consists of refs and large files, and comes first."""

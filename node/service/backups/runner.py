"""How a node makes and verifies scheduled backups."""

from collections.abc import Sequence
from typing import Literal, Protocol

import msgspec

from node.records.catalog.backup_schedules import Plan, Task


class BackupJob(msgspec.Struct, frozen=True):
    task: Task | Literal["trial"]
    plan: Plan
    secrets: str
    """What opens the destination, decrypted. Only the commands know its format."""
    sources: Sequence[str]
    """The nodes to read from, in the order in which they are tried."""
    present: Plan | None = None
    """For a trial, the plan that this one replaces."""
    deletes: int = 0
    """For a trial, how many backups the operator has agreed to lose by the change."""


class BackupResult(msgspec.Struct, frozen=True):
    """The first three fields have the same meaning as those of a ``ScheduledRun``."""

    number: int = 0
    error: str = ""
    warning: str = ""
    is_refused: bool = False
    """Whether the job's secrets give no access to the bucket, so that a retry would fail too."""


class BackupRunner(Protocol):
    async def run(self, job: BackupJob) -> BackupResult:
        """Every failure is a result. Cancelling the call ends the job."""

    async def remove_leftovers(self) -> None:
        """Removes the temporary files of a job whose node was killed."""

    async def has_backups(self, folder: str) -> bool: ...

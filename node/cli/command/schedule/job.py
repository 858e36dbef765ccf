"""Makes or verifies one scheduled backup."""

from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

from node.cli.backup import (
    BackupOutcome,
    Destination,
    Keep,
    deleted_by,
    destination_with,
    make_backup,
    probe_destination,
    verify_backups,
)
from node.cli.client.connection import trust
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Silent
from node.cli.client.rest import NodeSilent, acting_with
from node.cli.command.backup.machine import disk_warning, shared_by
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import Home
from node.common.ports.errors import BucketFailed, BucketUnavailable, NodeError
from node.common.text.wording import counted, some
from node.service.backups.runner import BackupJob, BackupResult

SOURCES_MAX = 3
"""If this many nodes fail in turn, the cause is elsewhere."""


def perform(job: BackupJob, home: Home) -> BackupResult:
    """Acts as the operator of the node whose folder is ``home``."""
    with ExitStack() as stack:
        stack.enter_context(acting_with(CredentialStore(home)))
        if (home.folder / "ca.pem").is_file():
            stack.enter_context(trust.trusting_own(home.folder / "ca.pem", home.has_node))
        return _result_of(job, home)


def _result_of(job: BackupJob, home: Home) -> BackupResult:
    try:
        destination = destination_with(job.plan.destination, job.secrets)
        # A new folder below a mount point would fill the wrong disk.
        if destination.path and not (destination.path / "backups").is_dir():
            raise CommandError(
                "the folder is missing or empty: mount its disk, or run schedule-backup again"
            )
        if job.task == "trial":
            return _try(job, destination)
        return _back_up(job, destination, home) if job.task == "backup" else _verify(destination)
    except (CommandError, NodeSilent, NodeError, OSError) as error:
        return BackupResult(error=str(error), is_refused=_is_refusal(error.__cause__))


def _is_refusal(cause: BaseException | None) -> bool:
    return isinstance(cause, BucketFailed) and not isinstance(cause, BucketUnavailable)


def _try(job: BackupJob, destination: Destination) -> BackupResult:
    probe_destination(destination)
    deleted = deleted_by(destination, job.present, job.plan, datetime.now(UTC))
    if len(deleted) <= job.deletes:
        return BackupResult()
    return BackupResult(
        error=(
            f"this schedule would delete {counted(len(deleted), 'backup')} ({some(deleted)}), "
            "which needs consent; run schedule-backup again"
        )
    )


def _back_up(job: BackupJob, destination: Destination, home: Home) -> BackupResult:
    outcome = _from_healthy_node(job, destination, home)
    try:
        replace(outcome, prune_error=None).check()
    except CommandError as error:
        return BackupResult(outcome.number, error=str(error))
    warnings = outcome.warnings
    if outcome.prune_error:
        warnings.append(f"no old backup was removed (see --keep-all): {outcome.prune_error}")
    if destination.path and (warning := disk_warning(home, destination.path)):
        warnings.append(warning)
    return BackupResult(outcome.number, warning="; ".join(warnings))


def _from_healthy_node(job: BackupJob, destination: Destination, home: Home) -> BackupOutcome:
    """Continues on the next node if one stops answering. What was copied until then is reused."""
    urls = {node.id: node.url for node in home.load().nodes}
    *others, last = [urls[node] for node in job.sources if node in urls][:SOURCES_MAX]
    keep = Keep.of_schedule(job.plan.keep) if job.plan.keep else None
    make = partial(make_backup, keep=keep, keys=shared_by(home.config), scheduled=True)
    for url in others:
        try:
            return make(url, destination, Silent())
        except NodeSilent:
            continue
        except CommandError as error:
            if error.code is not Exit.UNAVAILABLE or isinstance(error.__cause__, BucketFailed):
                raise
    return make(last, destination, Silent())


def _verify(destination: Destination) -> BackupResult:
    check = verify_backups(destination, Silent())
    if not check.damages:
        # A failure would make the nodes read everything again, but only a new backup helps.
        return BackupResult(warning=check.incompleteness)
    return BackupResult(
        error=(
            f"{counted(len(check.damages), 'file is', 'files are')} damaged, such as "
            f"{min(check.damages)}; {check.advice}; for details, run: "
            f"gitquorum backup verify {destination.quoted}"
        )
    )

"""``gitquorum restore``."""

from typing import Annotated, Any

import typer

from node.cli.backup import restoring
from node.cli.client.times import HELP, given_time
from node.cli.command.backup.destination import BackupFolder
from node.cli.command.options import Consent, NodeUrl, never_ask
from node.cli.command.output import Output
from node.cli.command.previews import review


def restore(
    url: NodeUrl,
    path: BackupFolder,
    output: Output,
    *,
    number: Annotated[
        int | None,
        typer.Option(
            ge=1, metavar="N", description="Use the backup with this number. Default: the last."
        ),
    ] = None,
    at: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", description=f"Use the last backup that began by this time, {HELP}."
        ),
    ] = None,
    only: Annotated[
        list[str] | None,
        typer.Option(
            metavar="OWNER/REPO",
            description="Restore only this repository, and no accounts. Repeatable.",
        ),
    ] = None,
    as_: Annotated[
        str | None,
        typer.Option(
            "--as", metavar="OWNER/NEW", description="With one --only: restore it under this name."
        ),
    ] = None,
    trust_names: Annotated[
        bool,
        typer.Option(
            "--trust-names",
            description=(
                "When restoring to another cluster: let its existing accounts and groups own the "
                "saved repositories whose owner has the same name."
            ),
        ),
    ] = False,
    accounts: Annotated[
        bool,
        typer.Option(
            "--accounts",
            description=(
                "After a rollback: overwrite accounts and rights with the saved ones. No "
                "repository is restored."
            ),
        ),
    ] = False,
    reopen: Annotated[
        bool,
        typer.Option(
            "--reopen",
            description=(
                "With an earlier backup: also restore the access that a later backup records as "
                "closed, such as disabled accounts, revoked tokens and public repositories."
            ),
        ),
    ] = False,
    consent: Consent = never_ask,
) -> dict[str, Any]:
    """Restore missing repositories from a backup. On a new cluster, also restore the accounts.
    Never overwrites a repository. Access that a later backup records as closed stays closed."""
    with restoring(
        url,
        path,
        output,
        number=number,
        at=None if at is None else given_time(at),
        only=only or (),
        new_name=as_,
        trust_names=trust_names,
        accounts=accounts,
        reopen=reopen,
        review=lambda removals: review(removals, output, consent),
        consent=consent,
    ) as report:
        result = report.as_json()
        output.result(result, report.text())
    report.check()
    return result

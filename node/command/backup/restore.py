"""``gitquorum restore``."""

from typing import Annotated, Any

import typer

from node.backup import restoring
from node.client.times import HELP, given_time
from node.command.backup.destination import BackupFolder
from node.command.options import NodeUrl
from node.command.output import Output


def restore(
    url: NodeUrl,
    path: BackupFolder,
    output: Output,
    *,
    number: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Which backup. Default: the last.")
    ] = None,
    at: Annotated[
        str | None, typer.Option(metavar="TIME", help=f"The last backup by this time, {HELP}.")
    ] = None,
    only: Annotated[
        list[str] | None,
        typer.Option(
            metavar="OWNER/REPO", help="Only this repository, and no accounts. Repeatable."
        ),
    ] = None,
    as_: Annotated[
        str | None,
        typer.Option(
            "--as", metavar="OWNER/NEW", help="With one --only: restore it under this name."
        ),
    ] = None,
    trust_names: Annotated[
        bool,
        typer.Option(
            "--trust-names",
            help=(
                "On another cluster: let its accounts and groups own the repositories "
                "under their names."
            ),
        ),
    ] = False,
    accounts: Annotated[
        bool,
        typer.Option(
            "--accounts",
            help=(
                "After a rollback: overwrite accounts and rights with the saved ones, "
                "and do no more."
            ),
        ),
    ] = False,
) -> dict[str, Any]:
    """Restore missing repositories from a backup, and on a new cluster the accounts.
    Never overwrites a repository."""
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
    ) as report:
        result = report.as_json()
        output.result(result, report.text())
    report.check()
    return result

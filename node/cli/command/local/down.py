"""``gitquorum down``: stops the local cluster, and says what ``--purge`` would delete."""

from collections.abc import Callable
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import Confirm
from node.cli.command.output import Output
from node.cli.command.previews import DryRun, show_dry_run
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import Home
from node.common.text.wording import counted
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.reset import former_data

NAMES_MAX = 10


def command(
    home: Home,
    output: Output,
    confirm: Confirm,
    purge: Annotated[
        bool,
        typer.Option("--purge", description="Also delete repositories, keys and configuration."),
    ] = False,
    dry_run: DryRun = False,
) -> None:
    """Stop all nodes and the cluster's own broker."""
    if dry_run and not purge:
        raise CommandError("--dry-run needs --purge; without it, down deletes nothing", Exit.USAGE)
    if dry_run:
        statement = _purge_statement(home) or f"There is no cluster in {home.folder}."
        show_dry_run(
            {"folder": str(home.folder), "repositories": _stored_names(home)}, [statement], output
        )
        return
    if purge:
        confirm_purge(home, output, confirm)
    output.result(down(home, output, purge=purge))


def confirm_purge(home: Home, output: Output, confirm: Callable[[str], None]) -> None:
    """States what a purge deletes, even where nobody is asked."""
    statement = _purge_statement(home)
    if statement:
        output.progress(statement)
        confirm("Delete it?")


def _stored_names(home: Home) -> list[str]:
    found = {
        f"{path.parent.name}/{path.stem}"
        for folder in home.node_folders
        for path in folder.glob("data/[!.]*/*.git")
    }
    return sorted(found - {str(ACCESS_REPOSITORY)})


def _purge_statement(home: Home) -> str:
    """Lists the data that a purge deletes. Returns an empty string if there is no data."""
    folders = home.node_folders
    if not folders:
        return ""
    aside = any(
        former_data(folder / "data") or any(folder.glob("data/.rescued/*.git-*"))
        for folder in folders
    )
    names = _stored_names(home)
    more = ", …" if len(names) > NAMES_MAX else ""
    listed = f" ({', '.join(names[:NAMES_MAX])}{more})" if names else ""
    also = "the repositories in .former and .rescued, " if aside else ""
    return (
        f"This permanently deletes the cluster in {home.folder}: "
        f"{counted(len(names), 'repository', 'repositories')}{listed}, "
        f"{also}the large files on its disks, "
        f"all accounts, and the keys and configuration of {counted(len(folders), 'node')}."
    )

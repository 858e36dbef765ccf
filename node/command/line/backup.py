"""``gitquorum backup …`` and ``gitquorum restore``"""

from pathlib import Path
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from node.command.line.options import At, Json, url_of
from node.command.output import Output

MEANT = {
    **dict.fromkeys(("list", "ls", "show", "check", "status"), "gitquorum backup verify FOLDER"),
    "create": "gitquorum backup FOLDER",
    "restore": "gitquorum restore FOLDER",
    "help": "gitquorum backup --help",
}
"""Likely mistaken subcommands. Treating one as a folder would copy all repositories there."""


class _Backups(TyperGroup):
    """``backup FOLDER`` is short for ``backup make FOLDER``."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if args and args[0] in MEANT:
            ctx.fail(f"Did you mean: {MEANT[args[0]]}? For a folder of that name, write ./{args[0]}")
        short = args and args[0] not in (*self.commands, "--help")
        return super().parse_args(ctx, ["make", *args] if short else args)


app = typer.Typer(
    cls=_Backups,
    help="Save all repositories and accounts in a folder: gitquorum backup FOLDER --keep 30.",
    no_args_is_help=True,
)

Folder = Annotated[Path, typer.Argument(help="The folder of backups.", metavar="FOLDER")]


@app.command()
def make(
    context: typer.Context,
    folder: Folder,
    keep: Annotated[int | None, typer.Option(min=1, metavar="N", help="Then remove all but the last N backups.")] = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Make a backup while the cluster runs; the word make may be left out. Copies only what the folder lacks."""
    from node.command.backup.backup import backup

    backup(url_of(context, node), folder, keep, Output(as_json))


@app.command()
def verify(folder: Folder, as_json: Json = False) -> None:
    """List the backups, and check every byte and signature. Needs no cluster. Exit code 1 if anything is damaged."""
    from node.command.backup.verify import verify as look

    look(folder, Output(as_json))


def restore(
    context: typer.Context,
    folder: Folder,
    number: Annotated[int | None, typer.Option(min=1, metavar="N", help="Which backup. Default: the last.")] = None,
    only: Annotated[
        list[str] | None, typer.Option(metavar="OWNER/REPO", help="Only this repository, and no accounts. Repeatable.")
    ] = None,
    as_: Annotated[
        str | None, typer.Option("--as", metavar="OWNER/NEW", help="With one --only: restore it under this name.")
    ] = None,
    trust_names: Annotated[
        bool,
        typer.Option(
            "--trust-names", help="On another cluster: let its accounts and groups own the repositories under their names."
        ),
    ] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Restore missing repositories from a backup, and on a new cluster also the accounts. Overwrites nothing."""
    from node.command.backup.restore import restore as bring_back

    bring_back(url_of(context, node), folder, Output(as_json), number=number, only=only or (), trust_names=trust_names, as_=as_)

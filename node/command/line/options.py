"""Options that many commands have, and what they mean: the cluster's folder, the node to ask, a confirmation."""

import sys
from dataclasses import dataclass
from typing import Annotated

import typer

from node.command.local.home import Home
from node.command.output import CommandError, Exit
from node.printable import printable_lines

Json = Annotated[bool, typer.Option("--json", help="Print the result as JSON on stdout. Progress goes to stderr.")]
NodeName = Annotated[str, typer.Argument(help="Id (node-2) or number (2) of a node.", metavar="NODE")]
RepoName = Annotated[str, typer.Argument(help="owner/name", metavar="OWNER/REPO")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
At = Annotated[
    str | None,
    typer.Option(
        "--node",
        envvar="GITQUORUM_NODE",
        help="Node to ask: id, number or http:// URL. Default: the first that answers.",
    ),
]


@dataclass(frozen=True, slots=True)
class Settings:
    """Options given before the command's name."""

    home: Home


def commands(help_: str) -> typer.Typer:
    return typer.Typer(help=help_, no_args_is_help=True)


def home_of(context: typer.Context) -> Home:
    chosen: Settings = context.obj
    return chosen.home


def url_of(context: typer.Context, node: str | None) -> str:
    """The node to ask."""
    from node.command.client import first_alive

    if node is not None and node.startswith(("http://", "https://")):
        return node.rstrip("/")
    cluster = home_of(context).load()
    return cluster.node(node).url if node is not None else first_alive(each.url for each in cluster.nodes)


def confirm(question: str, what: str) -> bool:
    """``what`` would happen. Raises ``CommandError`` (USAGE) if no answer can be read."""
    try:
        return typer.confirm(printable_lines(question), err=True)
    except typer.Abort as error:
        raise CommandError(f"no answer; to {what} without confirmation use --yes", Exit.USAGE) from error


def confirm_on_terminal(question: str, *, yes: bool) -> None:
    """For destructive commands that scripts may run without ``--yes``. Raises ``CommandError`` if the user declines."""
    interactive = all(stream and stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
    if interactive and not yes and not confirm(question, "continue"):
        raise CommandError("canceled; nothing was changed")

"""How a command states what it deletes.
``--dry-run`` prints the same statement as a real run, and stops there."""

from collections.abc import Iterable, Mapping
from typing import Annotated

import typer

from node.client.errors import CommandError, Exit
from node.client.rest import Body, NodeAnswer
from node.command.output import Output

DryRun = Annotated[bool, typer.Option("--dry-run", help="Only show what would be deleted.")]


def show_dry_run(result: Mapping[str, object], statement: Iterable[str], output: Output) -> None:
    output.result(
        {**result, "dry_run": True},
        "\n".join([*statement, "Nothing was changed, because this is a dry run."]),
    )


def preview_in(
    answer: NodeAnswer, failed: str, shape: type[Body], *, required: bool
) -> Body | None:
    """Returns a node's preview for a repository that exists. Nodes up to 0.6.0 have none. Unless it
    is ``required``, only a lack of rights is an error."""
    if required and answer.status == 404:
        raise CommandError("this node is too old for --dry-run: upgrade it", Exit.USAGE)
    if required or answer.ok or answer.status in (401, 403):
        return answer.require(failed, shape)
    return None


def size_text(size_bytes: int) -> str:
    if size_bytes >= 10**6:
        return f"{size_bytes / 1e6:,.1f} MB"
    return f"{size_bytes / 1e3:.0f} kB" if size_bytes >= 1000 else f"{size_bytes} B"

"""The ``rotate`` command that the groups ``ca``, ``hook`` and ``ssh`` share."""

from typing import Annotated, Literal

import typer

from node.command.line.options import Json, Yes, confirm, confirm_on_terminal, home_of
from node.command.output import CommandError, Exit, Output

Finish = Annotated[bool, typer.Option("--finish", help="Drop the old key, once all clients have the new one.")]
Now = Annotated[
    bool, typer.Option("--now", help="Replace the key without an overlap. Clients fail until they have the new one.")
]
CopyFrom = Annotated[str | None, typer.Option(metavar="NODE", help="Copy this node's keys to all nodes, and make no new key.")]


def add_rotate(app: typer.Typer, kind: Literal["ca", "hook", "ssh"], help_: str, question: str) -> None:
    """``question`` is asked before ``--finish``."""

    @app.command(help=f"{help_} Run it on a node's machine. It is safe to run again.")
    def rotate(
        context: typer.Context,
        finish: Finish = False,
        now: Now = False,
        copy_from: CopyFrom = None,
        yes: Yes = False,
        as_json: Json = False,
    ) -> None:
        from node.command.rotation.rotate import Rotation

        if finish + now + (copy_from is not None) > 1:
            raise CommandError("--finish, --now and --copy-from cannot be used together", Exit.USAGE)
        if finish:
            confirm_on_terminal(question, yes=yes)
        elif copy_from is not None:
            confirm_on_terminal(f"Overwrite the keys of all nodes with those of {copy_from}?", yes=yes)
        rotation = Rotation(kind, home_of(context), Output(as_json))
        if now:
            rotation.replace(lambda asked: yes or confirm(asked, "replace it"))
        elif finish:
            rotation.finish()
        elif copy_from is not None:
            rotation.copy_from(copy_from)
        else:
            rotation.begin()

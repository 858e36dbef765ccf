"""``gitquorum group …``"""

from typing import Annotated, Literal

import typer

from node.command.line.options import At, Json, Yes, commands, confirm, url_of
from node.command.output import Output

app = commands("Manage groups. A member's role applies to all of the group's repositories.")

Name = Annotated[str, typer.Argument(help="Name of the group.", metavar="GROUP")]
Account = Annotated[str, typer.Argument(help="Name of the account.", metavar="NAME")]
Role = Annotated[Literal["read", "write", "admin", "none"], typer.Argument(help="none removes the account from the group.")]


@app.command()
def add(context: typer.Context, name: Name, node: At = None, as_json: Json = False) -> None:
    """Add a group."""
    from node.command.access import groups

    groups.add(url_of(context, node), name, Output(as_json))


@app.command("list")
def list_(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """List groups and their members."""
    from node.command.access import groups

    groups.show_list(url_of(context, node), Output(as_json))


@app.command("set")
def set_(context: typer.Context, name: Name, account: Account, role: Role, node: At = None, as_json: Json = False) -> None:
    """Add a member, change a member's role, or remove a member."""
    from node.command.access import groups

    groups.set_member(url_of(context, node), name, account, role, Output(as_json))


@app.command()
def remove(context: typer.Context, name: Name, yes: Yes = False, node: At = None, as_json: Json = False) -> None:
    """Remove a group permanently. Asks for confirmation. The name cannot be reused."""
    from node.command.access import groups

    groups.remove(url_of(context, node), name, Output(as_json), lambda question: yes or confirm(question, "remove"))

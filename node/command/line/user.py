"""``gitquorum user …``"""

from typing import Annotated

import typer

from node.command.line.options import At, Json, Yes, commands, confirm, url_of
from node.command.output import Output

app = commands("Manage accounts for people and bots.")

Account = Annotated[str, typer.Argument(help="Name of the account.", metavar="NAME")]


@app.command()
def add(
    context: typer.Context,
    name: Account,
    admin: Annotated[bool, typer.Option("--admin", help="Make the account a cluster admin.")] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Add an account, and print its first token once."""
    from node.command.access import users

    users.add(url_of(context, node), name, Output(as_json), admin=admin)


@app.command("list")
def list_(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """List accounts, their tokens and groups."""
    from node.command.access import users

    users.show_list(url_of(context, node), Output(as_json))


@app.command()
def edit(
    context: typer.Context,
    name: Account,
    admin: Annotated[bool, typer.Option("--admin/--no-admin", help="Whether this is a cluster admin.")],
    node: At = None,
    as_json: Json = False,
) -> None:
    """Grant or revoke the cluster admin role."""
    from node.command.access import users

    users.edit(url_of(context, node), name, Output(as_json), admin=admin)


Issuer = Annotated[str, typer.Argument(help="Name of the issuer in node.toml.")]


@app.command()
def link(
    context: typer.Context,
    name: Account,
    issuer: Issuer,
    subject: Annotated[str, typer.Argument(help="The user's OIDC subject. A sign-in attempt without a link displays it.")],
    node: At = None,
    as_json: Json = False,
) -> None:
    """Link an account to a single sign-on (OIDC) identity."""
    from node.command.access import users

    users.link(url_of(context, node), name, issuer, subject, Output(as_json))


@app.command()
def unlink(context: typer.Context, name: Account, issuer: Issuer, node: At = None, as_json: Json = False) -> None:
    """Unlink a single sign-on identity. Keeps the account and its tokens."""
    from node.command.access import users

    users.link(url_of(context, node), name, issuer, None, Output(as_json))


@app.command()
def disable(context: typer.Context, name: Account, node: At = None, as_json: Json = False) -> None:
    """Disable an account."""
    from node.command.access import users

    users.disable(url_of(context, node), name, Output(as_json))


@app.command()
def enable(context: typer.Context, name: Account, node: At = None, as_json: Json = False) -> None:
    """Enable a disabled account."""
    from node.command.access import users

    users.enable(url_of(context, node), name, Output(as_json))


@app.command()
def remove(context: typer.Context, name: Account, yes: Yes = False, node: At = None, as_json: Json = False) -> None:
    """Remove an account and its tokens permanently. Asks for confirmation. The name cannot be reused."""
    from node.command.access import users

    users.remove(url_of(context, node), name, Output(as_json), lambda question: yes or confirm(question, "remove"))

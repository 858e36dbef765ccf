"""``gitquorum token …``"""

from typing import Annotated, Literal

import typer

from node.command.line.options import At, Json, Yes, commands, confirm, confirm_on_terminal, home_of, url_of
from node.command.output import CommandError, Exit, Output

app = commands("Manage access tokens: your own, unless --user or --repo is given.")

Name = Annotated[str, typer.Argument(help="Name of the token, for example laptop.", metavar="NAME")]
User = Annotated[str | None, typer.Option("--user", help="The token of another account.", metavar="NAME")]
Repo = Annotated[str | None, typer.Option("--repo", help="A token for one repository only, as for CI.", metavar="OWNER/REPO")]
Days = Annotated[
    int | None,
    typer.Option(
        min=0, max=36_500, help="Days until it expires; 0: never. Default: 365 for an account, never for a repository."
    ),
]
Minutes = Annotated[int | None, typer.Option(min=1, max=525_600, help="Minutes until it expires, instead of --days.")]
Refs = Annotated[
    list[str] | None,
    typer.Option("--refs", help="Write only these refs: main, 'bot/*' or 'refs/tags/v*'. Repeatable.", metavar="PATTERN"),
]


@app.command()
def create(
    context: typer.Context,
    name: Name,
    user: User = None,
    repo: Repo = None,
    read: Annotated[bool, typer.Option("--read", help="Read-only access: short for --may read.")] = False,
    may: Annotated[
        Literal["read", "write", "all"], typer.Option(help="Scope of the token. all includes settings and other tokens.")
    ] = "write",
    days: Days = None,
    minutes: Minutes = None,
    refs: Refs = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Create a token, and print it once."""
    from node.command.access import tokens

    url = url_of(context, node)
    wanted = "read" if read else may
    tokens.create(
        url, tokens.whose(url, user, repo), name, Output(as_json), may=wanted, days=days, minutes=minutes, refs=refs or ()
    )


@app.command("list")
def list_(context: typer.Context, user: User = None, repo: Repo = None, node: At = None, as_json: Json = False) -> None:
    """List tokens. Their secrets are not stored."""
    from node.command.access import tokens

    url = url_of(context, node)
    tokens.show_list(url, tokens.whose(url, user, repo), Output(as_json))


@app.command()
def rotate(
    context: typer.Context,
    name: Name,
    user: User = None,
    repo: Repo = None,
    days: Days = None,
    minutes: Minutes = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Replace a token. The old one works for another day."""
    from node.command.access import tokens

    url = url_of(context, node)
    tokens.rotate(url, tokens.whose(url, user, repo), name, Output(as_json), days=days, minutes=minutes)


@app.command()
def revoke(
    context: typer.Context,
    name: Annotated[str | None, typer.Argument(help="Name of the token.", metavar="[NAME]")] = None,
    user: User = None,
    repo: Repo = None,
    all_: Annotated[bool, typer.Option("--all", help="All tokens of that account or repository.")] = False,
    everybody: Annotated[
        bool, typer.Option("--everybody", help="With --all: revoke the tokens of every account and repository. Asks first.")
    ] = False,
    yes: Yes = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Revoke a token immediately."""
    from node.command.access import tokens

    if all_ == (name is not None) or (everybody and (not all_ or user or repo)):
        raise CommandError("name one token, or use --all, or --all --everybody", Exit.USAGE)
    url, output = url_of(context, node), Output(as_json)
    if everybody:
        tokens.revoke_everybodys(url, output, lambda question: yes or confirm(question, "revoke"))
        return
    holder = tokens.whose(url, user, repo)
    which = "all tokens" if name is None else f"the token {name}"
    confirm_on_terminal(f"Permanently revoke {which} of {holder.name}?", yes=yes)
    if name is None:
        tokens.revoke_all(url, holder, output)
    else:
        tokens.revoke(url, holder, name, output)


@app.command()
def operator(context: typer.Context, as_json: Json = False) -> None:
    """Print an operator's password for git. It needs a node's private key, but no account and no majority."""
    from node.command.access import tokens
    from node.command.credential_store import CredentialStore

    home = home_of(context)
    home.load()
    tokens.operator(CredentialStore(home).operator(), Output(as_json))

"""``gitquorum key …``"""

from pathlib import Path
from typing import Annotated

import typer

from node.command.line.options import At, Json, Yes, commands, confirm_on_terminal, url_of
from node.command.line.token import Refs
from node.command.output import Output

app = commands("Manage SSH keys: your own, unless --user or --repo is given.")

User = Annotated[str | None, typer.Option("--user", help="The key of another account.", metavar="NAME")]
Repo = Annotated[str | None, typer.Option("--repo", help="A deploy key: for one repository only.", metavar="OWNER/REPO")]


@app.command()
def add(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The public key, as ~/.ssh/id_ed25519.pub; - for standard input.")],
    name: Annotated[str | None, typer.Option(help="Name of the key. Default: the name of the file.")] = None,
    user: User = None,
    repo: Repo = None,
    read: Annotated[bool, typer.Option("--read", help="Read-only access.")] = False,
    days: Annotated[int | None, typer.Option(min=1, max=36_500, help="Days until it expires. Default: never.")] = None,
    refs: Refs = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Add a public key. It works on every node at once."""
    from node.command.access import keys, tokens

    key, url = keys.read(file), url_of(context, node)
    holder = tokens.whose(url, user, repo, "key")
    keys.add(
        url,
        holder,
        name or keys.name_of(file),
        key,
        Output(as_json),
        may="read" if read else "write",
        days=days,
        refs=refs or (),
    )


@app.command("list")
def list_(context: typer.Context, user: User = None, repo: Repo = None, node: At = None, as_json: Json = False) -> None:
    """List keys, with their fingerprints."""
    from node.command.access import keys, tokens

    url = url_of(context, node)
    keys.show_list(url, tokens.whose(url, user, repo, "key"), Output(as_json))


@app.command()
def remove(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the key.", metavar="NAME")],
    user: User = None,
    repo: Repo = None,
    yes: Yes = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Remove a key immediately, even for open connections."""
    from node.command.access import keys, tokens

    url = url_of(context, node)
    holder = tokens.whose(url, user, repo, "key")
    confirm_on_terminal(f"Remove the SSH key {name} of {holder.name}?", yes=yes)
    keys.remove(url, holder, name, Output(as_json))

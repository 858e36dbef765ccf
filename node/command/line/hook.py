"""``gitquorum hook …``"""

from typing import Annotated

import typer

from node.command.line.options import At, Json, Yes, commands, confirm_on_terminal, url_of
from node.command.output import Output

app = commands("Webhooks: tell a CI server or a chat that repositories have changed.")

Name = Annotated[str, typer.Argument(help="Name of the hook.", metavar="NAME")]
Url = Annotated[str, typer.Argument(help="Where events go. hook_targets in node.toml must list its origin.", metavar="URL")]
Repos = Annotated[
    list[str], typer.Option("--repos", help="acme/web, 'acme/*' or '*'. You need admin on it. Repeat it for more.")
]


@app.command()
def add(context: typer.Context, name: Name, url: Url, repos: Repos, node: At = None, as_json: Json = False) -> None:
    """Add a hook. Prints the secret of its signatures once."""
    from node.command import hooks

    hooks.add(url_of(context, node), name, url, repos, Output(as_json))


@app.command("list")
def list_(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """List your hooks, and why events wait. Cluster admins see all hooks."""
    from node.command import hooks

    hooks.show_list(url_of(context, node), Output(as_json))


@app.command("test")
def try_(context: typer.Context, name: Name, node: At = None, as_json: Json = False) -> None:
    """Send a test event, and show the receiver's answer."""
    from node.command import hooks

    hooks.test(url_of(context, node), name, Output(as_json))


@app.command()
def remove(context: typer.Context, name: Name, yes: Yes = False, node: At = None, as_json: Json = False) -> None:
    """Remove a hook. Events that wait are not sent."""
    from node.command import hooks

    confirm_on_terminal(f"Remove the webhook {name}, its secret and its undelivered events?", yes=yes)
    hooks.remove(url_of(context, node), name, Output(as_json))

"""``gitquorum hook …``"""

from typing import Annotated, Literal

import typer

from node.command.line.options import At, Json, Yes, commands, confirm_on_terminal, url_of
from node.command.line.rotation import add_rotate
from node.command.output import Output

app = commands("Manage webhooks, which notify other services of repository changes.")

Name = Annotated[str, typer.Argument(help="Name of the hook.", metavar="NAME")]
Url = Annotated[str, typer.Argument(help="URL of the receiver. hook_targets in node.toml must list its origin.", metavar="URL")]
Repos = Annotated[list[str], typer.Option("--repos", help="acme/web, 'acme/*' or '*'. Requires the admin role. Repeatable.")]
Format = Annotated[
    Literal["gitquorum", "github", "slack"],
    typer.Option("--format", help="github: GitHub's push and ping events. slack: a line of text for an incoming webhook."),
]


@app.command()
def add(
    context: typer.Context,
    name: Name,
    url: Url,
    repos: Repos,
    format_: Format = "gitquorum",
    node: At = None,
    as_json: Json = False,
) -> None:
    """Add a webhook, and print its signing secret once."""
    from node.command.access import hooks

    hooks.add(url_of(context, node), name, url, repos, Output(as_json), format_)


@app.command("list")
def list_(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """List your webhooks and their delivery status. Cluster admins see all webhooks."""
    from node.command.access import hooks

    hooks.show_list(url_of(context, node), Output(as_json))


@app.command("test")
def try_(context: typer.Context, name: Name, node: At = None, as_json: Json = False) -> None:
    """Send a test event, and show the receiver's response."""
    from node.command.access import hooks

    hooks.test(url_of(context, node), name, Output(as_json))


@app.command()
def remove(context: typer.Context, name: Name, yes: Yes = False, node: At = None, as_json: Json = False) -> None:
    """Remove a webhook and discard its pending events."""
    from node.command.access import hooks

    confirm_on_terminal(f"Remove the webhook {name}, its secret and its undelivered events?", yes=yes)
    hooks.remove(url_of(context, node), name, Output(as_json))


add_rotate(
    app,
    "hook",
    "Generate a new webhook key, and print each hook's new secret. Events carry both signatures until --finish.",
    "Delete the old webhook key? Receivers that lack their new secret will refuse events.",
)

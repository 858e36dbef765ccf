"""``gitquorum hook add | list | test | remove``: manages webhooks through the REST API."""

from typing import Annotated, Any, Literal

import typer

from node.access.hooks import hook_name
from node.command.client import get, request
from node.command.options import At, Confirm, NodeUrl, url_of
from node.command.output import CommandError, Exit, Output, table
from node.command.repo.repositories import parsed_name
from node.command.writes import settled, write

LIST_COMMAND = "gitquorum hook list"
TEST_S = 20.0
"""The timeout of a webhook test. It must exceed the node's own timeout for the receiver."""

Name = Annotated[str, typer.Argument(help="Name of the hook.", metavar="NAME")]
Url = Annotated[str, typer.Argument(help="URL of the receiver. hook_targets in node.toml must list its origin.", metavar="URL")]
Repos = Annotated[list[str], typer.Option("--repos", help="acme/web, 'acme/*' or '*'. Requires the admin role. Repeatable.")]
Format = Annotated[
    Literal["gitquorum", "github", "slack"],
    typer.Option("--format", help="github: GitHub's push and ping events. slack: a line of text for an incoming webhook."),
]


def add(url: NodeUrl, name: Name, receiver: Url, repos: Repos, output: Output, format_: Format = "gitquorum") -> None:
    """Add a webhook, and print its signing secret once."""
    wish = {"name": _checked(name), "url": receiver, "repos": [pattern.lower() for pattern in repos]}
    if format_ != "gitquorum":  # omit the default, because older nodes refuse the ``format`` field
        wish["format"] = format_
    try:
        made = settled(write(url, "POST", "/hooks", wish, check_with=LIST_COMMAND), f"the hook {name} was not added")
    except CommandError as error:
        if error.code is not Exit.UNKNOWN:
            raise
        raise CommandError(f"{error}; if the hook exists, remove and re-add it to get a new secret", Exit.UNKNOWN) from error
    lines = [
        f"{name} sends events of {', '.join(made['repos'])} to {made['target']}. Its receiver checks them with",
        f"  {made['secret']}      (shown once)",
        f"try it: gitquorum hook test {name}",
    ]
    if format_ == "slack":  # Slack does not check signatures
        lines[:2] = [f"{name} sends messages about {', '.join(made['repos'])} to {made['target']}"]
    output.result(made, "\n".join(lines))


def show_list(url: NodeUrl, output: Output) -> None:
    """List your webhooks and their delivery status. Cluster admins see all webhooks."""
    found: list[dict[str, Any]] = get(url, "/hooks").require("hooks cannot be listed")["hooks"]
    rows = [(each["name"], _target(each), " ".join(each["repos"]), each["by"], _state(each)) for each in found]
    output.result(found, table(("hook", "target", "repositories", "by", "state"), rows) if found else "you have no hooks")


def test(url: NodeUrl, name: Name, output: Output) -> None:
    """Send a test event, and show the receiver's response."""
    tested = request(url, "POST", f"/hooks/{_checked(name)}/test", timeout_s=TEST_S).require(f"the hook {name} was not tested")
    output.result(tested, f"{name}: {tested['detail']}" if tested["ok"] else None)
    if not tested["ok"]:
        raise CommandError(f"{name}: {tested['detail']}")


def remove(context: typer.Context, name: Name, output: Output, confirm: Confirm, node: At = None) -> None:
    """Remove a webhook and discard its pending events."""
    confirm(f"Remove the webhook {name}, its secret and its undelivered events?")
    url = url_of(context, node)
    settled(write(url, "DELETE", f"/hooks/{_checked(name)}", check_with=LIST_COMMAND), f"the hook {name} was not removed")
    output.result({"name": name, "removed": True}, f"removed {name}")


def _checked(name: str) -> str:
    parsed_name(hook_name, name)
    return name


def _target(hook: dict[str, Any]) -> str:
    format_ = hook.get("format", "gitquorum")
    return str(hook["target"]) + ("" if format_ == "gitquorum" else f" ({format_})")


def _state(hook: dict[str, Any]) -> str:
    waiting = f"{hook['waiting']} waiting for {hook['waited_s']:.0f} s" if hook["waiting"] else ""
    return ": ".join(filter(None, (waiting, hook["problem"]))) or ("ok" if hook.get("active", True) else "inactive")

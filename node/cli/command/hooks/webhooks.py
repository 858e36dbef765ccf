"""``gitquorum hook add | list | test | adopt | remove``: manages webhooks through the REST API."""

from collections.abc import Sequence
from typing import Annotated, Literal

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.hooks import listed_hooks
from node.cli.client.repositories import parsed_name
from node.cli.client.rest import request
from node.cli.client.writes import settled, write
from node.cli.command.hooks.patterns import warn_of_unmatched
from node.cli.command.options import At, Confirm, NodeUrl, url_of
from node.cli.command.output import Output, table
from node.common.answers.access import AccessChanged
from node.common.answers.hooks import HookMade, HookShown, HookTested
from node.common.text.wording import duration
from node.records.access.hooks.hook_events import EVENTS, PUSH
from node.records.access.hooks.hooks import hook_name
from node.records.access.protection.protect import full_pattern
from node.service.checks.webhooks import covered

LIST_COMMAND = "gitquorum hook list"
TEST_S = 30.0
"""The timeout of a webhook test. It must exceed the node's own timeout for the receiver."""

Name = Annotated[str, typer.Argument(description="Name of the hook.", metavar="NAME")]
Url = Annotated[
    str,
    typer.Argument(
        description="URL of the receiver. hook_targets in node.toml must list its origin.",
        metavar="URL",
    ),
]
Repos = Annotated[
    list[str],
    typer.Option(
        "--repos",
        metavar="PATTERN",
        description=(
            "The repositories to report on: acme/web, 'acme/*' or '*'. Requires the admin "
            "role on them. Repeatable."
        ),
    ),
]
Format = Annotated[
    Literal["gitquorum", "github", "slack"],
    typer.Option(
        "--format",
        description=(
            "The format of the events. github sends GitHub's payloads, and slack "
            "sends a line of text for an incoming webhook."
        ),
    ),
]
Refs = Annotated[
    list[str] | None,
    typer.Option(
        "--refs",
        description="Report only these refs: main, 'release/*' or 'refs/tags/v*'. Repeatable.",
        metavar="PATTERN",
    ),
]
Events = Annotated[
    list[str] | None,
    typer.Option(
        "--events",
        description=f"The events to send: {', '.join(EVENTS)}. The default is push. Repeatable.",
        metavar="EVENT",
    ),
]
Covered = Annotated[
    str,
    typer.Option(
        "--repo",
        description="List only the hooks that cover this repository.",
        metavar="OWNER/REPO",
    ),
]


def add(
    url: NodeUrl,
    name: Name,
    receiver: Url,
    repos: Repos,
    output: Output,
    format_: Format = "gitquorum",
    refs: Refs = None,
    events: Events = None,
) -> None:
    """Add a webhook, and print its signing secret once."""
    wish = {
        "name": checked_name(name),
        "url": receiver,
        "repos": [pattern.lower() for pattern in repos],
        "format": format_,
        "events": _checked_events(events or [PUSH]),
    }
    if refs:
        wish["refs"] = list(map(full_pattern, refs))
    try:
        made = settled(
            write(url, "POST", "/hooks", wish, check_with=LIST_COMMAND),
            f"the hook {name} was not added",
            HookMade,
        )
    except CommandError as error:
        if error.code is not Exit.UNKNOWN:
            raise
        raise CommandError(
            f"{error}; if the hook exists, remove and re-add it to get a new secret", Exit.UNKNOWN
        ) from error
    lines = [
        (
            f"{name} sends events of {', '.join(made['repos'])} to {made['target']}. "
            "Its receiver checks them with"
        ),
        f"  {made['secret']}      (shown once)",
        f"try it: gitquorum hook test {name}",
    ]
    if format_ == "slack":  # Slack does not check signatures
        lines[:2] = [f"{name} sends messages about {', '.join(made['repos'])} to {made['target']}"]
    output.result(made, "\n".join(lines))
    warn_of_unmatched(url, output, name, made["repos"], wish.get("refs", ()))


def show_list(url: NodeUrl, output: Output, repository: Covered = "") -> None:
    """List the webhooks of the repositories and owners that you administer, and their delivery
    status."""
    found = sorted(listed_hooks(url, repository), key=lambda each: each["name"])
    rows = [
        (each["name"], _target(each), covered(each), each["by"], _state(each)) for each in found
    ]
    none = f"you administer no hooks of {repository}" if repository else "you have no hooks"
    output.result(
        found, table(("hook", "target", "repositories", "by", "state"), rows) if found else none
    )


def test(url: NodeUrl, name: Name, output: Output) -> None:
    """Send a test event, and show the receiver's response."""
    tested = request(url, "POST", f"/hooks/{checked_name(name)}/test", timeout_s=TEST_S).require(
        f"the hook {name} was not tested", HookTested
    )
    output.result(tested, f"{name}: {tested['detail']}" if tested["ok"] else None)
    if not tested["ok"]:
        raise CommandError(f"{name}: {tested['detail']}")


def adopt(url: NodeUrl, name: Name, output: Output) -> None:
    """Take over a webhook from its creator, so that it runs again. It keeps sending to the address
    that its creator chose."""
    path = f"/hooks/{checked_name(name)}/adopt"
    settled(
        write(url, "POST", path, check_with=LIST_COMMAND),
        f"the hook {name} was not adopted",
        AccessChanged,
    )
    output.result(
        {"name": name, "adopted": True},
        f"adopted {name}; each repository's next event includes what it has missed",
    )


def remove(
    context: typer.Context, name: Name, output: Output, confirm: Confirm, node: At = None
) -> None:
    """Remove a webhook from the repositories that you administer, and discard its pending
    events."""
    confirm(f"Remove the webhook {name}, its secret and its undelivered events?")
    url = url_of(context, node)
    settled(
        write(url, "DELETE", f"/hooks/{checked_name(name)}", check_with=LIST_COMMAND),
        f"the hook {name} was not removed",
        AccessChanged,
    )
    output.result({"name": name, "removed": True}, f"removed {name}")


def checked_name(name: str) -> str:
    parsed_name(hook_name, name)
    return name


def _checked_events(options: Sequence[str]) -> list[str]:
    """An option may also list several events, separated by commas."""
    named = {each.strip() for option in options for each in option.split(",")}
    unknown = named.difference(EVENTS)
    if unknown:
        raise CommandError(
            f"there is no event {min(unknown)!r}: choose among {', '.join(EVENTS)}", Exit.USAGE
        )
    return [each for each in EVENTS if each in named]


def _target(hook: HookShown) -> str:
    """Adds the format and the events, unless they are the defaults."""
    format_ = hook["format"]
    events = hook["events"]
    choices = [] if format_ == "gitquorum" else [format_]
    if events != [PUSH]:
        choices.append(", ".join(events))
    return hook["target"] + (f" ({'; '.join(choices)})" if choices else "")


def _state(hook: HookShown) -> str:
    waiting = (
        f"{hook['waiting']} waiting for {duration(hook['waited_s'])}" if hook["waiting"] else ""
    )
    if waiting or hook["problem"]:
        return ": ".join(filter(None, (waiting, hook["problem"])))
    if not hook["repos"]:
        return "paused"
    return "ok" if hook["active"] else "inactive"

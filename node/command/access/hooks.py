"""``gitquorum hook add | list | test | remove``: webhooks, by REST."""

from collections.abc import Sequence
from typing import Any

from node.access.hooks import hook_name
from node.command.client import get, refuse, request
from node.command.output import CommandError, Exit, Output, table
from node.command.writes import settled, write
from node.protocol.model.names import NameRefused

LIST_COMMAND = "gitquorum hook list"
TEST_S = 20.0
"""Longer than a node waits for a receiver."""


def add(url: str, name: str, receiver: str, repos: Sequence[str], output: Output, format_: str = "gitquorum") -> dict[str, Any]:
    wish = {"name": _checked(name), "url": receiver, "repos": [pattern.lower() for pattern in repos]}
    if format_ != "gitquorum":  # older nodes refuse the field
        wish["format"] = format_
    try:
        made = settled(write(url, "POST", "/hooks", wish, check_with=LIST_COMMAND), f"the hook {name} was not added")
    except CommandError as error:
        if error.code is not Exit.UNKNOWN:
            raise
        raise CommandError(f"{error}; if the hook exists, remove it and add it again for a secret", Exit.UNKNOWN) from error
    lines = [
        f"{name} sends events of {', '.join(made['repos'])} to {made['target']}. Its receiver checks them with",
        f"  {made['secret']}      (shown once)",
        f"try it: gitquorum hook test {name}",
    ]
    if format_ == "slack":  # Slack does not check signatures
        lines[:2] = [f"{name} sends messages about {', '.join(made['repos'])} to {made['target']}"]
    output.result(made, "\n".join(lines))
    return made


def show_list(url: str, output: Output) -> list[dict[str, Any]]:
    answer = get(url, "/hooks")
    if not answer.ok:
        raise refuse(answer, "hooks cannot be listed")
    found: list[dict[str, Any]] = answer.body["hooks"]
    rows = [(each["name"], _target(each), " ".join(each["repos"]), each["by"], _state(each)) for each in found]
    output.result(found, table(("hook", "target", "repositories", "by", "state"), rows) if found else "you have no hooks")
    return found


def test(url: str, name: str, output: Output) -> dict[str, Any]:
    """Raises ``CommandError`` (FAILED) after the result if the receiver did not accept the event."""
    answer = request(url, "POST", f"/hooks/{_checked(name)}/test", timeout_s=TEST_S)
    if not answer.ok:
        raise refuse(answer, f"the hook {name} was not tested")
    tested: dict[str, Any] = answer.body
    output.result(tested, f"{name}: {tested['detail']}" if tested["ok"] else None)
    if not tested["ok"]:
        raise CommandError(f"{name}: {tested['detail']}")
    return tested


def remove(url: str, name: str, output: Output) -> None:
    settled(write(url, "DELETE", f"/hooks/{_checked(name)}", check_with=LIST_COMMAND), f"the hook {name} was not removed")
    output.result({"name": name, "removed": True}, f"removed {name}")


def _checked(name: str) -> str:
    try:
        hook_name(name)
    except NameRefused as error:
        raise CommandError(f"{name!r}: {error}", Exit.USAGE) from error
    return name


def _target(hook: dict[str, Any]) -> str:
    format_ = hook.get("format", "gitquorum")
    return str(hook["target"]) + ("" if format_ == "gitquorum" else f" ({format_})")


def _state(hook: dict[str, Any]) -> str:
    waiting = f"{hook['waiting']} waiting for {hook['waited_s']:.0f} s" if hook["waiting"] else ""
    return ": ".join(filter(None, (waiting, hook["problem"]))) or "ok"

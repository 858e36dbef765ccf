"""``gitquorum upgrade``: shows and raises the cluster level."""

from collections.abc import Sequence
from typing import Annotated

import typer
from rich.console import Group

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeSilent, get, refuse, request
from node.cli.command.options import At, Confirm, From, home_of, url_of
from node.cli.command.output import Output, table
from node.common.answers.members import UpgradeStatus
from node.protocol.levels import HIGHEST, LOWEST

PATH = "/-/upgrade"
FINALIZE_TIMEOUT_S = 20.0

_STATES = {
    "blocked": (
        "The cluster is at level {level}. "
        "Level {supported_level} needs every node up and running the new version."
    ),
    "ready": (
        "The cluster is at level {level}. To raise it to level {supported_level}, run: "
        "gitquorum upgrade finalize"
    ),
    "finalizing": (
        "The cluster is moving to level {supported_level}. "
        "It finishes once every node is up with the new version."
    ),
    "finalized": "The cluster is at level {level}, the highest that this version supports.",
}


def _urls(context: typer.Context, node: At) -> list[str]:
    home = home_of(context)
    if node is None and (home.exists or home.config.is_file()):
        return [each.url for each in home.load().nodes]
    return [url_of(context, node)]


def status(urls: Annotated[Sequence[str], From(_urls)], output: Output) -> None:
    """Show the version and level of every node, and whether the upgrade can be finalized."""
    _show(_survey(urls)[1], output)


def finalize(urls: Annotated[Sequence[str], From(_urls)], output: Output, confirm: Confirm) -> None:
    """Raise the cluster level, which enables the features of the new version.

    Every node must be up and run the new version. Afterwards no node can go back to an older one,
    so make a backup first. The command is safe to repeat. On a terminal it asks for confirmation.
    """
    url, state = _survey(urls)
    level = state["supported_level"]
    if state["state"] == "blocked":
        _show(state, output)
        obstacles = "; ".join(
            f"{each['node_id']}: {each['obstacle']}"
            for each in state["members"]
            if each["obstacle"]
        )
        raise CommandError(f"nothing was changed: {obstacles}")
    question = (
        f"At level {level}, no node can go back to an older version, "
        "except from a backup made before now. Finalize?"
    )
    if state["state"] == "ready":
        confirm(question)
        output.progress(f"raising the cluster from level {state['level']} to {level} …")
    try:
        answer = request(
            url, "POST", f"{PATH}/finalize", body={"level": level}, timeout_s=FINALIZE_TIMEOUT_S
        )
    except NodeSilent as error:
        code = Exit.UNKNOWN if error.sent else Exit.UNAVAILABLE
        raise CommandError(f"{error}; it is safe to run this command again", code) from error
    state = answer.require("cannot finalize the upgrade", UpgradeStatus)
    _show(state, output)
    if state["state"] != "finalized":
        raise CommandError(
            "the upgrade has not finished yet; follow it with: gitquorum upgrade status",
            Exit.UNKNOWN,
        )


def _survey(urls: Sequence[str]) -> tuple[str, UpgradeStatus]:
    """Fetches the upgrade state, preferably from an upgraded node, which knows the new level."""
    failures = []
    older = []
    for url in urls:
        try:
            answer = get(url, PATH)
        except NodeSilent as error:
            failures.append(str(error))
            continue
        state = answer.body_as(UpgradeStatus)
        if answer.ok and state["supported_level"] >= HIGHEST:
            return url, _corrected(state)
        if answer.ok:
            older.append((url, _corrected(state)))
        elif answer.status == 503:
            failures.append(f"{url}: {answer.reason}")
        else:
            raise refuse(answer, "cannot read the cluster level")
    if older:
        return older[0]
    raise CommandError("; ".join(failures), Exit.UNAVAILABLE)


def _corrected(state: UpgradeStatus) -> UpgradeStatus:
    """Corrects the state from a node that is not upgraded yet. It reports "finalized" even if other
    nodes support a higher level."""
    level = max(member["supported_level"] or LOWEST for member in state["members"])
    if state["state"] != "finalized" or level <= state["supported_level"]:
        return state
    members = []
    for member in state["members"]:
        if (member["supported_level"] or level) < level:
            obstacle = f"version {member['version']} does not support level {level}"
            members.append(member | {"obstacle": obstacle})
        else:
            members.append(member)
    return state | {"state": "blocked", "supported_level": level, "members": members}


def _show(state: UpgradeStatus, output: Output) -> None:
    rows = [
        (
            each["node_id"],
            each["version"],
            each["level"],
            each["prepared_level"],
            each["supported_level"],
            each["obstacle"],
        )
        for each in state["members"]
    ]
    columns = ("node", "version", "level", "prepared for", "supports", "problem")
    said = _STATES[state["state"]].format(
        level=state["level"], supported_level=state["supported_level"]
    )
    output.result(state, Group(table(columns, rows), "", said))

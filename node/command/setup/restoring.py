"""``setup --restore``: after the new cluster's first node has started, restores the backup and
invites the other machines."""

import shlex
from pathlib import Path
from typing import Any

from rich.console import RenderableType

from node.answers.members import NodeInvitation
from node.client.errors import CommandError
from node.command.backup.restore import restore
from node.command.cluster.nodes import call, survey
from node.command.local.home import ClusterNode
from node.command.output import Output
from node.command.setup.folder import Record


class StepOutput(Output):
    """The output of a command that runs as a step of ``setup``. Its result is only progress."""

    def result(self, data: Any, human: RenderableType | None = None) -> None:
        self.progress(str(human))


def restore_backup(node: ClusterNode, record: Record) -> CommandError | None:
    """Returns the error instead of raising it, because what was restored needs its copies in any
    case."""
    path = record.arguments["--restore"]
    number = int(record.arguments["--number"] or 0) or None
    try:
        restore(node.url, Path(path), StepOutput(), number=number)
    except CommandError as error:
        again = shlex.join(
            ("gitquorum", "restore", path, *(("--number", str(number)) if number else ()))
        )
        return CommandError(
            f"the node runs, but the restore is not complete: {error}. To continue it, run: "
            f"{again}",
            error.code,
        )
    return None


class Invited(NodeInvitation):
    url: str


def invite_others(node: ClusterNode, record: Record) -> list[Invited]:
    """Invites the machines of the lost cluster that have not joined yet."""
    listed = {
        value for each in survey(node.url)["nodes"] for value in (each["node_id"], each["url"])
    }
    return [
        Invited(
            **call(
                node.url,
                "POST",
                "/-/invitations",
                f"cannot invite {name}",
                NodeInvitation,
                {"node_id": name, "url": url},
            ),
            url=url,
        )
        for name, url in record.others.items()
        if listed.isdisjoint((name, url))
    ]

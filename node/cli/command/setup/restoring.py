"""``setup --restore``: after the new cluster's first node has started, restores the backup and
invites the other machines."""

from dataclasses import replace
from typing import Any

from rich.console import RenderableType

from node.cli.backup import Destination, is_encrypted
from node.cli.client.errors import CommandError, Exit
from node.cli.client.nodes import call, survey
from node.cli.command.backup.destination import destination_of
from node.cli.command.backup.restore import restore
from node.cli.command.options import StoreOptions
from node.cli.command.output import Output
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.setup.folder import Record
from node.cli.deploy.setup.plan import Founding, Plan
from node.common.answers.members import NodeInvitation

NOT_INVITED = (
    "the original cluster's other machines are not invited, because this one has a new URL and "
    "they may still be in use. Add machines with gitquorum node add, or run gitquorum setup again "
    "after the takeover"
)


class StepOutput(Output):
    """The output of a command that runs as a step of ``setup``. Its result is only progress."""

    def result(self, data: Any, human: RenderableType | None = None) -> None:
        self.progress(str(human))


def backups_at(text: str, store: StoreOptions) -> Destination:
    """A folder's path becomes absolute, because a later run may start elsewhere."""
    backups = destination_of(text, store)
    return replace(backups, name=str(backups.path.resolve())) if backups.path else backups


def restore_backup(node: ClusterNode, record: Record, plan: Plan | None) -> CommandError | None:
    """Returns the error instead of raising it, because what was restored needs its copies in any
    case."""
    backups = plan.backup if isinstance(plan, Founding) and plan.backup else _recorded(record)
    number = int(record.arguments["--number"] or 0) or None
    try:
        restore(node.url, backups, StepOutput(), number=number)
    except CommandError as error:
        again = f"gitquorum restore {backups.quoted}" + (f" --number {number}" if number else "")
        return CommandError(
            f"the node runs, but the restore is not complete: {error}. To continue it, run: "
            f"{again}",
            error.code,
        )
    return None


def _recorded(record: Record) -> Destination:
    """The record has neither a secret nor credentials, so only a plain folder can do without the
    options. Raises ``CommandError``."""
    backups = Destination(record.arguments["--restore"])
    if backups.path is None or is_encrypted(backups.path):
        raise CommandError(
            f"the restore from {backups} has not finished, and needs its options: "
            "repeat the whole command, with --restore",
            Exit.USAGE,
        )
    return backups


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

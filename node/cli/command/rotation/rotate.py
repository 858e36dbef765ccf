"""``gitquorum ca rotate``, ``hook rotate`` and ``ssh rotate``."""

from dataclasses import dataclass
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import Confirm, Consent, From, OwnedHome
from node.cli.command.output import Output
from node.cli.deploy.rotation.rotation import Rotation
from node.common.crypto.shared_keys import Kind

Finish = Annotated[
    bool,
    typer.Option("--finish", description="Drop the old key, once all clients have the new one."),
]
Now = Annotated[
    bool,
    typer.Option(
        "--now",
        description="Replace the key without an overlap. Clients fail until they have the new one.",
    ),
]
CopyFrom = Annotated[
    str | None,
    typer.Option(
        metavar="NODE", description="Copy this node's keys to all nodes, and make no new key."
    ),
]


@dataclass(frozen=True, slots=True)
class Step:
    """The rotation step selected on the command line."""

    home: OwnedHome
    output: Output
    confirm: Confirm
    consent: Consent
    finish: Finish = False
    now: Now = False
    copy_from: CopyFrom = None

    def run(self, kind: Kind, finish_question: str) -> None:
        if self.finish + self.now + (self.copy_from is not None) > 1:
            raise CommandError(
                "--finish, --now and --copy-from cannot be used together", Exit.USAGE
            )
        if self.finish:
            self.confirm(finish_question)
            Rotation(kind, self.home, self.output.result).finish()
        elif self.copy_from is not None:
            self.confirm(f"Overwrite the keys of all nodes with those of {self.copy_from}?")
            Rotation(kind, self.home, self.output.result).copy_from(self.copy_from)
        elif self.now:
            Rotation(kind, self.home, self.output.result).replace(self.consent)
        else:
            Rotation(kind, self.home, self.output.result).begin()


def rotate_ca(step: Annotated[Step, From(Step)]) -> None:
    """Generate a new CA. ca.pem lists both CAs until you run --finish. That step gives every node a
    new certificate.

    Run it on a node's machine. It is safe to run again.
    """
    step.run("ca", "Delete the old CA? Clients that lack the new ca.pem will refuse to connect.")


def rotate_hook(step: Annotated[Step, From(Step)]) -> None:
    """Generate a new webhook key, and print each hook's new secret. Until you run it with --finish,
    webhook-signature has a signature for each key, and GitHub's headers use only the old key.

    Run it on a node's machine. It is safe to run again."""
    step.run(
        "hook",
        "Delete the old webhook key? Receivers that lack their new secret will refuse events.",
    )


def rotate_ssh(step: Annotated[Step, From(Step)]) -> None:
    """Generate new host keys. Nodes announce both the old and the new keys until you run --finish,
    about 30 days later.

    Run it on a node's machine. It is safe to run again.
    """
    step.run(
        "ssh", "Delete the old host keys? Clients that lack the new ones will refuse to connect."
    )

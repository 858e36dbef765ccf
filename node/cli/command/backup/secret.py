"""``gitquorum backup new-secret``."""

import os
from pathlib import Path
from typing import Annotated

import typer

from node.cli.backup import new_secret
from node.cli.client.errors import CommandError, Exit
from node.cli.command.output import Output
from node.storage.files import fsync
from node.storage.gitignore import ignore_file

COMMENT = "# The secret of gitquorum's backups. Nobody can restore them without it.\n"


def create(
    file: Annotated[Path, typer.Argument(description="The file to create.", metavar="FILE")],
    output: Output,
) -> None:
    """Create the secret for encrypted backups. Keep a copy away from the cluster."""
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError as error:
        problem = f"{file} exists, and backups may need the secret in it: choose another name"
        raise CommandError(problem, Exit.USAGE) from error
    except OSError as error:
        raise CommandError(f"{file} cannot be created: {error.strerror}") from error
    try:
        with os.fdopen(descriptor, "w") as opened:
            ignore_file(file)
            opened.write(f"{COMMENT}{new_secret()}\n")
        fsync(file)
        fsync(file.parent)
    except OSError as error:
        file.unlink()
        raise CommandError(f"{file} cannot be written: {error.strerror}") from error
    output.result(
        {"file": str(file)},
        f"the secret is in {file}. Save a copy away from the cluster, such as in a password "
        "manager: nobody can restore the backups without it",
    )

"""``gitquorum node-key``: generates the key of a node whose configuration is written by hand."""

from pathlib import Path
from typing import Annotated

import typer

from node.cli.command.output import Output
from node.common.crypto.keys import write_private
from node.storage.gitignore import ignore_file


def node_key(
    file: Annotated[
        Path, typer.Argument(description="The file for the private key. It must not exist yet.")
    ],
    output: Output,
) -> None:
    """Generate a private key for a node, and print its public key."""
    public = write_private(file)
    ignore_file(file)
    output.result({"file": str(file), "public_key": public}, public)

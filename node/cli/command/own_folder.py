"""Prepares a command's context for its cluster folder: the credentials found there, and the
cluster's own CA."""

import os
from contextlib import suppress

import typer

from node.cli.client.connection import trust
from node.cli.client.rest import acting_with
from node.cli.command.options import Settings
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import Home
from node.cli.deploy.machine_node import NEED_THE_NODE, MachineNode


def use_folder(context: typer.Context, home: Home, *, named: bool) -> None:
    """Makes the command use the folder's credentials and certificate authority."""
    prefers_token = (
        isinstance(home, MachineNode)
        and not named
        and context.invoked_subcommand not in NEED_THE_NODE
    )
    context.obj = Settings(home, CredentialStore(home, prefers_token=prefers_token), named)
    context.with_resource(acting_with(context.obj.wallet))
    if os.path.isfile(home.file) and home.node_folders:
        with suppress(OSError):  # a folder of 0.9.0 lacks the file, and this user may only read it
            home.keep_out_of_git()
    if os.path.isfile(home.folder / "ca.pem"):
        context.with_resource(trust.trusting_own(home.folder / "ca.pem", home.has_node))

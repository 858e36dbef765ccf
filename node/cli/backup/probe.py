"""Checks that this process can write to a destination, and read what it has written."""

import secrets
from contextlib import suppress

from node.cli.backup.destination import Destination
from node.cli.backup.folder.opening import writing
from node.cli.backup.folder.records import Damaged
from node.cli.client.errors import CommandError
from node.common.ports.errors import BucketRefused


def probe_destination(destination: Destination) -> None:
    """Credentials that cannot delete leave one small object behind. Raises ``CommandError``."""
    name = f"partial/{secrets.token_hex(8)}.probe"
    with writing(destination) as folder:
        folder.records.create(name, b"probe\n")
        try:
            folder.records.read(name)
        except Damaged as error:
            raise CommandError(f"{folder} has not kept a new file: {error}") from error
        with suppress(BucketRefused):
            folder.records.delete(name)

"""Where a change of a schedule finds the bucket: as the options say, and otherwise as the
schedule does. The environment comes last, because it may be meant for another bucket."""

from dataclasses import replace

from node.cli.backup import Destination
from node.cli.command.backup.destination import destination_of
from node.cli.command.options import StoreOptions
from node.common.answers.backups import BucketLocation


def updated_destination(name: str, given: StoreOptions, stored: BucketLocation) -> Destination:
    """Raises ``CommandError``."""
    endpoint = given.s3_endpoint or stored.get("endpoint")
    options = replace(
        given,
        s3_endpoint=endpoint,
        s3_region=given.s3_region or stored.get("region"),
        s3_virtual_host=given.s3_virtual_host or stored.get("virtual_host", False),
        s3_role=given.s3_role or (stored.get("role", False) and not given.s3_credentials),
    )
    destination = destination_of(name, options)
    return replace(
        destination,
        endpoint=destination.endpoint if endpoint else None,
        ca=destination.ca or stored.get("ca", ""),
    )

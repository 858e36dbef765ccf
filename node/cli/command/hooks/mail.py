"""``gitquorum mail test``: tries a node's settings for mail through the REST API."""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import request
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output
from node.common.answers.mail import MailTested
from node.records.access.addresses import is_address

TEST_S = 45.0
"""It must exceed the node's own timeout for the mail server."""

Address = Annotated[str, typer.Argument(description="Where the mail goes.", metavar="ADDRESS")]


def test(url: NodeUrl, address: Address, output: Output) -> None:
    """Send a test mail from one node, and show the mail server's response. Needs a cluster
    admin."""
    if not is_address(address):
        raise CommandError(f"{address!r} is not an address like ada@example.org", Exit.USAGE)
    answered = request(url, "POST", "/-/mail/test", body={"to": address}, timeout_s=TEST_S)
    tested = answered.require("no mail was sent", MailTested)
    said = f"{tested['node_id']}: {tested['detail']}"
    output.result(tested, f"{said}; check that it reaches {address}" if tested["ok"] else None)
    if not tested["ok"]:
        raise CommandError(said)

"""``gitquorum access log``: shows who changed which right, and when.
It prints one line for each changed setting."""

from typing import Annotated
from urllib.parse import quote

import typer

from node.answers.access import AccessChange, AccessLog
from node.client.records import owner_name
from node.client.repositories import next_page
from node.client.rest import get
from node.command.options import NodeUrl
from node.command.output import Output, table
from node.common.text.access_records import words


def show(
    url: NodeUrl,
    account: Annotated[
        str | None,
        typer.Argument(help="Only changes made by or to this account.", metavar="NAME"),
    ],
    output: Output,
) -> list[AccessChange]:
    """Show the history of permission changes for everything you administer."""
    path: str | None = "/access/log" + (f"?account={quote(owner_name(account))}" if account else "")
    found: list[AccessChange] = []
    while path is not None:
        answer = get(url, path)
        found += answer.require("cannot read the access log", AccessLog)["changes"]
        path = next_page(answer.link)
    rows = [
        (each["at"][:19].replace("T", " "), each["actor"], each["record"], what)
        for each in found
        for what in ([each["problem"]] if each["problem"] else words(each["before"], each["after"]))
    ]
    columns = ("time (UTC)", "who", "record", "change")
    output.result(found, table(columns, rows) if found else "no change that you may see")
    return found

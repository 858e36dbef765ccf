"""``gitquorum tx show``: shows a push's outcome, each node's vote, a breakdown of its duration, and
which node settled it.

Any node can answer, because it queries the others.
"""

from typing import Annotated, Any
from urllib.parse import quote, urlencode

import typer
from rich.console import Group
from rich.table import Table
from rich.text import Text

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import get
from node.cli.client.transactions import address_parts
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output, facts, table
from node.common import timeline
from node.common.answers.history import TransactionState
from node.protocol.model.names import BadIdentifier, check_txn_id

_TABLES = ("votes", "phases_ms", "rejections")


def show(
    url: NodeUrl,
    transaction: Annotated[
        str,
        typer.Argument(
            description=(
                "The transaction's ID, as a push prints it. You can also give, in quotes, the URL "
                "that came with an unknown outcome."
            )
        ),
    ],
    output: Output,
    repo: Annotated[
        str | None,
        typer.Option(
            metavar="OWNER/REPO",
            description="With --base: the repository that is named in that URL.",
        ),
    ] = None,
    base: Annotated[
        int | None,
        typer.Option(
            ge=0,
            description=(
                "The value of base in that URL. With it, the outcome is found even after the "
                "transaction's record has expired."
            ),
        ),
    ] = None,
) -> TransactionState:
    """Show the outcome of a transaction, its votes, its timing, and the node that settled it."""
    # Extract only the id, repository and base. The node in the URL may be gone, so never send a
    # token to that address.
    if "/transactions/" in transaction:
        txn, repo, base = address_parts(transaction, repo, base)
    else:
        txn = transaction
    try:
        check_txn_id(txn)
    except BadIdentifier as error:
        raise CommandError(f"{txn!r}: {error}", Exit.USAGE) from error
    if (repo is None) != (base is None):
        raise CommandError(
            "--repo and --base must be used together; "
            "you can find their values in the transaction's URL",
            Exit.USAGE,
        )
    query = "" if repo is None else "?" + urlencode({"repo": repo, "base": base}, safe="/")
    body = get(url, f"/transactions/{quote(txn, safe='')}{query}").require(
        f"transaction {txn}", TransactionState
    )
    output.result(body, None if output.as_json else _human(body))
    return body


def _human(body: TransactionState) -> Group:
    parts: list[Any] = [facts({name: value for name, value in body.items() if name not in _TABLES})]
    if votes := body.get("votes"):
        parts += [
            "",
            table(
                ("voter", "vote", "reason"),
                [(v.get("node_id"), v.get("vote"), v.get("reason")) for v in votes],
            ),
        ]
    if rejections := body.get("rejections"):
        parts += [
            "",
            table(
                ("ref", "reason"), [(each.get("ref"), each.get("reason")) for each in rejections]
            ),
        ]
    if body.get("phases_ms"):
        parts += ["", _picture(body)]
        sentences = timeline.causes(body)
        if sentences:
            parts += ["", *map(Text, sentences)]
    return Group(*parts)


def _picture(body: TransactionState) -> Table:
    made = Table(box=None, pad_edge=False, header_style="bold")
    made.add_column("phase", no_wrap=True)
    made.add_column("time", justify="right", no_wrap=True)
    made.add_column(no_wrap=True, min_width=timeline.BAR_WIDTH)
    made.add_column(overflow="fold")
    for row in timeline.picture(body):
        made.add_row(*row)
    return made

"""``gitquorum audit``."""

import sqlite3
from datetime import datetime
from functools import partial
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import owner_name, repository_key
from node.cli.command.audit.writers import Csv, Json, Text
from node.cli.command.options import OwnedHome
from node.cli.command.output import Output
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.diagnose.audit.audit import AuditFilter, patiently, proofs_for, records_of, write
from node.cli.diagnose.audit.former import file_in
from node.cli.diagnose.audit.lines import Writer
from node.cli.diagnose.journals import reading
from node.common.period import Period
from node.common.platform.encryption import encrypted
from node.common.ports.errors import StorageError
from node.config import StoredConfig
from node.storage.node_list import load_nodes


def audit(
    home: OwnedHome,
    output: Output,
    since: Annotated[
        datetime | None, typer.Option(description="Only changes from this time on (UTC).")
    ] = None,
    until: Annotated[
        datetime | None, typer.Option(description="Only changes before this time (UTC).")
    ] = None,
    quick: Annotated[
        bool,
        typer.Option(
            "--quick", description="Read and verify only the time of --since and --until."
        ),
    ] = False,
    account: Annotated[
        str | None,
        typer.Option(description="Only changes made by or to this account.", metavar="NAME"),
    ] = None,
    repo: Annotated[
        str | None,
        typer.Option(
            description="Only this repository, and the rights and rules that have governed it.",
            metavar="OWNER/REPO",
        ),
    ] = None,
    node: Annotated[
        str | None,
        typer.Option(
            description=(
                "Node whose disk is read (id or number). Default: the first node on this machine."
            )
        ),
    ] = None,
    members: Annotated[
        list[str] | None,
        typer.Option(
            description=(
                "Members of the cluster at an earlier time, if they have changed. Repeatable."
            ),
            metavar="NODE,…",
        ),
    ] = None,
    as_csv: Annotated[bool, typer.Option("--csv", description="Print the changes as CSV.")] = False,
) -> None:
    """Show who wrote what, when and from which node, and check the nodes' signatures."""
    if as_csv and output.as_json:
        raise CommandError("--csv and --json cannot be used together", Exit.USAGE)
    if quick and not (since or until):
        raise CommandError("--quick needs --since or --until", Exit.USAGE)
    wanted = AuditFilter(
        Period.of(since, until),
        quick=quick,
        account=owner_name(account) if account else "",
        repository=repository_key(repo) if repo else "",
    )
    writer = _writer(as_csv=as_csv, as_json=output.as_json)
    earlier = [each.split(",") for each in members or ()]
    place = _audited_node(home, node)
    config = StoredConfig.from_file(place.config)
    try:
        with reading(config.data_dir) as journal, records_of(config.data_dir) as read:
            disk = {"node": place.id, "encrypted": encrypted(config.data_dir)}
            flaws = write(
                journal,
                proofs_for(config, load_nodes(config.data_dir), earlier, output),
                patiently(read) if journal.in_use else read,
                wanted,
                writer,
                disk,
                output,
                partial(file_in, config.data_dir),
            )
    except (OSError, StorageError, sqlite3.Error) as error:
        raise CommandError(
            f"the journal of {place.id} cannot be read: {error}; try another node with --node"
        ) from error
    if flaws:
        raise CommandError(
            f"{flaws} entries on {place.id} failed verification; check another node with --node. "
            "If every node lacks a record, see: gitquorum manual reference/access#lost-records"
        )


def _audited_node(home: Home, node: str | None) -> ClusterNode:
    cluster = home.load()
    if node is not None:
        return cluster.node(node)
    for place in cluster.nodes:
        if place.config.is_file():
            return place
    raise CommandError(
        "no node configuration found: run this command on a node's machine", Exit.NOT_FOUND
    )


def _writer(*, as_csv: bool, as_json: bool) -> Writer:
    if as_csv:
        return Csv()
    return Json() if as_json else Text()

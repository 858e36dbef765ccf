"""``gitquorum access lost``: lists the lost archives of old access records.
``--accept`` stops them from being reported."""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError
from node.cli.client.rest import request
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output, table
from node.common.answers.lost_archives import LostArchive, LostArchives

PATH = "/-/lost-archives"
TIMEOUT_S = 600.0
"""The node reads every archive before it answers."""


def lost(
    url: NodeUrl,
    output: Output,
    *,
    accept: Annotated[
        bool,
        typer.Option(
            "--accept",
            description="Give them up for good, and keep what is left. Requires an operator.",
        ),
    ] = False,
) -> None:
    """List the archives of old access records that no node has intact.
    Exits with 1 if there are any."""
    with output.waiting("reading the archives …"):
        found = _ask(url, "GET", PATH, "cannot check the archives")
    if accept:
        with output.waiting("saving what is left …"):
            found = [loss for each in found for loss in _accept(url, each)]
    rows = list(map(_row, found))
    shown = table(("archive", "versions", "records lost"), rows)
    output.result(found, shown if found else "no archive is lost, apart from accepted losses")
    if found and accept:
        output.progress("the loss is accepted; 'audit' and 'access log' still name those records")
    elif any(each.get("former") for each in found):
        raise CommandError(
            "history from before a restore is lost: restore again, from a backup that has it\n"
            "otherwise an operator can run: gitquorum access lost --accept"
        )
    elif found and not any(each["records_lost"] for each in found):
        raise CommandError(
            "archives are damaged, but no record is lost, and the nodes will rebuild them\n"
            "to do that now, an operator can run: gitquorum access lost --accept"
        )
    elif found:
        raise CommandError(
            "archives are lost: if an old disk or a snapshot has them, "
            "see: gitquorum manual reference/access#lost-records\n"
            "otherwise an operator can run: gitquorum access lost --accept"
        )


def _row(archive: LostArchive) -> tuple[str, str, str]:
    name = archive["sha256"][:16]
    if archive.get("former"):
        return name, "before a restore", "all"
    versions = f"{archive['first_version']} to {archive['last_version']}"
    return name, versions, f"{archive['records_lost']:,} of {archive['records']:,}"


def _accept(url: str, archive: LostArchive) -> list[LostArchive]:
    return _ask(url, "DELETE", f"{PATH}/{archive['sha256']}", "the loss was not accepted")


def _ask(url: str, method: str, path: str, failure: str) -> list[LostArchive]:
    answer = request(url, method, path, timeout_s=TIMEOUT_S)
    return answer.require(failure, LostArchives)["archives"]

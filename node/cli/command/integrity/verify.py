"""``gitquorum verify``.

The exit code is 0 if every scrub ran to its end without finding damage, and all replicas agree. It
is 1 if damage was found (repaired or not), if something could not be checked, or if the replicas
differ.
"""

from typing import Annotated, Any

import typer
from rich.console import Group

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import ById, WholeCluster
from node.cli.command.output import Output, table
from node.cli.diagnose.verify import Compared, Scrubbed, is_consistent, verify_cluster

DIFFERENCES_SHOWN = 50


def verify(
    home: WholeCluster,
    name: Annotated[
        str | None,
        typer.Argument(
            description="The repository to check. Default: everything.", metavar="OWNER/REPO"
        ),
    ],
    output: Output,
    *,
    by_id: ById = False,
) -> None:
    """Check everything that the nodes store, and repair damage.
    Exits with 1 if any damage was found, or a check did not finish."""
    if by_id and name is None:
        raise CommandError("--id needs the ID of a repository", Exit.USAGE)
    nodes, replicas = verify_cluster(home, name, output, by_id=by_id, keep=output.as_json)

    has_findings = any(
        node["reports"] or node["problem"] or node["skipped"] or node["interruption"]
        for node in nodes
    )
    clean = not has_findings and all(each["agree"] for each in replicas)
    result = {"clean": clean, "nodes": nodes, "repositories": replicas}
    output.result(result, None if output.as_json else _human(nodes))
    if not clean:
        raise CommandError(_verdict(nodes, replicas))


def _verdict(nodes: list[Scrubbed], replicas: list[Compared]) -> str:
    parts = [f"{node['id']}: {node['problem']}" for node in nodes if node["problem"]]
    reports = [report for node in nodes for report in node["reports"]]
    unrepaired = [report for report in reports if report["problem"]]
    if reports:
        parts.append(f"damage found: {len(reports)}, repaired: {len(reports) - len(unrepaired)}")
    parts += [
        f"{node['id']} could not check {node['skipped']}: try again"
        for node in nodes
        if node["skipped"]
    ]
    parts += [
        f"the scrub of {node['id']} ended in an error: {node['interruption']}"
        for node in nodes
        if node["interruption"]
    ]
    differing = [each for each in replicas if not each["agree"]]
    for each in differing[:DIFFERENCES_SHOWN]:
        silent = ", ".join(
            replica["node_id"] for replica in each["replicas"] if replica["version"] is None
        )
        if silent and is_consistent(each["replicas"]):
            parts.append(f"{each['repo_id']}: not compared with {silent}")
        else:
            parts.append(f"{each['repo_id']}: the replicas differ")
    if len(differing) > DIFFERENCES_SHOWN:
        parts.append(
            f"and {len(differing) - DIFFERENCES_SHOWN:,} more repositories, which --json lists"
        )
    return "; ".join(parts)


def _human(nodes: list[Scrubbed]) -> Group:
    rows = [
        (
            node["id"],
            node["repositories"],
            len(node["reports"]),
            sum(not r["problem"] for r in node["reports"]),
            node["problem"] or node["interruption"],
        )
        for node in nodes
    ]
    parts: list[Any] = [table(("node", "checked", "damaged", "repaired", "problem"), rows)]
    found = [
        (
            node["id"],
            report["reference"] or "the journal's file",
            "; ".join(report["found"]),
            report["problem"] or "repaired",
        )
        for node in nodes
        for report in node["reports"]
    ]
    if found:
        parts += ["", table(("node", "repository", "found", "result"), found)]
    return Group(*parts)

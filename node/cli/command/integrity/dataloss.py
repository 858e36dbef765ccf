"""``gitquorum dataloss``: shows what would be lost if the cluster continued with only the reachable
nodes."""

from itertools import islice
from typing import Any

from rich.console import Group

from node.cli.client.errors import CommandError
from node.cli.command.options import WholeCluster
from node.cli.command.output import Output, table
from node.cli.diagnose.dataloss import SHOWN_MAX, Source, possible_loss
from node.common.text.wording import counted

ROWS_MAX = 1000
"""How many repositories the table of versions shows."""


def dataloss(home: WholeCluster, output: Output) -> None:
    """Show what would be lost if the cluster continued with the reachable nodes.
    Changes nothing."""
    result, sources = possible_loss(home.load().nodes)
    output.result(result, None if output.as_json else _human(result))
    if result["lost"] or result["undecided"] or not result["certain"]:
        raise CommandError(_verdict(result, sources))


def _verdict(result: dict[str, Any], sources: list[Source]) -> str:
    parts = []
    if result["lost"]:
        count = sum(len(repository["lost"]) for repository in result["repositories"])
        parts.append(
            f"{counted(count, 'ref')} would be lost if the cluster continued with the reachable "
            "nodes: start the others instead"
        )
    if result["undecided"]:
        count = sum(len(repository["undecided"]) for repository in result["repositories"])
        parts.append(
            f"changes that only an unreachable node has accepted have moved "
            f"{counted(count, 'ref')}: they may have been acknowledged"
        )
    if not result["certain"]:
        blind = ", ".join(
            source.id
            for source in sources
            if source.how == "nothing" or source.forgot or source.unrestored
        )
        parts.append(f"pushes that only {blind} held cannot be listed: there may have been some")
        references = (each["reference"] for each in result["repositories"] if not each["certain"])
        unsure = list(islice(references, SHOWN_MAX + 1))
        if unsure and any(each["certain"] for each in result["repositories"]):
            more = " and more: --json" if len(unsure) > SHOWN_MAX else ""
            parts.append(f"this concerns {', '.join(unsure[:SHOWN_MAX])}{more}")
    return "; ".join(parts)


def _human(result: dict[str, Any]) -> Group:
    rows = [
        (node["id"], node["source"], node["repositories"], node["problem"])
        for node in result["nodes"]
    ]
    parts: list[Any] = [table(("node", "source", "repositories", "reason"), rows), ""]
    places = [
        (
            repo["reference"],
            repo["version"],
            *(f"v{r['version']}" if r["version"] else "–" for r in repo["replicas"]),
        )
        for repo in islice(result["repositories"], ROWS_MAX)
    ]
    heads = [node["id"] for node in result["nodes"] if node["source"] != "nothing"]
    parts.append(table(("repository", "kept version", *heads), places))
    if (count := len(result["repositories"])) > ROWS_MAX:
        parts.append(f"… and {count - ROWS_MAX} more: --json")
    for kind, place, fate, no_oid in (
        ("lost", "only on", "would be lost", "deleted"),
        ("undecided", "accepted on", "may have been acknowledged", "–"),
    ):
        if result[kind]:
            refs = (
                (repo["reference"], each) for repo in result["repositories"] for each in repo[kind]
            )
            found = [
                (repo, e["node_id"], e["ref"], e["oid"] or no_oid, e["kept"] or "–")
                for repo, e in islice(refs, SHOWN_MAX)
            ]
            parts += ["", table(("repository", place, "ref", fate, "would stay"), found)]
            more = sum(1 for _ in refs)
            if more:
                parts.append(f"… and {more} more: --json")
    return Group(*parts)

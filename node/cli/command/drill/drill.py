"""``gitquorum drill``: its options, and the table of its rounds."""

from typing import Annotated, Any

import typer
from rich.console import Group

from node.cli.command.options import Consent
from node.cli.command.output import Output, table
from node.cli.deploy.local.home import Home
from node.cli.diagnose.drill.drill import Plan, drill, targets_of
from node.cli.diagnose.drill.round import DrillLimits

COLUMNS = (
    "fault",
    "node",
    "result",
    "pushes",
    "availability",
    "first push",
    "serves",
    "current",
    "in doubt",
)


def command(
    home: Home,
    output: Output,
    consent: Consent,
    rounds: Annotated[
        int | None,
        typer.Option(
            description=(
                "How often to inject each fault. Each round hits the next node. Default: once for "
                "each node."
            )
        ),
    ] = None,
    only: Annotated[
        str | None,
        typer.Option(description="Faults to inject: kill,pause,partition.", metavar="FAULTS"),
    ] = None,
    hold: Annotated[
        float, typer.Option(metavar="SECONDS", description="How long each fault lasts.")
    ] = 5.0,
    url: Annotated[
        list[str] | None,
        typer.Option(
            description=(
                "URL of a node of a remote cluster. Give it once for each node. Only partitions "
                "can be injected there."
            ),
            metavar="URL",
        ),
    ] = None,
    token: Annotated[
        str,
        typer.Option(
            envvar="GITQUORUM_DRILL_TOKEN",
            description="The nodes' drill_token. Not needed for a local cluster.",
        ),
    ] = "",
    deadline: Annotated[
        float,
        typer.Option(
            metavar="SECONDS",
            description=(
                "The cluster's prepare_timeout_s. The drill's time limits are multiples of it."
            ),
        ),
    ] = 2.0,
    recovery: Annotated[
        float,
        typer.Option(
            metavar="SECONDS", description="How soon after a fault a node must be current again."
        ),
    ] = 30.0,
) -> None:
    """Kill, pause and partition one node at a time while pushes continue. Each fault is undone. Use
    it on a staging cluster."""
    plan = Plan.of(rounds, only, hold, DrillLimits(deadline_s=deadline, current_s=recovery))
    result, code = drill(home, targets_of(home, url or (), token), plan, output, consent)
    output.result(result, None if output.as_json else human(result))
    if code:
        raise typer.Exit(code)


# ---------------------------------------------------------------- before and after


def human(result: dict[str, Any]) -> Group:
    """Formats one row per round, followed by the problems and the result of the proof."""
    proof = result["proof"]
    lines: list[Any] = [table(COLUMNS, [_row(seen) for seen in result["rounds"]]), ""]
    for seen in result["rounds"]:
        lines += [
            f"{seen['fault']} {seen['node']}: {problem}"
            for problem in (*seen["problems"], *seen["failures"])
        ]
    lines += [f"proof: {problem}" for problem in proof["problems"]]
    if not proof["problems"]:
        lines.append(
            f"{proof['acknowledged']} acknowledged pushes: all on every node; "
            f"{len(proof['replicas'])} clones by stock git are identical, git fsck passed"
        )
    lines += [f"left out: {kind}: {reason}" for kind, reason in result["left_out"].items()]
    if not result["removed"]:
        lines.append(
            f"{result['repository']} is still there: gitquorum repo delete {result['repository']}"
        )
    lines.append("PASSED" if result["ok"] else "FAILED")
    return Group(*lines)


def _row(seen: dict[str, Any]) -> tuple[object, ...]:
    doubts = [doubt["ms"] for doubt in seen["in_doubt"] if doubt["ms"] is not None]
    share = seen["availability"]
    return (
        seen["fault"],
        seen["node"],
        "passed" if seen["ok"] else "failed",
        f"{seen['acknowledged']}/{seen['attempts']}",
        "" if share is None else f"{share * 100:.1f} %",
        _seconds(seen["first_push_ms"]),
        _seconds(seen["serves_ms"]),
        _seconds(seen["current_ms"]),
        f"{len(seen['in_doubt'])}, at most {_seconds(max(doubts))}" if doubts else "none",
    )


def _seconds(ms: float | None) -> str:
    return "" if ms is None else f"{ms / 1000:.2f} s"

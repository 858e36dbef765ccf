"""The names of the columns, and the tables that a run prints."""

from collections.abc import Iterable, Mapping
from statistics import median

from bench.real.cases import BLOCK, CREATE, IN_BLOCKS
from bench.real.lone import Costs
from bench.real.meter import Cell
from bench.real.ratios import TURNS_MIN, Comparison, compare, ratio

PLAIN = "http-backend"
PASSWORD = "password"
GITEA = "gitea"
ONE_NODE = "one-node"
IN_TURN = "in-turn"

LEGEND = f"""{PLAIN}: git http-backend without a password; {PASSWORD}: with one; \
{ONE_NODE}, {IN_TURN}: gitquorum, through
one node or all three; before:…, before-2:…: the same, from other checkouts. \
In the SSH row, {PLAIN} and {PASSWORD}
use HTTP, and `git init` creates their repositories. \
In the rows with TLS, {PLAIN} is behind nginx with TLS. In those
with sshd, OpenSSH takes its place. For a large file, its time is that of a download from nginx."""

Cells = Mapping[str, Mapping[str, Cell]]
Fleets = Mapping[int, Mapping[str, Mapping[str, float]]]


def changes(cells: Cells) -> dict[str, dict[str, Comparison]]:
    """Divides this checkout's times by those of the other checkouts, by row and by the other
    checkout's column."""
    found: dict[str, dict[str, Comparison]] = {}
    for name, row in cells.items():
        for column, before in row.items():
            after = column.partition(":")[2]
            if after:
                rounds_per_turn = BLOCK if name.startswith(IN_BLOCKS) else 1
                found.setdefault(name, {})[column] = compare(
                    row[after].seconds, before.seconds, rounds_per_turn
                )
    return found


def report(cells: Cells, fleets: Fleets, costs: Costs, columns: Iterable[str]) -> str:
    def table(title: str, rows: Mapping[str, Mapping[str, object]]) -> str:
        return _table(title, rows, columns)

    ratios = {name: _divided(row, PLAIN) for name, row in cells.items()}
    if GITEA in cells.get(CREATE, {}):
        ratios[f"create, divided by {GITEA}"] = _divided(cells[CREATE], GITEA)
    times = {
        name: {column: _milliseconds(cell) for column, cell in row.items()}
        for name, row in cells.items()
    }
    processor = {
        name: {column: _processor(cell) for column, cell in row.items()}
        for name, row in cells.items()
    }
    busiest = {name: _busiest(row) for name, row in cells.items() if name != CREATE}
    tables = [
        table("Time (median, ms)", times),
        table(
            f"Time, divided by that of {PLAIN} (median of the rounds' ratios; below 1 is faster)",
            ratios,
        ),
        table(
            "Time of this checkout, divided by that before (95% interval, "
            f"from {TURNS_MIN} turns on)",
            changes(cells),
        ),
        table("Processor time of clients + servers (mean, ms)", processor),
        table(f"Processor time of the busiest node, divided by that of {PLAIN}", busiest),
        table(
            "Costs on all nodes together, "
            "including deferred work (the CPU time of a push is above idle)",
            costs,
        ),
        table("Pushes a second, including the clones", _of_fleets(fleets, "pushes_per_s")),
        table("p99 of a push, s", _of_fleets(fleets, "p99_s")),
        table("Refused pushes", _of_fleets(fleets, "refused")),
        table("Peak memory of a node, MiB", _of_fleets(fleets, "node_mib", without=PLAIN)),
    ]
    return "\n\n".join(filter(None, [LEGEND, *tables])) + "\n"


def _table(title: str, rows: Mapping[str, Mapping[str, object]], columns: Iterable[str]) -> str:
    """Leaves out empty rows and columns. Returns an empty string if nothing is left."""
    used = [column for column in columns if any(column in row for row in rows.values())]
    lines = [
        ["", *used],
        *(
            [name, *(str(row.get(column, "-")) for column in used)]
            for name, row in rows.items()
            if row
        ),
    ]
    first, *widths = (max(map(len, texts)) for texts in zip(*lines, strict=True))
    padded = [
        "   ".join([name.ljust(first), *map(str.rjust, texts, widths, strict=True)])
        for name, *texts in lines
    ]
    return "\n".join([title, *padded]) if used else ""


def _divided(row: Mapping[str, Cell], by: str) -> dict[str, str]:
    return {
        column: f"{ratio(cell.seconds, row[by].seconds):.2f}"
        for column, cell in row.items()
        if column != by
    }


def _milliseconds(cell: Cell) -> str:
    return f"{1000 * median(cell.seconds):,.0f}"


def _processor(cell: Cell) -> str:
    return "+".join(
        f"{1000 * seconds / len(cell.seconds):.0f}"
        for seconds in (cell.client_cpu_s, cell.server_cpu_s)
    )


def _busiest(row: Mapping[str, Cell]) -> dict[str, str]:
    plain_s = row[PLAIN].server_cpu_s
    return {
        column: f"{cell.busiest_cpu_s / plain_s:.2f}"
        for column, cell in row.items()
        if cell.busiest_cpu_s
    }


def _of_fleets(fleets: Fleets, key: str, without: str = "") -> dict[str, dict[str, str]]:
    return {
        f"fleet of {clients}": {
            column: f"{figures[key]:g}" for column, figures in found.items() if column != without
        }
        for clients, found in fleets.items()
    }

"""Replays the last commits of a repository with stock git, against gitquorum, ``git http-backend`` and Gitea.

    make bench REPOSITORY=~/flask
    .venv/bin/python -m bench.real --repository ~/git --only first --before ../old-checkout

Clusters have three nodes, RabbitMQ, access rights and default settings. Nothing else should run meanwhile.
"""

import argparse
import json
import shutil
import sys
import tempfile
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from dataclasses import asdict
from pathlib import Path
from statistics import median

from bench.real import servers
from bench.real.cases import CREATE, PUSHES_EACH, Cases
from bench.real.history import History
from bench.real.meter import Cell
from tests.support.cluster.backend import http_backend
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import machine
from tests.support.values.ssh import new_key

PLAIN, PASSWORD, GITEA, ONE_NODE, IN_TURN = "http-backend", "password", "gitea", "one-node", "in-turn"
PARTS = ("first", "push", "create", "ssh", "protected", "shallow", "pushers", "fleet")
BACKEND_WORKERS = 64

LEGEND = f"""{PLAIN}: git http-backend without a password; {PASSWORD}: with one; {ONE_NODE}, {IN_TURN}: gitquorum, through
one node or all three; before, before-2, …: as {IN_TURN}, from other checkouts. In the SSH row, {PLAIN} and {PASSWORD}
use HTTP, and `git init` creates their repositories."""


def main() -> int:
    options = _options()
    pushes, rounds, few = options.pushes, options.rounds, max(options.pushes // 3, 1)
    needs = {"push": pushes, "ssh": few, "protected": few, "shallow": rounds, "pushers": rounds * PUSHES_EACH}
    fleets: dict[int, dict[str, dict[str, float]]] = {}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-bench-")))
        history = History(folder, options.repository.resolve(), sum(needs.get(part, 0) for part in options.only))
        _progress("starting the servers")
        cases = Cases(history, _start(stack, folder, options))
        _progress("first")
        cases.first()
        for part, case, count in (
            ("push", cases.push_and_fetch, pushes),
            ("create", cases.create, pushes),
            ("ssh", cases.ssh, few),
            ("protected", cases.protected, few),
            ("shallow", cases.shallow, rounds),
            ("pushers", cases.pushers, rounds),
        ):
            if part in options.only:
                _progress(part)
                case(count)
        for clients in options.fleet if "fleet" in options.only else ():
            _progress(f"fleet of {clients}")
            fleets[clients] = cases.fleet(clients, (PLAIN, IN_TURN, *_before(options)))
    cells = cases.meter.cells
    (sys.stderr if options.json else sys.stdout).write(_report(cells, fleets, _before(options)))
    for column, count in cases.refused.items():
        sys.stderr.write(f"{column} refused {count} of the concurrent pushes\n")
    if options.json:
        rows = {row: {column: asdict(cell) for column, cell in columns.items()} for row, columns in cells.items()}
        sys.stdout.write(json.dumps({"rows": rows, "fleets": fleets, "refused": cases.refused, **machine()}) + "\n")
    return int(bool(cases.refused) or any(figures["refused"] for columns in fleets.values() for figures in columns.values()))


def _start(stack: ExitStack, folder: Path, options: argparse.Namespace) -> dict[str, servers.Server]:
    key, wanted = new_key(folder / "id"), options.servers
    backend = stack.enter_context(http_backend(folder / "backend", BACKEND_WORKERS))
    found = {PLAIN: servers.of_backend(backend, password=False)}
    if PASSWORD in wanted:
        found[PASSWORD] = servers.of_backend(backend, password=True)
    if GITEA in wanted and options.gitea:
        found[GITEA] = servers.of_gitea(stack.enter_context(gitea(options.gitea)), key)
    for column, checkout in _before(options).items():
        found[column] = stack.enter_context(servers.cluster(options.broker, key, checkout.resolve(), far=options.far))(3)
    through = stack.enter_context(servers.cluster(options.broker, key, far=options.far))
    return found | {column: through(nodes) for column, nodes in ((ONE_NODE, 1), (IN_TURN, 3)) if column in wanted}


def _before(options: argparse.Namespace) -> dict[str, Path]:
    return {f"before-{number}".removesuffix("-1"): checkout for number, checkout in enumerate(options.before, start=1)}


def _report(
    cells: Mapping[str, Mapping[str, Cell]], fleets: Mapping[int, Mapping[str, Mapping[str, float]]], before: Iterable[str]
) -> str:
    columns = [
        name for name in (PLAIN, PASSWORD, GITEA, *before, ONE_NODE, IN_TURN) if any(name in row for row in cells.values())
    ]

    def line(first: str, others: Mapping[str, str]) -> str:
        return f"{first:28}" + "".join(f"{others.get(column, '-'):>16}" for column in columns)

    head = line("", {column: column for column in columns})
    lines = [LEGEND, f"\nTime, divided by that of {PLAIN} (median; below 1 is faster)", head]
    for name, row in cells.items():
        ratios = {column: f"{_ratio(cell, row[PLAIN]):.2f}" for column, cell in row.items()}
        lines.append(line(name, ratios | {PLAIN: f"{1000 * median(row[PLAIN].seconds):,.0f} ms"}))
    if GITEA in (row := cells.get(CREATE, {})):
        lines.append(
            line(f"create, divided by {GITEA}", {name: f"{_ratio(cell, row[GITEA]):.2f}" for name, cell in row.items()})
        )
    lines += ["\nProcessor time of clients + servers (mean, ms)", head]
    lines += [line(name, {column: _processor(cell) for column, cell in row.items()}) for name, row in cells.items()]
    lines += [f"\nProcessor time of the busiest node, divided by that of {PLAIN}", head]
    for name, row in cells.items():
        plain_s = row[PLAIN].server_cpu_s
        busiest = {column: f"{cell.busiest_cpu_s / plain_s:.2f}" for column, cell in row.items() if cell.busiest_cpu_s}
        lines += [line(name, busiest)] if busiest and name != CREATE else []
    for what, key in (
        ("Pushes a second, including the clones", "pushes_per_s"),
        ("p99 of a push, s", "p99_s"),
        ("Refused pushes", "refused"),
    ):
        lines += [f"\n{what}"] if fleets else []
        for clients, found in fleets.items():
            lines.append(line(f"fleet of {clients}", {column: f"{figures[key]:g}" for column, figures in found.items()}))
    if fleets:
        peaks = {column: f"{figures['node_mib']:g}" for column, figures in [*fleets.values()][-1].items() if column != PLAIN}
        lines += ["", line("Peak memory of a node, MiB", peaks)]
    return "\n".join(lines) + "\n"


def _ratio(cell: Cell, plain: Cell) -> float:
    return median(own / other for own, other in zip(cell.seconds, plain.seconds, strict=True))


def _processor(cell: Cell) -> str:
    return "+".join(f"{1000 * seconds / len(cell.seconds):.0f}" for seconds in (cell.client_cpu_s, cell.server_cpu_s))


def _progress(what: str) -> None:
    sys.stderr.write(f"{what} …\n")


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError("must be 1 or more")
    return int(text)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.real", description=__doc__, epilog=LEGEND, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    columns, here = (PASSWORD, GITEA, ONE_NODE, IN_TURN), Path(__file__).parents[2]
    parser.add_argument("--repository", type=Path, default=here, help="a folder or a bundle (this checkout)")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the parts to run; first always runs")
    parser.add_argument("--servers", nargs="+", choices=columns, default=columns, help=f"the columns beside {PLAIN} (all)")
    parser.add_argument("--before", type=Path, nargs="+", default=(), metavar="CHECKOUT", help="also measure their nodes")
    parser.add_argument("--far", action="store_true", help="put 80 ms and 100 Mbit/s between the nodes")
    parser.add_argument("--gitea", default=shutil.which("gitea"), metavar="PROGRAM", help="(from PATH, if it is installed)")
    parser.add_argument("--broker", choices=("local", "direct"), default="local", help="direct: without RabbitMQ (local)")
    parser.add_argument(
        "--pushes", type=_positive, default=60, help="single pushes and creations; a third as many for SSH and protection (60)"
    )
    parser.add_argument("--rounds", type=_positive, default=5, help="of shallow clones and of concurrent pushers (5)")
    parser.add_argument("--fleet", type=_positive, nargs="+", default=(1, 8, 32, 128), metavar="CLIENTS", help="(1 8 32 128)")
    parser.add_argument("--json", action="store_true", help="every measurement; the tables go to standard error")
    options = parser.parse_args()
    if not options.repository.exists():
        parser.error(f"{options.repository} does not exist")
    for checkout in options.before:
        if not (checkout / "node/__main__.py").is_file():
            parser.error(f"{checkout} is not a checkout of gitquorum")
    return options


if __name__ == "__main__":
    sys.exit(main())

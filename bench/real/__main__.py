"""Replays the last commits of a repository with stock git, against gitquorum, ``git http-backend`` and Gitea.

    make bench REPOSITORY=~/flask
    .venv/bin/python -m bench.real --repository ~/git --only first --before ../old-checkout

The parts farm and blobless are a build farm: 16 clients clone each new commit at once, with depth 1 or without blobs.
Clusters have three nodes, RabbitMQ, access rights and default settings. Nothing else should run meanwhile.
"""

import argparse
import json
import shutil
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import asdict
from pathlib import Path

from bench.real import servers
from bench.real.cases import PUSHES_EACH, Cases
from bench.real.history import History
from bench.real.report import GITEA, IN_TURN, LEGEND, ONE_NODE, PASSWORD, PLAIN, changes, report
from tests.support.cluster.backend import http_backend
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import machine
from tests.support.values.ssh import new_key

PARTS = ("first", "push", "create", "ssh", "protected", "shallow", "farm", "blobless", "pushers", "fleet")
NODES_USED = {ONE_NODE: 1, IN_TURN: 3}
BACKEND_WORKERS = 64


def main() -> int:
    options = _options()
    pushes, rounds, few = options.pushes, options.rounds, max(options.pushes // 3, 1)
    needs = {"push": pushes, "ssh": few, "protected": few, "pushers": rounds * PUSHES_EACH}
    needs |= dict.fromkeys(("shallow", "farm", "blobless"), rounds)
    fleets: dict[int, dict[str, dict[str, float]]] = {}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-bench-")))
        history = History(folder, options.repository.resolve(), sum(needs.get(part, 0) for part in options.only))
        _progress("starting the servers")
        columns = _start(stack, folder, options)
        cases = Cases(history, columns)
        _progress("first")
        cases.first()
        for part, case, count in (
            ("push", cases.push_and_fetch, pushes),
            ("create", cases.create, pushes),
            ("ssh", cases.ssh, few),
            ("protected", cases.protected, few),
            ("shallow", cases.shallow, rounds),
            ("farm", cases.farm, rounds),
            ("blobless", cases.blobless, rounds),
            ("pushers", cases.pushers, rounds),
        ):
            if part in options.only:
                _progress(part)
                case(count)
        for clients in options.fleet if "fleet" in options.only else ():
            _progress(f"fleet of {clients}")
            fleets[clients] = cases.fleet(clients, [column for column in columns if column.endswith((PLAIN, IN_TURN))])
    cells = cases.meter.cells
    (sys.stderr if options.json else sys.stdout).write(report(cells, fleets, columns))
    for column, count in cases.refused.items():
        sys.stderr.write(f"{column} refused {count} of the concurrent pushes\n")
    if options.json:
        found = {"rows": cells, "changes": changes(cells), "fleets": fleets, "refused": cases.refused, **machine()}
        sys.stdout.write(json.dumps(found, default=asdict) + "\n")
    return int(bool(cases.refused) or any(figures["refused"] for fleet in fleets.values() for figures in fleet.values()))


def _start(stack: ExitStack, folder: Path, options: argparse.Namespace) -> dict[str, servers.Server]:
    key, wanted = new_key(folder / "id"), options.servers
    backend = stack.enter_context(http_backend(folder / "backend", BACKEND_WORKERS))
    found = {PLAIN: servers.of_backend(backend, password=False)}
    if PASSWORD in wanted:
        found[PASSWORD] = servers.of_backend(backend, password=True)
    if GITEA in wanted:
        found[GITEA] = servers.of_gitea(stack.enter_context(gitea(options.gitea)), key)
    checkouts = {f"before-{number}".removesuffix("-1") + ":": path.resolve() for number, path in enumerate(options.before, 1)}
    for prefix, checkout in (*checkouts.items(), ("", None)):
        through = stack.enter_context(servers.cluster(options.broker, key, checkout, far=options.far))
        found |= {prefix + column: through(nodes) for column, nodes in NODES_USED.items() if column in wanted}
    return found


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
    installed = shutil.which("gitea") or shutil.which("gitea", path=Path(sys.prefix, "gitea", "bin"))
    parser.add_argument("--repository", type=Path, default=here, help="a folder or a bundle (this checkout)")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the parts to run; first always runs")
    parser.add_argument("--servers", nargs="+", choices=columns, help=f"the columns beside {PLAIN} (all)")
    parser.add_argument("--before", type=Path, nargs="+", default=(), metavar="CHECKOUT", help="compare with their nodes")
    parser.add_argument("--far", action="store_true", help="put 80 ms and 100 Mbit/s between the nodes")
    parser.add_argument("--gitea", default=installed, metavar="PROGRAM", help="(from PATH, or else where `make gitea` puts it)")
    parser.add_argument("--broker", choices=("local", "direct"), default="local", help="direct: without RabbitMQ (local)")
    parser.add_argument(
        "--pushes", type=_positive, default=60, help="single pushes and creations; a third as many for SSH and protection (60)"
    )
    parser.add_argument("--rounds", type=_positive, default=6, help="of each kind of clone, and of concurrent pushers (6)")
    parser.add_argument("--fleet", type=_positive, nargs="+", default=(1, 8, 32, 128), metavar="CLIENTS", help="(1 8 32 128)")
    parser.add_argument("--json", action="store_true", help="every measurement; the tables go to standard error")
    options = parser.parse_args()
    if not options.repository.exists():
        parser.error(f"{options.repository} does not exist")
    for checkout in options.before:
        if not (checkout / "node/__main__.py").is_file():
            parser.error(f"{checkout} is not a checkout of gitquorum")
    if options.servers is None:
        options.servers = [column for column in columns if column != GITEA or options.gitea]
        if not options.gitea:
            sys.stderr.write("Gitea is not installed, so its column is left out. `make gitea` installs it.\n")
    elif GITEA in options.servers and not options.gitea:
        parser.error("Gitea is not installed: run `make gitea`, or pass --gitea PROGRAM")
    return options


if __name__ == "__main__":
    sys.exit(main())

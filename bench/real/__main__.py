"""Replays the last commits of a repository with stock git, against gitquorum, ``git http-backend``
and Gitea.

    make bench REPOSITORY=~/flask
    .venv/bin/python -m bench.real --repository ~/git --only first --before ../old-checkout
    .venv/bin/python -m bench.real --before ../old-checkout --servers in-turn --pushes 30 \\
        --only push lone own large

The parts farm and blobless are a build farm: 16 clients clone each new commit at once, with depth 1
or without blobs. Clusters have three nodes, RabbitMQ, access rights and default settings. Nothing
else should run meanwhile.

These parts run only if --only names them. The last four use other clusters, as `gitquorum init
--url` makes them for production: with TLS, mutual TLS and no broker.

    lone    the syncs and CPU time that a push costs the nodes, with all deferred work (needs a C
            compiler)
    own     many clients, each pushing to a repository of its own
    tls     push and fetch over TLS, against nginx
    sshd    push and fetch over SSH, against OpenSSH's sshd (needs that program)
    tags    push and fetch in a repository with many tags, over the transports of the two parts
            above, or else TLS
    large   upload and download of a large file over TLS, against a download from nginx (needs curl)
"""

import argparse
import json
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import asdict
from pathlib import Path

from bench.real import servers, sites
from bench.real.cases import PUSHES_EACH, Cases
from bench.real.history import History
from bench.real.lone import LINGER_S, Costs, LonePushes
from bench.real.meter import SETTLE_S_MAX, Meter
from bench.real.production import SSHD, TLS, Production
from bench.real.report import GITEA, IN_TURN, LEGEND, ONE_NODE, PASSWORD, PLAIN, changes, report
from tests.support.cluster.backend import http_backend
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import machine
from tests.support.cluster.slow_syncs import SyncLog
from tests.support.cluster.tls_cluster import create_authority
from tests.support.cluster.wall_clock import compiler
from tests.support.values.ssh import new_key

PARTS = (
    "first",
    "push",
    "create",
    "ssh",
    "protected",
    "shallow",
    "farm",
    "blobless",
    "pushers",
    "fleet",
)
PRODUCTION = ("tls", "sshd", "tags", "large")
NODES_USED = {ONE_NODE: 1, IN_TURN: 3}
BACKEND_WORKERS = 64


def main() -> int:
    options = _options()
    pushes = options.pushes
    rounds = options.rounds
    few = options.few
    only = options.only
    needs = {
        "push": pushes,
        "ssh": few,
        "protected": few,
        "pushers": rounds * PUSHES_EACH,
        "lone": 1 + few + pushes,
    }
    needs |= dict.fromkeys(("shallow", "farm", "blobless"), rounds)
    fleets: dict[int, dict[str, dict[str, float]]] = {}
    costs: Costs = {}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-bench-")))
        history = History(folder, options.repository, sum(needs.get(part, 0) for part in only))
        key = new_key(folder / "id")
        syncs = SyncLog(folder) if "lone" in only else None
        _progress("starting the servers")
        columns = _start(stack, folder, key, syncs.environment if syncs else {}, options)
        secure = _start_sites(stack, folder, key, options) if set(only) & set(PRODUCTION) else {}
        meter = Meter(
            {
                name: [*each.pids, *(secure[name].pids if name in secure else ())]
                for name, each in columns.items()
            },
            options.settle,
        )
        cases = Cases(history, columns, meter)
        _progress("first")
        cases.first()
        idle_since = time.monotonic()
        _production(Production(folder, options.repository, secure, meter), options)
        if syncs:
            _progress("lone")
            clusters = [
                {name: each for name, each in columns.items() if name.endswith(used)}
                for used in NODES_USED
            ]
            costs = LonePushes(history, syncs, options.linger).measure(
                clusters, idle_since, few, pushes
            )
            cases.catch_up()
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
            if part in only:
                _progress(part)
                case(count)
        for clients in options.fleet if "fleet" in only else ():
            _progress(f"fleet of {clients}")
            fleets[clients] = cases.fleet(
                clients, [column for column in columns if column.endswith((PLAIN, IN_TURN))]
            )
        if "own" in only:
            _progress("own")
            cases.own_repositories(options.owners, max(rounds // 3, 1))
    cells = meter.cells
    (sys.stderr if options.json else sys.stdout).write(report(cells, fleets, costs, columns))
    for column, count in cases.refused.items():
        sys.stderr.write(f"{column} refused {count} of the concurrent pushes\n")
    if options.json:
        found = {
            "rows": cells,
            "changes": changes(cells),
            "fleets": fleets,
            "costs": costs,
            "refused": cases.refused,
        }
        sys.stdout.write(json.dumps(found | machine(), default=asdict) + "\n")
    return int(
        bool(cases.refused)
        or any(figures["refused"] for fleet in fleets.values() for figures in fleet.values())
    )


def _production(production: Production, options: argparse.Namespace) -> None:
    transports = [name for part, name in (("tls", TLS), ("sshd", SSHD)) if part in options.only]
    for transport in transports:
        _progress(transport)
        production.small(transport, options.pushes)
    if "tags" in options.only:
        _progress("tags")
        for transport in transports or [TLS]:
            production.tagged(transport, options.tags, options.few)
    if "large" in options.only:
        _progress("large")
        production.large(options.large_mib, max(options.rounds // 2, 1))


def _start(
    stack: ExitStack,
    folder: Path,
    key: str,
    environment: dict[str, str],
    options: argparse.Namespace,
) -> dict[str, servers.Server]:
    wanted = options.servers
    backend = stack.enter_context(http_backend(folder / "backend", BACKEND_WORKERS))
    found = {PLAIN: servers.of_backend(backend, password=False)}
    if PASSWORD in wanted:
        found[PASSWORD] = servers.of_backend(backend, password=True)
    if GITEA in wanted:
        found[GITEA] = servers.of_gitea(stack.enter_context(gitea(options.gitea)), key)
    for prefix, source in _checkouts(options).items():
        through = stack.enter_context(
            servers.cluster(options.broker, key, environment | source, far=options.far)
        )
        found |= {
            prefix + column: through(nodes)
            for column, nodes in NODES_USED.items()
            if column in wanted
        }
    return found


def _start_sites(
    stack: ExitStack, folder: Path, key: str, options: argparse.Namespace
) -> dict[str, sites.Site]:
    create_authority(folder)
    found: dict[str, sites.Site] = {
        PLAIN: stack.enter_context(
            sites.bare(folder, BACKEND_WORKERS, key if "sshd" in options.only else "")
        )
    }
    for prefix, source in _checkouts(options).items():
        through = stack.enter_context(sites.cluster(folder, source))
        found |= {
            prefix + column: through(nodes)
            for column, nodes in NODES_USED.items()
            if column in options.servers
        }
    return found


def _checkouts(options: argparse.Namespace) -> dict[str, dict[str, str]]:
    """Returns the variables that select each checkout's source, by the prefix of its columns.
    This checkout is the last."""
    before = {
        f"before-{number}".removesuffix("-1") + ":": path
        for number, path in enumerate(options.before, 1)
    }
    return {prefix: {"PYTHONPATH": str(path.resolve())} for prefix, path in before.items()} | {
        "": {}
    }


def _progress(what: str) -> None:
    sys.stderr.write(f"{what} …\n")


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError("must be 1 or more")
    return int(text)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.real",
        description=__doc__,
        epilog=LEGEND,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    columns = (PASSWORD, GITEA, ONE_NODE, IN_TURN)
    here = Path(__file__).parents[2]
    installed = shutil.which("gitea") or shutil.which(
        "gitea", path=Path(sys.prefix, "gitea", "bin")
    )
    parser.add_argument(
        "--repository", type=Path, default=here, help="a folder or a bundle (this checkout)"
    )
    parser.add_argument(
        "--only",
        nargs="+",
        choices=(*PARTS, "lone", "own", *PRODUCTION),
        default=PARTS,
        help="the parts to run; first always runs",
    )
    parser.add_argument(
        "--servers", nargs="+", choices=columns, help=f"the columns beside {PLAIN} (all)"
    )
    parser.add_argument(
        "--before",
        type=Path,
        nargs="+",
        default=(),
        metavar="CHECKOUT",
        help="compare with their nodes",
    )
    parser.add_argument(
        "--far", action="store_true", help="put 80 ms and 100 Mbit/s between the nodes"
    )
    parser.add_argument(
        "--gitea",
        default=installed,
        metavar="PROGRAM",
        help="(from PATH, or else where `make gitea` puts it)",
    )
    parser.add_argument(
        "--broker",
        choices=("local", "direct"),
        default="local",
        help="direct: without RabbitMQ (local)",
    )
    parser.add_argument(
        "--pushes",
        type=_positive,
        default=60,
        help=(
            "single pushes and creations; a third as many for ssh, protected, "
            "tags and 1 s apart (60)"
        ),
    )
    parser.add_argument(
        "--rounds",
        type=_positive,
        default=6,
        help="of clones and pushers; half for large, a third for own (6)",
    )
    parser.add_argument(
        "--owners", type=_positive, default=60, metavar="CLIENTS", help="of the part own (60)"
    )
    parser.add_argument("--tags", type=_positive, default=50_000, help="of the part tags (50000)")
    parser.add_argument(
        "--large-mib",
        type=_positive,
        default=400,
        metavar="MIB",
        help="the size of the large file (400)",
    )
    parser.add_argument(
        "--linger",
        type=_positive,
        default=LINGER_S,
        metavar="SECONDS",
        help=f"how long lone waits for deferred work ({LINGER_S})",
    )
    parser.add_argument(
        "--settle",
        type=_positive,
        default=SETTLE_S_MAX,
        metavar="SECONDS",
        help=f"how long a round may wait for the machine to become idle ({SETTLE_S_MAX})",
    )
    parser.add_argument(
        "--fleet",
        type=_positive,
        nargs="+",
        default=(1, 8, 32, 128),
        metavar="CLIENTS",
        help="(1 8 32 128)",
    )
    parser.add_argument(
        "--json", action="store_true", help="every measurement; the tables go to standard error"
    )
    options = parser.parse_args()
    if not options.repository.exists():
        parser.error(f"{options.repository} does not exist")
    options.repository = options.repository.resolve()
    options.few = max(options.pushes // 3, 1)
    if "lone" in options.only and not compiler():
        parser.error("the part lone needs a C compiler")
    for checkout in options.before:
        if not (checkout / "node/__main__.py").is_file():
            parser.error(f"{checkout} is not a checkout of gitquorum")
    if options.servers is None:
        options.servers = [column for column in columns if column != GITEA or options.gitea]
        if not options.gitea:
            sys.stderr.write(
                "Gitea is not installed, so its column is left out. `make gitea` installs it.\n"
            )
    elif GITEA in options.servers and not options.gitea:
        parser.error("Gitea is not installed: run `make gitea`, or pass --gitea PROGRAM")
    return options


if __name__ == "__main__":
    sys.exit(main())

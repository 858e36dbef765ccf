"""Measures what limits a node on a large machine: ``python -m bench.ceiling BARE BARE``.

Each round runs every case against a node and Gitea, which take turns to go first. The table has
medians in milliseconds, for one request, one file or 100 MB. From six rounds on, ratios have their
95% interval. Standard error shows the rows so far. The benchmark needs Linux and idle cores.

  Loop          CPU time of the event loop of the node that the client uses
  Peer's loop   the same for the busiest other node
  Node, Gitea   CPU time of the server that the client uses, with its threads and children
  Gitea ÷ loop  the cores that Gitea would need to match the ceiling, if it scaled perfectly
  Ceiling       how many requests, or times 100 MB, would fill a second of the loop (reckoned)

Each BARE should have 100 MB or more, and needs ``bitmap_objects`` objects. If it lacks a bitmap or
a commit-graph, they are added to it. SSH and the node without a copy use only the first.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from bench.ceiling.rows import HEADER, WRITE_SETTLE_S, AgainstGitea, BesideDownloads
from bench.ceiling.servers import Servers, running
from bench.ceiling.workloads import ASSET_BYTES, ASSETS, DOWNLOADS_AT_ONCE, GIGABIT, Clients
from bench.large.servers import Plain
from bench.real.ratios import TURNS_MIN
from tests.support.cluster.lab import machine

CLONES = ("clone", "ssh", "forwarded-clone")
DOWNLOADS = ("download", "eight", "forwarded-download")
UPLOADS = ("upload", "gigabit")
OTHERS = (*DOWNLOADS, *UPLOADS, "poll", "api", "push", "beside")
SMALL_FILES = ("assets-up", "assets-down")
ALL = CLONES + OTHERS + SMALL_FILES

Row = AgainstGitea | BesideDownloads


def main() -> None:
    options = _options()
    began = time.monotonic()
    with (
        tempfile.TemporaryDirectory(prefix="gitquorum-ceiling-") as folder,
        running(Path(folder), options.gitea) as servers,
    ):
        clients = Clients(Path(folder))
        cases: list[tuple[str, Row]] = []
        if set(CLONES) & set(options.only):
            cases += _clones(servers, clients, options.histories)
        if set(OTHERS) & set(options.only):
            cases += _others(servers, clients)
        if set(SMALL_FILES) & set(options.only):
            cases += _small_files(servers, clients)
        rows = [row for name, row in cases if name in options.only]
        servers.wait_idle()
        for number in range(1, options.rounds + 1):
            sys.stderr.write(f"round {number} begins after {time.monotonic() - began:.0f} s\n")
            for row in rows:
                row.measure()
                sys.stderr.write(f"{row}\n")
        sys.stdout.writelines(f"{line}\n" for line in (HEADER, *rows, machine()))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.ceiling",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("histories", nargs="*", type=Path, metavar="BARE", help="a repository to clone")
    add("--only", nargs="+", choices=ALL, help="default: all; without BARE, no clones")
    add("--rounds", type=int, default=TURNS_MIN)
    add("--gitea", default="gitea", help="the program")
    options = parser.parse_args()
    if not options.only:
        options.only = ALL if options.histories else OTHERS + SMALL_FILES
    if set(CLONES) & set(options.only) and not options.histories:
        parser.error("clones need a repository")
    if not 1 <= options.rounds <= 50:
        parser.error("--rounds must be from 1 to 50")
    return options


def _clones(servers: Servers, clients: Clients, paths: Sequence[Path]) -> Iterator[tuple[str, Row]]:
    histories = [Plain(path.absolute()) for path in paths]
    labels = [f"history-{number}" for number in range(len(paths))]
    with ThreadPoolExecutor() as pool:
        copies = list(pool.map(servers.create, labels, (each.folder for each in histories)))
    for history, at in zip(histories, copies, strict=True):
        case = f"100 MB of a clone of {history.folder.stem}"
        clones = partial(clients.clones, history)
        yield "clone", AgainstGitea(case, clones, at.voter, at.gitea)
        if history is histories[0]:
            by_ssh = partial(clones, ssh=True)
            yield "ssh", AgainstGitea(f"{case}, by SSH", by_ssh, at.voter, at.gitea)
            forwarded = AgainstGitea(f"{case}, forwarded", clones, at.forwarder, at.gitea)
            yield "forwarded-clone", forwarded


def _others(servers: Servers, clients: Clients) -> Iterator[tuple[str, Row]]:
    at = servers.create("small")
    clients.fill(at.voter, at.gitea)
    row = partial(AgainstGitea, ours=at.voter, gitea=at.gitea)
    case = "100 MB of a download"
    at_once = partial(clients.downloads, at_once=DOWNLOADS_AT_ONCE)
    yield "download", row(case, clients.downloads)
    yield "eight", row(f"{case}, {DOWNLOADS_AT_ONCE} at once", at_once)
    yield "forwarded-download", row(f"{case}, forwarded", clients.downloads, ours=at.forwarder)
    yield "upload", row("100 MB of an upload", clients.uploads, settle_s=WRITE_SETTLE_S)
    limited = partial(clients.uploads, rate=GIGABIT)
    yield "gigabit", row("100 MB of an upload, at a gigabit", limited, settle_s=WRITE_SETTLE_S)
    yield "poll", row("`git ls-remote`", clients.polls)
    yield "api", row("An API request", clients.api_requests)
    yield "push", row("A small push", clients.pushes, settle_s=WRITE_SETTLE_S)
    yield "beside", BesideDownloads(clients, at.voter)


def _small_files(servers: Servers, clients: Clients) -> Iterator[tuple[str, Row]]:
    at = servers.create("assets")
    row = partial(AgainstGitea, ours=at.voter, gitea=at.gitea)
    case = f"One of {ASSETS:,} files of {ASSET_BYTES // 1000} kB"
    yield "assets-up", row(f"{case}, uploaded", clients.asset_uploads, settle_s=WRITE_SETTLE_S)
    yield "assets-down", row(f"{case}, fetched", clients.asset_fetches)


if __name__ == "__main__":
    main()

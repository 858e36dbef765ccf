"""Compares reads from a large repository with plain git and Gitea:
``python -m bench.large --repository BARE``.

Three nodes import the repository, and build their indexes. Plain git and Gitea get a bitmap and a
commit-graph with changed paths; if ``BARE`` lacks them, they are added to it. Each request is made
once to each server, in a shuffled order. Git's time is that of the command that computes the same
answer, without HTTP or a page.

The exit code is 1 if an answer was refused or cut short, or if a median exceeds 1.25 times git's
plus 150 ms. The benchmark needs idle cores.
"""

import argparse
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import psutil

from bench.large import synthetic
from bench.large.cases import Cases, Row
from bench.large.servers import Plain, gitea_with, import_into, signed_in
from node.cli.deploy.local import processes
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, peak_mib

GROUPS = ("clones", "serve", "pages", "team", "developer")
SAMPLE_S = 0.5


def main() -> int:
    options = _parser().parse_args()
    rows = []
    with ExitStack() as stack:
        source = options.repository
        if source is None:
            source = Path(stack.enter_context(tempfile.TemporaryDirectory()), "synthetic.git")
            synthetic.write(source, options.commits, options.files)
        plain = Plain(source.absolute())
        cluster = stack.enter_context(lab(options.broker, access="tokens"))
        stack.enter_context(keeping_logs(cluster))
        stack.enter_context(_memory_reported(cluster))
        signed_in(cluster, "bench")
        for step, seconds in import_into(cluster, plain.folder).items():
            _say(f"{step}: {seconds:.0f} s")
        gitea = stack.enter_context(gitea_with(options.gitea, plain)) if options.gitea else None
        cases = Cases(plain, partial(signed_in, cluster), gitea, options.seed, options.samples)
        for group in options.only:
            for row in getattr(cases, group)():
                rows.append(row)
                _say(_described(row))
    missed = [row.case for row in rows if not row.holds]
    _say(f"missed: {'; '.join(missed) or 'nothing'}; {machine()}")
    return 1 if missed else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--repository", type=Path, metavar="BARE", help="default: a synthetic one")
    add("--commits", type=int, default=250_000, help="of the synthetic repository")
    add("--files", type=int, default=100_000, help="of the synthetic repository")
    add("--gitea", default="gitea", help="the program, or an empty string for none")
    add("--only", nargs="+", choices=GROUPS, default=GROUPS)
    add("--seed", type=int, default=1, help="chooses the files and commits")
    add("--samples", type=int, default=8, help="requests for each case of fetches and pages")
    add("--broker", default="direct")
    return parser


@contextmanager
def _memory_reported(cluster: Lab) -> Iterator[None]:
    """Samples the first node with its children. Pages of mapped files, such as packs, do not count,
    because the kernel can drop them."""
    node = processes.running(cluster.node(1))
    assert node is not None
    samples = [0]
    ended = threading.Event()

    def sample() -> None:
        while not ended.wait(SAMPLE_S):
            with suppress(psutil.Error):
                used = [each.memory_info() for each in (node, *node.children(recursive=True))]
                samples.append(sum(each.rss - each.shared for each in used))

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield
    finally:
        ended.set()
        sampler.join()
    _say(f"peak memory: {peak_mib(node.pid)} MiB, with its children {max(samples) >> 20} MiB")


def _described(row: Row) -> str:
    cells = []
    for server, answers in sorted(row.answers.items(), key=lambda item: item[0] != "gitquorum"):
        cell = f"{server} {row.median_s(server):.2f} s"
        if server == "gitquorum":
            cell += f" (worst of {len(answers)}: {max(each.seconds for each in answers):.2f})"
        if server != "git" and "git" in row.answers:
            cell += f", ratio {row.median_s(server) / row.median_s('git'):.2f}"
        if faults := row.faults(server):
            cell += f", {len(faults)} WRONG: {', '.join(sorted(set(faults)))}"
        cells.append(cell)
    return f"{row.case:34} {' | '.join(cells)}"


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())

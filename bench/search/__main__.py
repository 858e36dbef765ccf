"""python -m bench.search CORPUS WORK [STEP...]

CORPUS is a folder of bare repositories. WORK keeps the results of each step, so a run that was
stopped continues. Gitea must be able to read and write it. The steps are:

    queries   writes the repositories' text as files, and has git grep answer generated queries
    gitea     has Gitea index the repositories, or as many as it can in --seconds
    load      has one node index them
    check     compares that node's answers with those of git grep
    times     times that node beside Gitea and ripgrep, once both have indexed everything
    fleets    times a rare word among 2,000 and among 20,000 small repositories
    pushes    times pushes with and without the index, and how soon they are found
"""

import argparse
import json
import shutil
import sys
from collections.abc import Iterable
from math import inf
from pathlib import Path
from typing import Any

import msgspec

from bench.search import corpus, gitea, nodes
from tests.support.cluster.lab import machine

STEPS = "queries", "gitea", "load", "check", "times", "fleets", "pushes"


def main() -> int:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("corpus", type=Path)
    parser.add_argument("work", type=Path)
    parser.add_argument("steps", nargs="*", choices=STEPS, default=STEPS)
    parser.add_argument("--queries", type=int, default=200)
    parser.add_argument("--fleets", type=int, nargs=2, default=(2000, 20_000))
    parser.add_argument("--seconds", type=float, default=inf)
    options = parser.parse_args()
    options.work = options.work.absolute()
    options.work.mkdir(exist_ok=True)
    saved = options.work / "results.json"
    results = json.loads(saved.read_text()) if saved.exists() else {}
    try:
        for step in options.steps:
            run(step, options, results)
    finally:
        saved.write_text(json.dumps(results))
    sys.stdout.write(json.dumps(results | {"machine": machine()}, indent=2) + "\n")
    return int(bool(results.get("check", {}).get("wrong")))


def run(step: str, options: argparse.Namespace, results: dict[str, Any]) -> None:
    checkouts = options.work / "checkouts"
    listed = options.work / "queries.json"
    folder = options.work / "cluster"
    match step:
        case "queries" if not listed.exists():
            results["text"] = corpus.check_out(options.corpus, checkouts)
            listed.write_bytes(msgspec.json.encode(corpus.generate(checkouts, options.queries)))
        case "gitea":
            gitea.build(options.corpus, options.work, results, options.seconds)
            indexed = (file for name in results["gitea"] for file in (checkouts / name).rglob("*"))
            results["gitea_text_mb"] = _megabytes(indexed)
            indexing_s = sum(results["gitea"].values()) - sum(results["gitea_plain"].values())
            files = (options.work / "gitea/data/indexers/repos.bleve").rglob("*")
            results["gitea_build_cpu_s"] = round(indexing_s, 1)
            results["gitea_index_mb"] = _megabytes(files)
        case "load" if step not in results:
            shutil.rmtree(folder, ignore_errors=True)  # an earlier run may have been stopped
            with nodes.running(folder) as cluster:
                results[step] = nodes.load(cluster, options.corpus)
        case "check":
            with nodes.running(folder) as cluster:
                results[step] = nodes.check(cluster, _queries(listed))
        case "times":
            if missing := corpus.repositories(options.corpus).keys() - results.get("gitea", ()):
                raise SystemExit(f"Gitea lacks {len(missing)} repositories; run the step gitea")
            with (
                nodes.running(folder) as cluster,
                gitea.running(options.work / "gitea", indexes=True) as server,
            ):
                results[step] = nodes.compare(cluster, server, checkouts, _queries(listed))
        case "fleets":
            results[step] = nodes.with_fleets(options.fleets)
        case "pushes":
            results[step] = nodes.under_pushes()


def _queries(listed: Path) -> list[corpus.Query]:
    return msgspec.json.decode(listed.read_bytes(), type=list[corpus.Query])


def _megabytes(paths: Iterable[Path]) -> int:
    return sum(path.stat().st_size for path in paths if path.is_file()) // 10**6


if __name__ == "__main__":
    raise SystemExit(main())

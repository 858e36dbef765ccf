"""Measures the curves on three nodes, keeps them in ``docs/growth.json``, and draws them into ``docs/performance.md``.

    .venv/bin/python -m bench.growth [--only idle] [--sizes 1000,100000] [--json]
    .venv/bin/python -m bench.growth --draw

The cluster is kept in ``TMPDIR``. 100,000 idle repositories take 1.3 million files. ``TMPDIR=/dev/shm`` avoids the disk, but
needs several GB of memory.
"""

import argparse
import json
import re
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from bench.growth import idle, missed, pushes, refs
from bench.growth.curve import Curve, Points, say
from bench.growth.picture import svg
from tests.support.cluster.lab import Lab, lab, machine, tell

ROOT = Path(__file__).parents[2]
CURVES = {"pushes": pushes.CURVE, "idle": idle.CURVE, "refs": refs.CURVE, "missed": missed.CURVE}

Run = dict[str, Any]
"""The results of one curve: the commit, the machine and the points."""


def main() -> int:
    options = _options()
    file, names = options.docs / "growth.json", options.only or list(CURVES)
    for name in () if options.draw else names:
        with lab() as cluster:  # removing it may take minutes, so the results are written first
            run = _measure(cluster, name, options.sizes or CURVES[name].sizes)
            kept = _read(file)
            kept[name] = run
            file.write_text(json.dumps(kept, indent=1, sort_keys=True) + "\n")
    results = {name: run for name, run in _read(file).items() if name in names}
    for name, run in results.items():
        _draw(options.docs, name, run)
    tell(dict(results), options.json, "\n\n".join(table(CURVES[name], run) for name, run in results.items()))
    return 0


def _measure(cluster: Lab, name: str, sizes: Sequence[int]) -> dict[str, Any]:
    began, points = time.monotonic(), {}
    say(f"{name}: {', '.join(f'{size:,}' for size in sizes)}")
    for size, point in zip(sizes, CURVES[name].measure(cluster, sizes), strict=True):
        points[str(size)] = {key: round(value, 3) for key, value in point.items()}
        say(f"  {size:,} after {time.monotonic() - began:.0f} s: {points[str(size)]}")
    commit = subprocess.run(["git", "rev-parse", "--short", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=True)
    return {"commit": commit.stdout.strip(), "points": points, **machine()}


def _read(file: Path) -> dict[str, Run]:
    return dict(json.loads(file.read_text())) if file.exists() else {}


def points_of(run: Run) -> Points:
    return dict(sorted((int(size), point) for size, point in run["points"].items()))


def table(curve: Curve, run: Run) -> str:
    def rows() -> Iterator[Sequence[str]]:
        yield curve.axis, *(figure.title for figure in curve.figures)
        for size, point in points_of(run).items():
            yield f"{size:,}", *(_number(point.get(figure.key)) for figure in curve.figures)

    head, *body = (f"| {' | '.join(row)} |" for row in rows())
    return "\n".join([head, "|---" * (len(curve.figures) + 1) + "|", *body])


def _number(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def _draw(docs: Path, name: str, run: Run) -> None:
    curve, page = CURVES[name], docs / "performance.md"
    (docs / f"images/growth-{name}.svg").write_text(svg(curve, points_of(run)))
    shown = f"![Cost by number of {curve.axis}](images/growth-{name}.svg)\n\n{table(curve, run)}\n"
    between = re.compile(f"(?<=<!-- generated: {name} -->\n).*?(?=<!-- end: {name} -->)", re.DOTALL)
    text, found = between.subn(lambda _: shown, page.read_text())
    if not found:
        raise SystemExit(f"{page} lacks the lines <!-- generated: {name} --> and <!-- end: {name} -->; add them, then --draw")
    page.write_text(text)


def _sizes(text: str) -> list[int]:
    sizes = sorted({int(each) for each in text.split(",")})
    if sizes[0] < 1:
        raise argparse.ArgumentTypeError("sizes begin at 1")
    return sizes


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="What grows with pushes, repositories and refs.")
    parser.add_argument("--only", action="append", choices=CURVES, help="this curve; may be repeated (default: all)")
    parser.add_argument("--sizes", type=_sizes, help="such as 100,1000,100000, instead of each curve's own")
    parser.add_argument("--docs", type=Path, default=ROOT / "docs", help="the folder of results, pictures and performance.md")
    parser.add_argument("--draw", action="store_true", help="measure nothing; draw the results that are kept")
    parser.add_argument("--json", action="store_true", help="print JSON instead of tables")
    return parser.parse_args()


if __name__ == "__main__":
    raise SystemExit(main())

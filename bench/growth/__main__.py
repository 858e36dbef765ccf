"""Measures one curve on three nodes without a broker, and prints it as a table.

    .venv/bin/python -m bench.growth idle|refs [--sizes 1000,100000] [--json]

The cluster is kept in ``TMPDIR``. 100,000 idle repositories take 1.3 million files.
``TMPDIR=/dev/shm`` avoids the disk, but needs several GB of memory.
"""

import argparse
import time
from collections.abc import Mapping

from bench.growth import idle, refs
from bench.growth.curve import Curve, Point, say
from tests.support.cluster.lab import lab, machine, tell

CURVES = {"idle": idle.CURVE, "refs": refs.CURVE}


def main() -> None:
    options = _options()
    began = time.monotonic()
    points = {}
    curve = CURVES[options.curve]
    sizes = options.sizes or curve.sizes
    with lab() as cluster:  # removing the cluster may take minutes, so the result is printed first
        for size, point in zip(sizes, curve.measure(cluster, sizes), strict=True):
            points[size] = {key: round(value, 3) for key, value in point.items()}
            say(f"{size:,} after {time.monotonic() - began:.0f} s: {points[size]}")
        tell({"points": points, **machine()}, options.json, table(curve, points))


def table(curve: Curve, points: Mapping[int, Point]) -> str:
    rows = [
        [f"{size:,}", *(_number(point[key]) for key in curve.columns)]
        for size, point in points.items()
    ]
    head, *body = (
        f"| {' | '.join(row)} |" for row in ([curve.axis, *curve.columns.values()], *rows)
    )
    return "\n".join([head, "|---" * (len(curve.columns) + 1) + "|", *body])


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.1f}"


def _sizes(text: str) -> list[int]:
    sizes = sorted({int(each) for each in text.split(",")})
    if sizes[0] < 1:
        raise argparse.ArgumentTypeError("sizes begin at 1")
    return sizes


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.growth", description="What grows with repositories and refs."
    )
    parser.add_argument("curve", choices=CURVES)
    parser.add_argument(
        "--sizes", type=_sizes, help="such as 100,1000,100000, instead of the curve's own"
    )
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    return parser.parse_args()


if __name__ == "__main__":
    main()

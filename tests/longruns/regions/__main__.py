"""``python -m tests.longruns.regions [PART…]``: checks a cluster in two regions, with a link of 80
ms and 100 Mbit/s.

Exit code 0: no violation found, and every fault fired.
"""

import argparse
import json
import sys

from tests.longruns.regions.bounded import bounded
from tests.longruns.regions.outposts import outposts
from tests.longruns.regions.pairs import pairs
from tests.longruns.regions.recovery import recovery
from tests.support.regions.deployment import deployment
from tests.support.regions.result import Result

PARTS = {
    "pairs": lambda cluster, given: pairs(cluster, given.pairs, given.clients),
    "bounded": lambda cluster, given: bounded(cluster, given.bound, given.cut_seconds, given.reads),
    "recovery": lambda cluster, given: recovery(cluster, given.load_seconds),
    "outposts": lambda cluster, given: outposts(
        cluster,
        given.writes,
        given.branches,
        given.cuts,
        given.cut_seconds,
        given.up_seconds,
        given.pushes,
    ),
}


def main() -> int:
    options = _options()
    results = dict[str, Result]()
    with deployment(options.broker, clocks="bounded" in options.parts) as cluster:
        for name in options.parts:
            results[name] = PARTS[name](cluster, options)
            results[name].bad += cluster.internal_errors()
            (sys.stderr if options.json else sys.stdout).write(results[name].text(name))
            sys.stdout.flush()
        failed = cluster.keep = any(each.bad for each in results.values())
    if options.json:
        sys.stdout.write(
            json.dumps({name: vars(each) for name, each in results.items()}, indent=2) + "\n"
        )
    return int(failed)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.longruns.regions", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (all)")
    parser.add_argument("--broker", default="local", choices=("local", "direct"))
    parser.add_argument(
        "--writes",
        default="cut-off",
        choices=("cut-off", "always"),
        help="outposts: their mode (cut-off)",
    )
    sizes = {
        "pairs": (10_000, "pairs: how many"),
        "clients": (32, "pairs: how many at once"),
        "bound": (10, "bounded: N of bounded=N"),
        "reads": (100, "bounded: reads a second"),
        "cut-seconds": (60.0, "bounded and outposts: duration of a cut"),
        "load-seconds": (10.0, "recovery: load before home is killed"),
        "branches": (50, "outposts: branches of each repository"),
        "cuts": (10, "outposts: how many cuts"),
        "up-seconds": (20.0, "outposts: time between cuts"),
        "pushes": (1.0, "outposts: pushes a second, at each end of each repository"),
    }
    for name, (default, meaning) in sizes.items():
        parser.add_argument(
            f"--{name}",
            type=type(default),
            default=default,
            metavar="N",
            help=f"{meaning} ({default:g})",
        )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    unknown = set(options.parts) - set(PARTS)
    if unknown:
        parser.error(f"no such part: {', '.join(sorted(unknown))}; there are: {', '.join(PARTS)}")
    for name in sizes:
        if not getattr(options, name.replace("-", "_")) > 0:
            parser.error(f"--{name} has to be positive")
    options.parts = options.parts or list(PARTS)
    if "bounded" in options.parts and options.cut_seconds <= options.bound:
        parser.error("--cut-seconds has to be longer than --bound")
    return options


if __name__ == "__main__":
    sys.exit(main())

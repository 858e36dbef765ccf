"""Times the search for code owners, and compares its results with the package ``codeowners``.

    python -m bench.code_owners [CHECKOUT...]

It first times generated files: an ordinary one, and some that are meant to be slow. For each
checkout or bare repository, it then matches the ``CODEOWNERS`` of ``HEAD`` against all of its
paths. Times are CPU times and include reading the file. They exclude git.
"""

import argparse
import random
import re
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from codeowners import CodeOwners

from node.records.pulls.owners.file import PLACES, parse
from node.records.pulls.owners.paths import Changed, Finder, OwnersFile, ownership

PATHS = 3000
LINES = 1000
RUNS = 3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkouts", nargs="*", type=Path)
    checkouts = parser.parse_args().checkouts
    for name, patterns, paths in _generated():
        text = "".join(f"{each} @team-{at % 50}\n" for at, each in enumerate(patterns))
        _say(f"{name}: {len(patterns):,} lines, {_timed(text, paths)}")
    for checkout in checkouts:
        _compare(checkout)


def _generated() -> Iterator[tuple[str, list[str], list[str]]]:
    paths = [f"src/part{at % 900}/sub{at % 7}/file_{at}.ext{at % 1100}" for at in range(PATHS)]
    shapes = ("/src/part{}/", "src/part{}/*", "*.ext{}", "**/part{}/**/file_*", "part{}/")
    lines = range(LINES)
    yield "ordinary", [shapes[at % len(shapes)].format(at) for at in lines], paths
    yield "only wildcards", [f"*_{at}*.e?t*" for at in lines], paths
    yield "many stars in a name", ["*a" * 100 + "b"], ["a" * 250 + str(at) for at in range(PATHS)]
    deep = ["a/" * 90 + str(at) for at in range(PATHS)]
    yield "many ** in a path", ["**/a/" * 50 + "b"], deep
    costly = [f"{'*a' * 50}*{'?' * (at % 40)}{'*a' * (at // 40)}" for at in lines]
    yield "every line is tried", costly, [f"{'a' * 250}{at}" for at in range(PATHS)]


def _timed(text: str, paths: Sequence[str]) -> str:
    times_s = []
    for _ in range(RUNS):
        re.purge()
        began_s = time.process_time()
        found = ownership([OwnersFile(PLACES[0], parse(text))], map(Changed, paths))
        times_s.append(time.process_time() - began_s)
    outcome = "refused as too large" if found.is_too_large else f"{len(found.owned)} owner lists"
    return f"{len(paths):,} paths, {statistics.median(times_s):.3f} s, {outcome}"


def _compare(checkout: Path) -> None:
    def git(*words: str) -> str:
        return subprocess.check_output(["git", "-C", checkout, *words], text=True)

    paths = git("ls-tree", "-r", "-z", "--name-only", "HEAD").split("\0")[:-1]
    place = next((each for each in PLACES if each in paths), None)
    if place is None:
        raise SystemExit(f"{checkout} has none of {', '.join(PLACES)}")
    text = git("show", f"HEAD:{place}")
    lines = parse(text)
    sample = random.Random(0).sample(paths, min(PATHS, len(paths)))
    _say(f"{checkout}: {len(lines):,} lines, {_timed(text, sample)}")
    for line in lines:
        if line.problem:
            _say(f"  line {line.number} ({line.source}): {line.problem}")

    finder = Finder(place, lines)
    other = CodeOwners(text)
    differences = Counter[str]()
    for path in paths:
        found = list(finder.lines_of(Changed(path)))
        ours = {owner for line in found for owner in line.owners or ["an admin"]}
        owners, number, _, _ = other.matching_line(path)
        if ours != {owner.lower() for _, owner in owners}:
            differences[f"here lines {[line.number for line in found]}, there line {number}"] += 1
    _say(f"  {differences.total():,} of {len(paths):,} paths differ")
    for difference, count in differences.most_common():
        _say(f"    {count:,}: {difference}")


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")


if __name__ == "__main__":
    main()

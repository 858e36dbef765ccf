"""Divides the ``long`` tests into shares of about equal cost, so that each CI run can afford some
of them.

A run takes one share of the brief tests, and one of the costly tests. The brief tests have few
shares, so each of them runs often.

``long_seconds.txt`` has the mean duration of each test function's cases. ``make test-long``
measures and rewrites it.
"""

from collections import defaultdict
from math import ceil
from pathlib import Path
from statistics import mean

SECONDS_FILE = Path(__file__).with_name("long_seconds.txt")
BRIEF_S = 25
"""The most that a brief test takes."""
BRIEF_SHARE_S = 400
"""The most that the shares of brief tests take on average, in seconds of one worker.
No share exceeds it by more than one test."""
COSTLY_SHARE_S = 240
"""The most that a share of costly tests may take. A test that costs more is in no share, and one
without a recorded duration fills a share."""
WORKERS = 4
"""A test that is marked ``alone`` keeps this many workers waiting."""


def shares(items, seconds):
    """Returns the shares of the brief tests and those of the costly tests."""
    brief = {}
    costly = {}
    for item in sorted(items, key=lambda item: item.nodeid):
        if item.get_closest_marker("in_no_share"):
            continue
        workers = WORKERS if item.get_closest_marker("alone") else 1
        duration_s = seconds.get(function_of(item.nodeid))
        cost_s = COSTLY_SHARE_S if duration_s is None else duration_s * workers
        # The duration of a container test leaves out the containers that it shares.
        if cost_s <= BRIEF_S and not item.get_closest_marker("container"):
            brief[item] = cost_s
        elif cost_s <= COSTLY_SHARE_S:
            costly[item] = cost_s
    return _spread(brief), _packed(costly)


def _spread(costs):
    """Separates neighbors, so that each share covers many parts of the product."""
    found = [[] for _ in range(ceil(sum(costs.values()) / BRIEF_SHARE_S))]
    totals = [0] * len(found)
    for item, cost_s in costs.items():
        lightest = totals.index(min(totals))
        found[lightest].append(item)
        totals[lightest] += cost_s
    return found


def _packed(costs):
    """Keeps neighbors together, because they often use the same cluster."""
    found = []
    room_s = 0
    for item, cost_s in costs.items():
        if cost_s > room_s:
            found.append([])
            room_s = COSTLY_SHARE_S
        found[-1].append(item)
        room_s -= cost_s
    return found


def keep_share(items, commit):
    """Removes from ``items`` the long tests outside the commit's shares.
    Returns lines that name these shares, and the costly tests among them."""
    long = [item for item in items if item.get_closest_marker("long")]
    brief, costly = shares(long, read_seconds())
    chosen = set()
    lines = []
    for kind, every in ("brief", brief), ("costly", costly):
        if not every:
            continue
        number = int(commit, 16) % len(every)
        chosen.update(every[number])
        lines.append(f"long tests: share {number + 1} of {len(every)} of the {kind} ones")
        if every is costly:
            lines += [f"  {item.nodeid}" for item in every[number]]
    items[:] = [item for item in items if item in chosen or not item.get_closest_marker("long")]
    if lines:
        lines.append(f"to repeat the long tests: .venv/bin/pytest -m long --long-share {commit}")
    return lines


def read_seconds():
    return {
        name: int(seconds)
        for seconds, name in map(str.split, SECONDS_FILE.read_text().splitlines())
    }


def write_seconds(reports):
    """Updates the durations of the long tests in these reports, and drops those of test functions
    that no longer exist."""
    cases = defaultdict(lambda: defaultdict(float))
    for report in reports:
        if "long" in report.keywords:
            cases[function_of(report.nodeid)][report.nodeid] += report.duration
    seconds = read_seconds() | {
        name: max(1, round(mean(each.values()))) for name, each in cases.items()
    }
    SECONDS_FILE.write_text(
        "".join(f"{seconds[name]} {name}\n" for name in sorted(seconds) if _exists(name))
    )


def function_of(nodeid):
    """Strips the parameters, and the name of the group that pytest-xdist appends."""
    return nodeid.partition("[")[0].partition("@")[0]


def _exists(name):
    path = Path(__file__).parents[2] / name.partition("::")[0]
    return path.exists() and f"def {name.rpartition('::')[2]}(" in path.read_text()

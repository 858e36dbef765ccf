"""Divides the ``long`` tests into shares of about equal cost, so that each CI run can afford one of
them.

``long_seconds.txt`` has the mean duration of each test function's cases. ``make test-long``
measures and rewrites it.
"""

from collections import defaultdict
from pathlib import Path
from statistics import mean

SECONDS_FILE = Path(__file__).with_name("long_seconds.txt")
SHARE_S = 240
"""The most that the tests of a share may take together, in seconds of one worker.
A longer test is in no share."""
UNMEASURED_S = 60
WORKERS = 4
"""A test that is marked ``alone`` keeps this many workers waiting, so it may need a share of its
own."""


def shares(items, seconds):
    """Returns the tests in shares.
    Neighbors stay together, because they often use the same cluster."""
    found = []
    room_s = 0
    for item in sorted(items, key=lambda item: item.nodeid):
        duration_s = seconds.get(function_of(item.nodeid), UNMEASURED_S)
        if duration_s > SHARE_S:
            continue
        cost_s = duration_s * (WORKERS if item.get_closest_marker("alone") else 1)
        if cost_s > room_s or not found:
            found.append([])
            room_s = SHARE_S
        found[-1].append(item)
        room_s -= cost_s
    return found


def keep_share(items, commit):
    """Removes from ``items`` the long tests outside the commit's share.
    Returns lines that name the tests of that share."""
    every = shares([item for item in items if item.get_closest_marker("long")], read_seconds())
    if not every:
        return []
    number = int(commit, 16) % len(every)
    chosen = set(every[number])
    items[:] = [item for item in items if item in chosen or not item.get_closest_marker("long")]
    return [
        (
            f"long tests: share {number + 1} of {len(every)}; to repeat it: "
            f".venv/bin/pytest -m long --long-share {commit}"
        ),
        *(f"  {item.nodeid}" for item in every[number]),
    ]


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

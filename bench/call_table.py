"""Groups the Python calls of a push by purpose.

``ROWS`` assigns modules to rows. Update it when files move: ``test_call_table.py`` fails for a file that has no row, and for a
name that has no file.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

OURS = ("api", "broker", "node")

ROWS = {
    "HTTP, git's protocol": """
        api api.forwarding api.git api.github api.lfs api.rest api.rest.schemas api.server api.ssh api.web
        uvicorn starlette http urllib""",
    "is my ref table the newest?": "node.replica.reads api.freshness",
    "may this client?": "node.access",
    "git judges": """
        node.storage.git.quarantine node.storage.git.index_pack node.storage.git.ref_targets node.storage.git.process
        node.storage.git.pack_validator node.storage.git.small_pack subprocess""",
    "protocol core, names": "node.protocol enum dataclasses typing",
    "envelopes, keys, broker": "broker node.crypto.keys pika nacl base64 json secrets logging",
    "journal": "node.storage.journal",
    "the push through the node": """
        node node.pages node.ssh node.ports node.service node.replica node.peers node.membership node.maintenance node.hooks
        node.common node.crypto node.platform node.text node.pages.markup node.pages.github node.service.lfs
        node.service.outposts""",
    "metrics and logs": "node.common.counts node.common.logs node.replica.report node.telemetry api.request_log structlog",
    "objects and refs in the folder": """
        node.storage node.storage.git node.storage.lfs pathlib posixpath genericpath os shutil tempfile""",
    "loop, threads, timeouts, contexts": "asyncio threading concurrent selectors socket contextlib weakref _weakrefset",
}
"""A package covers its own modules but not its subpackages, and a module may override its package's row. A library's name
covers all of its modules."""

ELSEWHERE = "elsewhere"
"""The row for unassigned modules. ``bench.calls`` lists them below its table."""

EVENTS = {
    "jobs for a thread": ("ThreadPoolExecutor.submit", "GroupCommit._write"),
    "journal transactions": ("GroupCommit._write",),
    "files and folders synced": ("fsync",),
    "messages sent and received": ("Codec._seal", "Codec.open"),
    "processes": ("Popen._execute_child",),
}
"""Functions whose calls indicate work that is more expensive than a call."""

Counts = Counter[str]
"""Calls by ``module:function``."""


_ROW = {name: row for row, names in ROWS.items() for name in names.split()}


def row_of(module: str) -> str:
    package, folder = module.partition(".")[0], module.rpartition(".")[0]
    return _ROW.get(module) or _ROW.get(folder if package in OURS else package, ELSEWHERE)


def table(calls: Mapping[str, Mapping[str, Counts]]) -> Iterator[str]:
    """Yields the table's lines, with one column for each role and load in ``calls``."""
    columns = [counts for loads in calls.values() for counts in loads.values()]
    yield f"{'':34}" + "".join(f"{role:>13}" for role, loads in calls.items() for _ in loads)
    yield f"{'Python calls of one push':34}" + "".join(f"{load:>13}" for loads in calls.values() for load in loads)
    rows = [_sum((row_of(_module(function)), times) for function, times in counts.items()) for counts in columns]
    for name in (*ROWS, ELSEWHERE):
        yield f"{name:34}" + "".join(f"{row[name]:13,.0f}" for row in rows)
    yield f"{'sum':34}" + "".join(f"{row.total():13,.0f}" for row in rows)
    dear = [events(counts) for counts in columns]
    for name in EVENTS:
        yield f"{name:34}" + "".join(f"{each[name]:13.1f}" for each in dear)


def events(counts: Counts) -> Counts:
    named = _sum((function.partition(":")[2], times) for function, times in counts.items())
    return _sum((event, named[function]) for event, functions in EVENTS.items() for function in functions)


def elsewhere(counts: Counts) -> Counts:
    """Returns the call counts of the modules that have no row."""
    modules = _sum((_module(function), times) for function, times in counts.items())
    return Counter({module: times for module, times in modules.items() if row_of(module) == ELSEWHERE})


def growth(before: Counts, after: Counts) -> Counts:
    """Returns the change in calls per function. A function whose file moved to another folder counts as the same."""
    signed = [(function, -times) for function, times in before.items()] + list(after.items())
    return _sum((f"{_module(function).rpartition('.')[2]}:{function.partition(':')[2]}", times) for function, times in signed)


def mix(*terms: tuple[float, Mapping[str, float]]) -> Counts:
    """The sum of ``factor * counts``."""
    return _sum((name, factor * times) for factor, counts in terms for name, times in counts.items())


def _module(function: str) -> str:
    return function.partition(":")[0]


def _sum(times: Iterable[tuple[str, float]]) -> Counts:
    total = Counter[str]()
    for name, number in times:
        total[name] += number  # type: ignore[assignment]  # the mean of many pushes
    return total

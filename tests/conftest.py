"""Configures the whole suite: options, logging, test order, parallelism and the final summary.

``make test`` runs tests in several processes (pytest-xdist). Each worker collects all tests. The
main process prints the summary but collects no tests, so the workers send it their notes about the
collection.
"""

import fcntl
import gc
import os
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import structlog
from hypothesis import HealthCheck, settings

# Failed assertions in the shared helpers then show their values. This must precede their import.
pytest.register_assert_rewrite("tests.support")

from tests import ROOT  # noqa: E402
from tests.support import long_shares, namespace  # noqa: E402
from tests.support.route_fields import sharing_route_fields  # noqa: E402

# Hypothesis fails an example that takes over 0.2 s, but on a busy machine even correct code can be
# that slow.
settings.register_profile("any speed", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("any speed")

ONLY_SLOW = {ROOT / "tests/browser", ROOT / "tests/integration"}

_notes: dict[str, None] = {}
"""Notes about test collection for the summary. Every process produces the same notes."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite-transcripts",
        action="store_true",
        help="write what happens now into tests/simulation/scenarios/*.txt; read the diff",
    )
    parser.addoption("--seed", default="0", help="the seed of the random sweeps")
    parser.addoption(
        "--long-share",
        metavar="COMMIT",
        help="of the long tests, run only the shares that this commit ID chooses",
    )
    parser.addoption(namespace.INSIDE, action="store_true", help="set by the mark loopback_only")
    parser.addoption(
        "--rewrite-seconds",
        action="store_true",
        help="record the durations of the long tests, for their shares",
    )


def pytest_configure() -> None:
    """Keeps temporary folders in memory if there is room, because most tests would otherwise wait
    for fsync. Uses plain tracebacks: by default structlog prints every local variable of every
    frame, which takes half a minute."""
    if os.path.isdir("/dev/shm") and "TMPDIR" not in os.environ:
        memory = os.statvfs("/dev/shm")
        if memory.f_bavail * memory.f_frsize > 8 * 1024**3 and not memory.f_flag & os.ST_NOEXEC:
            os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", "/dev/shm")
    # No test may find a real node in this machine's /srv/gitquorum.
    os.environ["GITQUORUM_SYSTEM_ROOT"] = "/nonexistent"
    # Nor may it ask a cloud's metadata service.
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    processors = structlog.get_config()["processors"]
    console = structlog.dev.ConsoleRenderer(exception_formatter=structlog.dev.plain_traceback)
    structlog.configure(processors=[*processors[:-1], console])


@pytest.fixture
def monkeypatch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    """Undoes the patches before the test's folder is removed, because some tests patch the
    functions that remove folders."""
    return monkeypatch


@pytest.fixture
def unpaced_queries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Removes the pause between a node's queries of the access records.
    On a real clock, each edit or refusal waits for it."""
    monkeypatch.setattr("node.service.access.authorizer.PAUSE_S", 0.001)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Exempts modules and tests from garbage collection. They are never freed, and scanning them
    costs 10 % of CPU time. Also makes collections rarer, so that most objects are freed before the
    first one."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000, 5, 2)
        gc.enable()


@pytest.fixture(scope="session", autouse=True)
def _shared_route_fields() -> Iterator[None]:
    with sharing_route_fields():
        yield


# ---------------------------------------------------------------- network namespaces


def pytest_sessionstart(session: pytest.Session) -> None:
    if session.config.getoption(namespace.INSIDE):
        namespace.enable_loopback()


@pytest.hookimpl(wrapper=True, tryfirst=True, specname="pytest_collection_modifyitems")
def pytest_confine_tests(config: pytest.Config, items: list[pytest.Item]) -> Iterator[None]:
    """Runs before the other plugins, so that they select, group and order the stand-ins."""
    if not config.getoption(namespace.INSIDE):
        namespace.replace_marked(items)
    return (yield)


# ---------------------------------------------------------------- side by side


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Iterator[None]:
    """Lets only one process at a time import a test module, so that the other processes reuse the
    compiled bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(wrapper=True, specname="pytest_collection_modifyitems")
def pytest_scan_constants_in_turn() -> Iterator[None]:
    """Hypothesis scans the source for constants in this hook.
    One process does so at a time, and the others reuse its cache."""
    with Path(__file__).with_name("__init__.py").open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Saves each worker of ``make test`` the import of folders that have only slow tests."""
    if config.getoption("markexpr") != "not slow" or collection_path not in ONLY_SLOW:
        return None
    folder = collection_path.relative_to(ROOT)
    _notes[f"slow tests left out of {folder}: all; to run them: .venv/bin/pytest {folder}"] = None
    return True


def pytest_itemcollected(item: pytest.Item) -> None:
    """Marks a test as slow if it is long, or uses real git, servers or clusters.
    Smoke tests are exempt."""
    folder = folder_of(item.nodeid)[0]
    in_real_folder = folder.startswith(("tests/integration", "tests/cluster"))
    real = in_real_folder or item.get_closest_marker("cluster")
    if (real or item.get_closest_marker("long")) and not item.get_closest_marker("smoke"):
        item.add_marker(pytest.mark.slow)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Starts slow tests early, so that the run does not end by waiting for a slow test.
    Other tests stay in random order."""
    commit = config.getoption("long_share")
    if commit:
        _notes.update(dict.fromkeys(long_shares.keep_share(items, commit)))
    items.sort(key=_turn)
    twins = [
        nodeid for nodeid, count in Counter(item.nodeid for item in items).items() if count > 1
    ]
    if twins:
        raise pytest.UsageError(
            f"several tests have the id {twins[0]}, and xdist would run only one of them"
        )


def _turn(item: pytest.Item) -> int:
    """Returns a test's position in the run order. The container tests share one process, so running
    them last would leave a core idle. They run alongside the fast tests instead, which are not
    sensitive to timing."""
    marks = {mark.name for mark in item.iter_markers()}
    if "alone" in marks:
        return 4
    if "early" in marks:
        return -1
    if "container" in marks:
        return 2
    if "xdist_group" in marks:
        return 0
    return 1 if "slow" in marks else 3


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Runs each test under a file lock. Tests marked ``alone`` lock exclusively.
    Waiting does not count toward the timeout."""
    if item.config.getoption(namespace.INSIDE):
        return (yield)  # the stand-in holds the lock
    with open(__file__) as file:
        fcntl.flock(file, fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH)
        return (yield)


# ---------------------------------------------------------------- the last lines


def pytest_deselected(items: Sequence[pytest.Item]) -> None:
    """Adds a note on how to run the slow tests, which ``make test`` deselects."""
    slow = [item for item in items if item.get_closest_marker("slow")]
    if slow and slow[0].config.getoption("markexpr") == "not slow":
        for folder, number in sorted(Counter(folder_of(item.nodeid)[0] for item in slow).items()):
            command = f".venv/bin/pytest -m slow {folder}"
            _notes[f"slow tests left out of {folder}: {number}; to run them: {command}"] = None


def pytest_collection_finish(session: pytest.Session) -> None:
    """Adds the source of RabbitMQ to the summary if any selected test may need a broker."""
    if not any(item.get_closest_marker("cluster") for item in session.items):
        return
    from tests.support.cluster.sources import SourceRefused, sources

    try:
        _notes.update(dict.fromkeys(sources().lines()))
    except SourceRefused as refused:
        raise pytest.UsageError(str(refused)) from refused


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Fails the run if a test was skipped although ``GITQUORUM_TEST_REQUIRE_DOCKER`` is set.
    The summary names the test."""
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["notes"] = list(_notes)
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if (
        skips_fail()
        and reporter is not None
        and reporter.stats.get("skipped")
        and session.exitstatus == pytest.ExitCode.OK
    ):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Collects the notes of a worker that has finished."""
    _notes.update(dict.fromkeys(getattr(node, "workeroutput", {}).get("notes", ())))


def skips_fail() -> bool:
    return bool(os.environ.get("GITQUORUM_TEST_REQUIRE_DOCKER"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Prints one line for each kind of test, so that a missing kind is easy to notice."""
    for report in terminalreporter.getreports("skipped") if skips_fail() else ():
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
        terminalreporter.write_line(
            f"skipped, which is a failure here: {report.nodeid}: {reason}", red=True
        )
    counted: dict[str, Counter[str]] = {}
    for outcome in ("passed", "failed", "error", "skipped"):
        for report in terminalreporter.getreports(outcome):
            counted.setdefault(kind(report.nodeid), Counter())[outcome] += 1
    for name, counts in sorted(counted.items()):
        told = ", ".join(f"{number} {outcome}" for outcome, number in counts.items())
        terminalreporter.write_line(f"tests of kind {name}: {told}")
    for line in _notes:
        terminalreporter.write_line(line)
    if terminalreporter.config.getoption("rewrite_seconds") and not hasattr(
        terminalreporter.config, "workeroutput"
    ):
        passed = {report.nodeid for report in terminalreporter.getreports("passed")}
        # Set-up and teardown have no outcome.
        phases = terminalreporter.getreports("passed") + terminalreporter.getreports("")
        long_shares.write_seconds(report for report in phases if report.nodeid in passed)


def kind(nodeid: str) -> str:
    """Returns a test's kind, which is its folder under ``tests``.
    Compose tests are a separate kind."""
    folder, file = folder_of(nodeid)
    return (
        "compose"
        if file == "test_compose.py" and folder == "tests/containers"
        else folder.removeprefix("tests/")
    )


def folder_of(nodeid: str) -> tuple[str, str]:
    """Returns the test's top-level folder under ``tests``, and its file."""
    folder, _, file = nodeid.partition("::")[0].rpartition("/")
    return "/".join(folder.split("/")[:2]), file

"""The process log: levels, rotation and write failures."""

import json
import subprocess
import sys
from pathlib import Path

PRELUDE = (
    "import logging, sys, structlog; from pathlib import Path; from node.common import logs; "
    "log = structlog.get_logger()\n"
)


def run(script: str, *, to: str = "") -> subprocess.CompletedProcess[str]:
    """Runs the script in a separate process, because logging is configured per process."""
    command = ["sh", "-c", f'exec "$0" -c "$1" {to}', sys.executable, PRELUDE + script]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)


def events(text: str) -> list[str]:
    return [json.loads(line)["event"] for line in text.splitlines()]


def test_the_log_level_filters_lines_but_errors_are_always_written() -> None:
    lines = (
        "log.debug('d'); log.info('i'); log.warning('w'); log.error('e'); "
        "logging.getLogger('lib').info('noise')"
    )
    written = {
        level: events(run(f"logs.configure({level!r}); {lines}").stderr)
        for level in ("debug", "info", "warning")
    }
    assert written == {"debug": [*"diwe"], "info": [*"iwe"], "warning": [*"we"]}


def test_only_an_error_with_a_traceback_counts_as_a_fault() -> None:
    script = """logs.configure()
log.error("disk failed", exc_info=False); log.warning("not followed", exc_info=ValueError()); \
print(logs.TALLY.fault_at)
log.error("task failed", exc_info=ValueError()); print(logs.TALLY.fault_at > 0); \
logs.TALLY.fault_at = 0
logging.getLogger("pika").error("callback failed", exc_info=ValueError()); \
print(logs.TALLY.fault_at > 0)"""
    assert run(script).stdout.split() == ["0.0", "True", "True"]


def test_an_unwritable_log_drops_lines_without_raising() -> None:
    """A failed log write is counted, and never raises an exception (W4)."""
    script = "logs.configure(); log.info('a'); logging.error('b'); print(logs.TALLY.dropped)"
    assert run(script, to="2>/dev/full").stdout == "2\n"


def test_a_large_log_is_rotated_while_the_process_runs(tmp_path: Path) -> None:
    file = tmp_path / "log"
    script = f"""logs.FILE_BYTES_MAX = 1000; logs.configure(file=Path({str(file)!r}))
for number in range(100): log.info(str(number))
print('{{"event": "printed"}}', file=sys.stderr)"""
    assert run(script).stderr == ""
    assert sorted(each.name for each in tmp_path.iterdir()) == ["log", "log.1"]
    older = events((tmp_path / "log.1").read_text())
    newer = events(file.read_text())
    assert 1000 < (tmp_path / "log.1").stat().st_size < 1100
    assert older + newer == [*map(str, range(int(older[0]), 100)), "printed"]


def test_a_log_that_was_removed_is_recreated(tmp_path: Path) -> None:
    file = tmp_path / "log"
    run(
        f"file = Path({str(file)!r}); logs.configure(file=file); log.info('before'); "
        "file.unlink(); log.info('after')"
    )
    assert events(file.read_text()) == ["after"]


def test_a_flood_from_one_library_is_summed_up_and_hides_no_other_library() -> None:
    script = """import time
logs.time = type("Clock", (), {"monotonic": lambda: now, "time": time.time})
now = 0
logs.configure()
for _ in range(1000): logging.getLogger("asyncio").error("flood", exc_info=OSError())
logging.getLogger("pika.channel").error("other")
now = 1
while not logs.TALLY.dropped: time.sleep(0.01)
logging.getLogger("asyncio").error("later")
time.sleep(0.1)"""
    lines = [json.loads(line) for line in run(script).stderr.splitlines()]
    summaries = [(line["kind"], line["count"]) for line in lines if "count" in line]
    assert summaries == [("asyncio", 980)]
    assert [line["event"] for line in lines if "count" not in line] == [
        *["flood"] * 20,
        "other",
        "later",
    ]

"""Checks how ``tests/conftest.py`` schedules a run in several processes, using a few sample tests."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

TESTS = """
import time, pytest

def spend(tmp_path_factory, name):
    with open(tmp_path_factory.getbasetemp().parent / "diary", "a", buffering=1) as diary:
        diary.write(f"{name} begins\\n")
        time.sleep(0.3)
        diary.write(f"{name} ends\\n")

@pytest.mark.alone
@pytest.mark.parametrize("name", ["first", "second"])
def test_alone(tmp_path_factory, name): spend(tmp_path_factory, name)

@pytest.mark.parametrize("name", "abcd")
def test_with_others(tmp_path_factory, name): spend(tmp_path_factory, name)

@pytest.mark.slow
def test_slow(): raise AssertionError("it is left out")
"""


@pytest.mark.slow
def test_tests_marked_alone_run_alone_and_deselected_slow_tests_are_reported(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n  slow\n  alone\n")
    # A copy, because the lock is on the file, and this very test holds it.
    (tmp_path / "conftest.py").write_text((ROOT / "tests" / "conftest.py").read_text())
    (tmp_path / "some").mkdir()
    (tmp_path / "some" / "test_some.py").write_text(TESTS)
    kept = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--basetemp", "temporary"]
    command += ["-n", "2", "--dist", "loadgroup", "--no-loadscope-reorder", "-m", "not slow", "some"]
    done = subprocess.run(command, cwd=tmp_path, env=kept, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "\nslow tests left out of some: 1; to run them: .venv/bin/pytest -m slow some\n" in done.stdout
    diary = (tmp_path / "temporary" / "diary").read_text().splitlines()
    assert len(diary) == 12
    for name in ("first", "second"):
        at = diary.index(f"{name} begins")
        assert diary[at + 1] == f"{name} ends", diary

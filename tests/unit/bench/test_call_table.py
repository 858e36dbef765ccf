"""Calls are counted exactly, and every module of the project maps to a row of the table."""

import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

from bench.call_table import ELSEWHERE, OURS, ROWS, elsewhere, growth, row_of
from tests import ROOT

MODULES = {
    ".".join(file.relative_to(ROOT).with_suffix("").parts) for package in OURS for file in (ROOT / package).rglob("*.py")
}

PROGRAM = """
import asyncio, os, signal, sys, threading
sys.setswitchinterval(1e-5)

def leaf():
    len("C does not count")

def branch(times):
    for _ in range(times):
        leaf()

async def goes_on(times):
    for _ in range(times):
        await asyncio.sleep(0)

threads = [threading.Thread(target=branch, args=(5_000,)) for _ in range(4)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
asyncio.run(goes_on(3))
for _ in range(2):
    os.kill(os.getpid(), signal.SIGUSR2)
    branch(1)
"""


def test_every_call_of_every_thread_is_counted_once(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("open('hidden', 'w').close()")
    environment = os.environ | {"PYTHONPATH": f"{ROOT / 'bench/counting'}{os.pathsep}{tmp_path}"}
    subprocess.run([sys.executable, "-P", "-c", PROGRAM], cwd=tmp_path, env=environment, check=True, timeout=60)
    told = json.loads((tmp_path / "calls.json").read_text())
    ours = {function: times for function, times in told.items() if function.startswith("__main__:") and "<" not in function}
    assert ours == {
        "__main__:branch": 4 + 1,  # the second dump also counts every call since the start
        "__main__:leaf": 4 * 5_000 + 1,
        "__main__:goes_on": 1 + 3,  # each resumption counts as a call
    }
    assert (tmp_path / "hidden").exists(), "a process has one sitecustomize; ours runs the one that it hides"


def test_every_file_has_a_row() -> None:
    unknown = sorted(module for module in MODULES if row_of(module) == ELSEWHERE and not module.startswith("node.command"))
    assert not unknown, "say in bench/call_table.py to which row of ROWS these belong"


def test_every_name_in_the_table_has_a_file() -> None:
    names = [name for names in ROWS.values() for name in names.split() if name.partition(".")[0] in OURS]
    places = {name: ROOT / name.replace(".", "/") for name in names}
    stale = [name for name, place in places.items() if not (place.is_dir() or place.with_suffix(".py").is_file())]
    assert not stale, "these files have moved: ROWS in bench/call_table.py still names their old places"


def test_a_file_in_a_new_folder_is_elsewhere_until_it_has_a_row() -> None:
    assert row_of("node.storage.files") == row_of("node.storage.git.refs") == "objects and refs in the folder"
    assert row_of("node.storage.git.receive.index_pack") == "git judges"
    assert row_of("node.new.refs") == ELSEWHERE
    assert row_of("starlette.middleware.errors") == row_of("api.app")
    assert elsewhere(Counter({"node.new.refs:read": 2, "node.new.refs:write": 3, "asyncio.events:run": 1})) == {
        "node.new.refs": 5
    }


def test_a_function_that_moved_with_its_file_has_not_grown() -> None:
    before = Counter({"node.storage.refs:Refs.read": 10, "node.front:gone": 1})
    after = Counter({"node.storage.git.refs:Refs.read": 12})
    assert growth(before, after) == {"refs:Refs.read": 2, "front:gone": -1}

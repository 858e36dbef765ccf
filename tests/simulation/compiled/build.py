"""Copies the simulation into a folder, compiles it there with mypyc, and compares the copy with the original."""

import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from tests.simulation.compiled.rewrite import SUPPORT, rewritten
from tests.simulation.schedule import HANDOVER_SEEDS, REGION_SEEDS

ROOT = Path(__file__).parents[3]
FOLDERS = ("node/protocol", "tests/simulation")
"""These folders are copied in full. Only the modules that a schedule imports are compiled."""
INTERPRETED = ("__init__.py", "unset.py", "table.py")
"""Files that are not compiled. For example, mypyc cannot compile ``Table``, because it inherits from ``Mapping``."""

LIST = (
    "import sys, tests.simulation.schedule; print(*(getattr(each, '__file__', '') for each in sys.modules.values()), sep='\\n')"
)
SETUP = """
from mypyc.build import mypycify
from setuptools import setup

modules = mypycify({files!r}, opt_level="2", debug_level="0", group_name="simulation", multi_file=True)
setup(name="simulation", packages=[], ext_modules=modules)
"""


def write_copy(folder: Path) -> list[str]:
    """Copies the simulation into ``folder``, and returns the files that were rewritten. The copy also runs uncompiled."""
    for each in FOLDERS:
        shutil.copytree(ROOT / each, folder / each, ignore=shutil.ignore_patterns("__pycache__"))
    for package in ("node", "tests"):
        shutil.copy(ROOT / package / "__init__.py", folder / package)
    loaded = [file for file in map(Path, _python(ROOT, "-c", LIST)) if file.name not in INTERPRETED]
    ours = [file for file in loaded if any(file.is_relative_to(ROOT / each) for each in FOLDERS)]
    for file in ours:
        (folder / file.relative_to(ROOT)).write_text(rewritten(file.read_text()))
    (folder / "native_fields.py").write_text(SUPPORT)
    return ["native_fields.py", *(str(file.relative_to(ROOT)) for file in ours)]


def compile_copy(folder: Path, files: list[str]) -> None:
    (folder / "setup.py").write_text(SETUP.format(files=files))
    _python(folder, "setup.py", "--quiet", "build_ext", "--inplace")


def differing(folder: Path, count: int) -> list[int]:
    """Runs the first ``count`` seeds of each kind in the copy and the original. Returns the seeds whose traces differ."""
    seeds = [first + number for first in (0, HANDOVER_SEEDS, REGION_SEEDS) for number in range(count)]
    traces = zip(seeds, _traces(ROOT, seeds), _traces(folder, seeds), strict=True)
    return [seed for seed, original, copied in traces if original != copied]


def _traces(folder: Path, seeds: Iterable[int]) -> list[str]:
    return _python(folder, "-m", "tests.simulation.replay", "--hash", "--seed", *map(str, seeds))


def _python(folder: Path, *words: str) -> list[str]:
    done = subprocess.run([sys.executable, *words], cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"python {words[0]} failed in {folder}:\n{done.stdout[-4000:]}{done.stderr[-4000:]}")
    return done.stdout.splitlines()

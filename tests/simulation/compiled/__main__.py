"""Builds a copy of the simulation that runs twice as fast. It needs mypy, setuptools, a C compiler and about five minutes.

Run ``python -m tests.simulation`` in the new folder, and replay any failure with the uncompiled code.
"""

import argparse
import sys
from pathlib import Path

from tests.simulation.compiled.build import compile_copy, differing, write_copy


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.compiled", description=__doc__)
    parser.add_argument("folder", type=Path, help="must not exist")
    parser.add_argument("--compare", type=int, default=300, help="seeds of each kind whose traces must be equal (300)")
    options = parser.parse_args()
    if options.folder.exists():
        parser.error(f"{options.folder} exists")
    files = write_copy(options.folder)
    sys.stderr.write(f"compiling {len(files)} modules\n")
    compile_copy(options.folder, files)
    sys.stderr.write("comparing traces\n")
    seeds = differing(options.folder, options.compare)
    sys.stdout.write(f"these seeds run differently: {seeds}\n" if seeds else f"{3 * options.compare} traces are equal\n")
    return int(bool(seeds))


if __name__ == "__main__":
    sys.exit(main())

"""Records the fixtures of a release by running that release's program.

    python -m tests.compatibility.record NAME CHECKOUT

CHECKOUT has the release's source, and the ``.venv`` that ``make setup`` creates there. Needs git-lfs and ssh-keygen.
"""

import argparse
import tempfile
from pathlib import Path

from tests.compatibility import data, receiver
from tests.compatibility.fixtures import FOLDER, Installation


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("name")
    parser.add_argument("checkout", type=Path)
    arguments = parser.parse_args()
    target, python = FOLDER / arguments.name, str(arguments.checkout.absolute() / ".venv/bin/python")
    target.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, receiver.receiving():
        cluster = Installation(Path(folder), python=python, settings=receiver.SETTINGS)
        try:
            data.record(cluster, target)
        finally:
            cluster.cli("down")


if __name__ == "__main__":
    main()

"""Records the fixtures of a release by running that release's program.

    python -m tests.compatibility.record NAME CHECKOUT

CHECKOUT must contain the release's source, and a .venv created by `make setup`. The script needs
git-lfs and ssh-keygen. Data that is already recorded is kept, so the command can be repeated after
adding calls to calls.txt.
"""

import argparse
import tempfile
from contextlib import closing
from pathlib import Path

from tests.compatibility import data, interface, machines, receiver
from tests.compatibility.checkout import check_runs_own_source
from tests.compatibility.fixtures import (
    FOLDER,
    RELEASES,
    STATES,
    Installation,
    having,
    unpack,
)

LATER_STATES = {
    "grown": data.record_grown,
    "deferred": data.record_deferred,
    "mirrored": data.record_mirrored,
    "restored": data.record_restored,
    "archived": data.record_archived,
    "reviewed": data.record_reviewed,
    "queued": data.record_queued,
    "unfinalized": data.record_unfinalized,
}


def record(release, checkout, scratch):
    target = FOLDER / release
    python = str(checkout / ".venv/bin/python")
    assert release in RELEASES, f"add {release} to RELEASES in fixtures.py"
    check_runs_own_source(checkout)
    target.mkdir(parents=True, exist_ok=True)
    if not all((target / f"{state}.tar.xz").exists() for state in STATES):
        with (
            receiver.receiving(),
            closing(Installation(scratch, python=python, settings=receiver.SETTINGS)) as cluster,
        ):
            data.record(cluster, target)
    for state, record_state in LATER_STATES.items():
        (scratch / state).mkdir()
        cluster = Installation(scratch / state, python=python, settings=receiver.SETTINGS)
        if release not in having(state):
            with receiver.receiving(), closing(cluster):
                record_state(cluster, target)
    if release not in having("setup"):
        machines.record(python, target, scratch / "setup")
    _write(
        target / "declared.txt",
        interface.declared(python, checkout) | interface.documented_events(checkout),
    )
    cluster = unpack(release, "grown", scratch / "interface")
    cluster.python = python
    _write(target / "observed.txt", interface.observed(cluster, release, interface.CALLS))


def _write(path, facts):
    path.write_text("".join(f"{fact}\n" for fact in sorted(facts)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("name")
    parser.add_argument("checkout", type=Path)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        record(arguments.name, arguments.checkout.absolute(), Path(folder))

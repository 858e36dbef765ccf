"""``python -m tests.longruns.mirrors [PART…]``: checks push mirrors on three real nodes, against
Gitea and a second cluster. ``make test-mirrors`` runs it.

Exit code 0: every part has passed, every fault has fired, and no token has leaked.
"""

import argparse
import shutil
import sys
import time
import traceback
from contextlib import AbstractContextManager, nullcontext
from functools import partial

from tests.longruns.mirrors import recoveries, states
from tests.longruns.mirrors.history import History
from tests.longruns.mirrors.world import World, world
from tests.support.farm import Client, optional_farm

CASES = {
    "conflict": states.conflict,
    "protected": states.protected,
    "token": states.revoked_token,
    "mutual": states.mutual,
    "rename": states.rename,
    "transfer": states.transfer,
    "rotation": states.rotation,
    "sha256": states.sha256,
    "erased": recoveries.erased,
    "rollback": recoveries.rollback,
    "restore": recoveries.restore,
}
PARTS = ["history", *CASES]


def main() -> int:
    options = _options()
    failed = []
    with world(options.gitea) as made:
        history = History(made, options)
        parts = {"history": history.run} | {name: partial(CASES[name], made) for name in CASES}
        for name in options.parts:
            began_at = time.monotonic()
            try:
                with _farm_during(name, made):
                    said = parts[name]()
            except Exception:
                said = f"FAILED\n{traceback.format_exc()}{made.describe()}"
                failed.append(name)
            _say(f"{name} ({time.monotonic() - began_at:.0f} s): {said}")
            made.reset()

        flaws = made.flaws()
        for flaw in flaws:
            _say(f"FAILED: {flaw}")
        if failed or flaws:
            _say(f"the logs are in {made.keep_logs()}")
            return 1

    _say(f"no token was in a log, or in the command lines during {made.watch.pushes} pushes")
    _say(
        f"in all: {history.pushes} pushes, {history.kills} kills, {history.writes} writes in "
        f"order, and {len(CASES.keys() & options.parts)} further cases"
    )
    return 0


def _farm_during(part: str, made: World) -> AbstractContextManager[None]:
    if part in ("rollback", "restore"):  # these lose acknowledged writes on purpose
        return nullcontext()
    client = Client(lambda: [node.url for node in made.here.nodes], made.here.token)
    return optional_farm(client, owner=f"farm-{part}")


def _say(line: str) -> None:
    print(line, flush=True)  # noqa: T201


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.longruns.mirrors", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (all)")
    parser.add_argument("--gitea", default="gitea", metavar="PATH")
    sizes = {
        "pushes": (300, "history: how many pushes, at least"),
        "kills": (4, "history: how often the sender is killed in the middle of an update"),
        "away": (60, "history: seconds for which each target is away"),
        "file-kib": (2048, "history: the size of a large file"),
        "seed": (1, "history: chooses the pushes"),
    }
    for name, (default, meaning) in sizes.items():
        parser.add_argument(
            f"--{name}", type=int, default=default, metavar="N", help=f"{meaning} ({default})"
        )
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}; there are: {', '.join(PARTS)}")
    for name in sizes:
        if getattr(options, name.replace("-", "_")) <= 0:
            parser.error(f"--{name} has to be positive")
    options.parts = list(dict.fromkeys(options.parts or PARTS))
    options.gitea = shutil.which(options.gitea)
    if not (options.gitea and shutil.which("git-lfs")):
        parser.error("Gitea or git-lfs is missing; run: make test-mirrors")
    return options


if __name__ == "__main__":
    sys.exit(main())

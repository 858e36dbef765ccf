"""Installs this checkout in /opt/gitquorum, and moves the machine's node to it."""

import argparse
import os
import sys
from pathlib import Path

from tools.installer.build import build
from tools.installer.output import FAILED, InstallError, say
from tools.installer.releases import Release, Releases
from tools.installer.switch import Switch

CHECKOUT = Path(__file__).parents[2]
WAIT_S = 600


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="tools/install", description=__doc__, allow_abbrev=False)
    parser.add_argument("--rollback", action="store_true", help="go back to the previous release")
    parser.add_argument(
        "--force", action="store_true", help="restart the node even if another node is down"
    )
    parser.add_argument(
        "--wait",
        type=int,
        default=WAIT_S,
        metavar="SECONDS",
        help="how long the node may take to be current",
    )
    parser.add_argument(
        "--root", type=Path, default=Path("/"), help="install below this folder, for tests"
    )
    options = parser.parse_args(arguments)
    releases = Releases(options.root.absolute())
    umask = os.umask(0o022)
    try:
        with releases.locked() as lock:
            target = _previous(releases) if options.rollback else build(CHECKOUT, releases, lock)
            switch = Switch(
                releases, target, back=options.rollback, force=options.force, wait_s=options.wait
            )
            switch.run()
    except (InstallError, OSError) as error:
        say(str(error))
        return error.code if isinstance(error, InstallError) else FAILED
    except KeyboardInterrupt:
        say("interrupted; run the same command again to finish")
        return FAILED
    finally:
        os.umask(umask)
    return 0


def _previous(releases: Releases) -> Release:
    previous = releases.previous
    if not previous or not previous.marker.exists():
        raise InstallError(
            "this machine has no earlier release; to install 0.5.0 or later, "
            "run make install in its checkout"
        )
    if not previous.python.exists():
        raise InstallError(
            f"the Python of {previous} has been removed; to return to that version, "
            "run make install in its checkout"
        )
    return previous


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""Takes the source of a release from this repository's history, so that it can run beside the
current code."""

import os
import sysconfig
import venv
from pathlib import Path

from tests.support.cluster.harness import run

ROOT = Path(__file__).parents[2]
PACKAGES = ("node", "api", "broker")


def why_unavailable(release):
    """Returns why the release cannot be extracted, or an empty string if it can."""
    if run(["git", "cat-file", "-e", f"{release}^{{commit}}"], os.environ, ROOT, ok=False).code:
        return (
            f"the history of this checkout lacks the release {release}; in a shallow clone, "
            "run `git fetch --unshallow`"
        )
    return ""


def extract(release, folder):
    """Writes the release's source and manual to ``folder``, with a ``.venv`` that uses the
    libraries of the current one.

    ``PYTHONPATH`` would not be enough, because a node does not pass its environment to every
    process that it starts."""
    folder.mkdir()
    run(
        ["git", "archive", "--output", str(folder / "source.tar"), release, *PACKAGES, "docs"],
        os.environ,
        ROOT,
    )
    run(["tar", "-xf", "source.tar"], os.environ, folder)
    venv.create(folder / ".venv", symlinks=True)
    libraries = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder / ".venv")}))
    (libraries / "release.pth").write_text(f"{folder}\n{sysconfig.get_path('purelib')}\n")
    check_runs_own_source(folder)
    return folder


def check_runs_own_source(checkout):
    """Checks that the checkout's ``.venv`` imports the source beside it.
    A copied ``.venv`` imports that of its origin."""
    script = f"for name in {PACKAGES}: print(__import__(name).__path__[0])"
    found = run(
        [str(checkout / ".venv/bin/python"), "-P", "-c", script], os.environ, checkout
    ).out.splitlines()
    assert [Path(each).resolve() for each in found] == [
        checkout.resolve() / name for name in PACKAGES
    ], found

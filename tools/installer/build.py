"""Builds a release from a checkout: the locked dependencies, as wheels that match their hashes, and
the project's own wheel.

A release is named after its version and a digest of everything that it is built from. The same
checkout therefore finds its release again, and a changed one gets another, even if the version is
the same.
"""

import hashlib
import os
import runpy
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path

from tools.installer.launcher import write_launcher
from tools.installer.output import InstallError, run, say
from tools.installer.releases import Release, Releases, sync

PACKAGES = ("node", "broker", "api")
MANUAL = ("docs", "SECURITY.md", "tests/README.md", "compose.yaml", "chart/values.yaml")
RUNTIME_LOCK = "requirements-runtime.lock"
BUILD_LOCK = "requirements-build.lock"
STEP_TIMEOUT_S = 1800.0
HIDDEN_FOLDERS = ("/root", "/home", "/run/user", "/tmp")
"""The unit's ``ProtectHome`` and ``PrivateTmp`` hide these from the node."""
_REDIRECTS = ("PYTHON", "PIP_TARGET", "PIP_PREFIX", "PIP_ROOT", "PIP_USER", "HATCH_")
"""Variables with these prefixes would change what is installed, or where.
Those that choose a package index are kept."""


def build(checkout: Path, releases: Releases, lock: int) -> Release:
    """Returns the checkout's release, and builds it unless it is complete."""
    python = _python()
    sources = read_sources(checkout)
    version = runpy.run_path(str(checkout / "node/__init__.py"))["__version__"]
    release = releases.named(f"{version}-{digest(sources, python)}")
    if release.marker.exists():
        return release

    say(f"building {release} with {python} …")
    if sys.version_info.releaselevel != "final":
        say(
            f"{python} is a prerelease, which may lack security fixes; to use another: "
            "make install PYTHON=/path/to/python3"
        )
    release.remove()
    try:
        readme = (checkout / "README.md").read_bytes()
        _fill(release, python, {**sources, "README.md": readme}, lock)
    except BaseException:
        release.remove()
        raise
    release.marker.touch()
    sync(release.folder)
    return release


def read_sources(checkout: Path) -> dict[str, bytes]:
    """Reads the files once, so that the release matches its name even if the checkout changes
    during the build."""
    paths = [checkout / name for name in ("pyproject.toml", RUNTIME_LOCK, BUILD_LOCK)]
    for name in (*PACKAGES, *MANUAL):
        top = checkout / name
        paths += [path for path in (top, *top.rglob("*")) if path.is_file()]
    names = sorted(path.relative_to(checkout) for path in paths)
    return {
        str(name): (checkout / name).read_bytes()
        for name in names
        if not any(map(_is_leftover, name.parts))
    }


def _is_leftover(name: str) -> bool:
    return name == "__pycache__" or name.startswith(".") or name.endswith("~")


def digest(sources: Mapping[str, bytes], python: Path) -> str:
    total = hashlib.sha256(f"{python} {sys.implementation.cache_tag}\0".encode())
    for name, content in sources.items():
        total.update(os.fsencode(name) + b"\0" + hashlib.sha256(content).digest())
    return total.hexdigest()[:12]


def _python() -> Path:
    """Returns the real interpreter.
    A link to it may belong to a virtual environment, or later point to another version."""
    python = Path(sys.executable).resolve()
    is_hidden = any(map(python.is_relative_to, HIDDEN_FOLDERS))
    if is_hidden or not all(each.stat().st_mode & 0o001 for each in python.parents):
        raise InstallError(
            f"the node's user could not run {python}; name a Python in /usr or /opt: "
            "make install PYTHON=PATH"
        )
    return python


def _fill(release: Release, python: Path, sources: Mapping[str, bytes], lock: int) -> None:
    work = release.folder / "build"
    source = work / "source"
    backend = work / "backend"
    wheels = work / "wheels"
    for name, content in sources.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_bytes(content)
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(_REDIRECTS)
    }

    def step(what: str, *command: str | Path, **variables: str) -> None:
        say(f"  {what}")
        # The step inherits the lock. If this process is killed, no other run can begin until the
        # step has ended too.
        run(
            f"cannot {what}",
            command,
            STEP_TIMEOUT_S,
            cwd=source,
            env=environment | variables,
            pass_fds=[lock],
        )

    # The lock files are complete. Without --no-deps, pip 23.0 takes a package that is required with
    # extras for an unpinned one.
    pip = (
        release.python,
        "-Im",
        "pip",
        "install",
        "-q",
        "--disable-pip-version-check",
        "--no-input",
        "--no-deps",
        "--no-compile",
    )
    locked = *pip, "--require-hashes", "--only-binary", ":all:", "--requirement"
    step("create a virtual environment", python, "-Im", "venv", release.folder)
    step("install the locked dependencies", *locked, RUNTIME_LOCK)
    step("install the build backend", *locked, BUILD_LOCK, "--target", backend)
    step(
        "build the wheel",
        release.python,
        "-Psm",
        "hatchling",
        "build",
        "-t",
        "wheel",
        "-d",
        wheels,
        PYTHONPATH=str(backend),
    )
    step("install the wheel", *pip, "--no-index", *wheels.glob("*.whl"))
    step(
        "compile the modules",
        release.python,
        "-Im",
        "compileall",
        "-q",
        "-j",
        "0",
        release.folder / "lib",
    )
    write_launcher(release, sys.implementation.cache_tag)
    step("start the new release", release.program, "--version")
    shutil.rmtree(work)
    run(
        "cannot write the release to disk",
        ["sync", "--file-system", release.folder],
        STEP_TIMEOUT_S,
    )

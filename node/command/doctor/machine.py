"""Checks of this machine: Python, git, the broker program and the clock."""

import subprocess
import sys
import time

from node.command.doctor.check import Check
from node.command.local import docker
from node.command.local.rabbitmq import server_script
from node.ports.packing import GIT_VERSION_MIN
from node.storage.git.process import VERSION_MIN, version_of


def python_version() -> list[Check]:
    """Never a problem: the package does not install on a Python older than 3.11. But the version is useful to know."""
    version = ".".join(str(part) for part in sys.version_info[:3])
    return [Check("python", "ok", f"{version} ({sys.executable})")]


def git_version() -> list[Check]:
    install = "apt-get install git"
    try:
        said = subprocess.run(["git", "--version"], capture_output=True, text=True, timeout=10, check=True).stdout
    except FileNotFoundError:
        return [Check("git", "problem", "not installed", install)]
    except (subprocess.SubprocessError, OSError) as error:
        return [Check("git", "problem", f"does not run: {error}", install)]
    return [check_git_version(said)]


def check_git_version(said: str) -> Check:
    """Parses the output of ``git --version``."""
    version = version_of(said)
    if version is None:
        return Check("git", "problem", f"unknown version: {said.strip()}", "apt-get install git")
    if version < VERSION_MIN:
        wanted = ".".join(map(str, VERSION_MIN))
        return Check("git", "problem", f"{said.strip()} is older than {wanted}, which a node needs", "apt-get install git")
    if version < GIT_VERSION_MIN:
        wanted = ".".join(map(str, GIT_VERSION_MIN))
        return Check("git", "note", f"{said.strip()} is older than {wanted}: packs are not joined", "apt-get install git")
    return Check("git", "ok", said.strip())


def broker_available() -> list[Check]:
    script = server_script()
    if script is not None:
        return [Check("broker", "ok", f"rabbitmq-server: {script}")]
    if docker.engine():
        return [Check("broker", "ok", "no rabbitmq-server, but a Docker engine")]
    return [
        Check(
            "broker",
            "note",
            "no rabbitmq-server, no Docker engine: the direct transport is used",
            "apt-get install rabbitmq-server",
        )
    ]


def clock_set() -> list[Check]:
    """The protocol does not need clocks. But a wrong date makes histories confusing for people."""
    if time.time() < 1_700_000_000:
        return [Check("clock", "problem", time.strftime("it is set to %Y-%m-%d"), "timedatectl set-ntp true")]
    return [Check("clock", "ok", time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime()))]

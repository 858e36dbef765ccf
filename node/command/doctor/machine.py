"""Checks of this machine: what a node requires, the broker program and the clock."""

import time

from node.command.doctor.check import Check
from node.command.local import docker
from node.command.local.rabbitmq import server_script
from node.ports.packing import GIT_VERSION_MIN
from node.storage.environment import Requirement, requirements
from node.storage.git.process import version_of


def environment() -> list[Check]:
    return [_check_of(requirement) for requirement in requirements()]


def _check_of(requirement: Requirement) -> Check:
    name, found, fix = requirement
    if (git := version_of(found)) and git < GIT_VERSION_MIN:
        wanted = ".".join(map(str, GIT_VERSION_MIN))
        return Check(name, "note", f"{found} is older than {wanted}: repositories are not repacked", "apt-get install git")
    return Check(name, "problem" if fix else "ok", found, fix)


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
    """Checks the date. The protocol does not need clocks, but a wrong date makes history confusing to read."""
    if time.time() < 1_700_000_000:
        return [Check("clock", "problem", time.strftime("it is set to %Y-%m-%d"), "timedatectl set-ntp true")]
    return [Check("clock", "ok", time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime()))]

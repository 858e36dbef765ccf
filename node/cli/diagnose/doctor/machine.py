"""Checks of this machine: what a node requires, the broker program, the clock and the node's
systemd unit."""

import os
import re
import shlex
import stat
import time
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

from node.cli.deploy import machines
from node.cli.deploy.local import docker
from node.cli.deploy.local.rabbitmq import server_script
from node.cli.deploy.machine_node import as_owner_of, system_path
from node.common.platform.installation import NODE_FOLDER
from node.common.ports.packing import GIT_VERSION_MIN
from node.config import StoredConfig
from node.config.config import PATHS
from node.service.checks.check import Check
from node.storage.environment import Requirement, requirements
from node.storage.git.process import version_of

MANUAL = "see: gitquorum manual run/upgrading#replace-the-systemd-unit"

_KILL_MODES = ("", "control-group", "mixed", "process", "none")
"""systemd ignores an assignment of any other value."""
_HIDDEN = (("home",), ("root",), ("tmp",))
"""The unit hides these top-level folders from the node."""
_GIT_FOR_MERGES = (2, 38)
"""Older git versions lack ``merge-tree --write-tree``."""


def environment() -> list[Check]:
    return [_check_of(requirement) for requirement in requirements()]


def _check_of(requirement: Requirement) -> Check:
    name, found, fix = requirement
    git = version_of(found)
    if git and git < _GIT_FOR_MERGES:
        wanted = ".".join(map(str, _GIT_FOR_MERGES))
        detail = f"{found} is too old: diverged branches cannot be merged"
        if git < GIT_VERSION_MIN:
            detail += ", and repositories are not repacked"
        return Check(name, "note", detail, f"install git {wanted} or newer, and restart the node")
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
    """Checks the date.
    The protocol does not need clocks, but a wrong date makes history confusing to read."""
    if time.time() < 1_700_000_000:
        return [
            Check(
                "clock",
                "problem",
                time.strftime("it is set to %Y-%m-%d"),
                "timedatectl set-ntp true",
            )
        ]
    return [Check("clock", "ok", time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime()))]


def installed_unit(folder: Path) -> list[Check]:
    """Checks the installed systemd unit. Reports nothing if the unit is absent, unreadable, or for
    a different node folder.

    A link to a unit file in the service's folder is unsafe."""
    unit = Path(machines.UNITS, machines.UNIT_FILE)
    try:
        parts = [unit, *sorted(unit.with_name(f"{unit.name}.d").glob("*.conf"))]
        settings = [
            setting
            for part in parts
            for setting in _service_settings(part.read_text("utf-8-sig", "replace"))
        ]
        files = [part.resolve() for part in parts]
        with_parents = (path for file in files for path in (file, *file.parents))
        exposed = next(filter(_others_can_change, with_parents), None)
    except OSError:
        return []
    command = [value for name, value in settings if name == "ExecStart"][-1:]
    if not any(
        re.search(rf"""[ ="']{re.escape(str(folder.absolute()))}/node\.toml""", each)
        for each in command
    ):
        return []
    checks = []
    if exposed:
        detail = (
            f"a user other than root can change {shlex.quote(str(exposed))}, "
            f"and become root through {unit}"
        )
        checks.append(Check("systemd", "problem", detail, MANUAL))
    if [value for name, value in settings if name == "KillMode" and value in _KILL_MODES][-1:] != [
        "mixed"
    ]:
        checks.append(
            Check(
                "systemd",
                "note",
                f"{unit} lacks KillMode=mixed, so a restart fails running requests",
                MANUAL,
            )
        )
    checks += _stays_up(unit, dict(settings))
    return checks or [Check("systemd", "ok", f"only root can change {unit}")]


def _stays_up(unit: Path, settings: Mapping[str, str]) -> list[Check]:
    """Checks for two protections that old units lack."""
    checks = []
    if settings.get("OOMPolicy") != "continue":
        detail = (
            f"{unit} lacks OOMPolicy=continue, "
            "so the node restarts if the kernel kills a git process"
        )
        add = f"mkdir -p {unit}.d && printf '[Service]\\nOOMPolicy=continue\\n' > {unit}.d/oom.conf"
        checks.append(
            Check("systemd", "note", detail, "add that setting", (add, "systemctl daemon-reload"))
        )
    rule = system_path(machines.NEEDRESTART)
    if rule.parent.is_dir() and not rule.exists():
        detail = "needrestart may restart all nodes at once"
        add = f"echo {shlex.quote(machines.NO_RESTART)} > {rule}"
        checks.append(Check("systemd", "note", detail, "exempt the service", (add,)))
    return checks


def files_readable(folder: Path) -> list[Check]:
    """Finds the files that root can read, but the node cannot.
    A running node needs some of them only at its next start."""
    try:
        config = StoredConfig.from_file(folder / "node.toml")
        owner = folder.stat()
    except ValueError, OSError:
        return []  # another check reports this
    configured = (getattr(config, name) for name in PATHS)
    files = [folder / "node.toml"]
    files += (path for path in configured if path and os.path.exists(path))
    files += (path for path in (folder / "ca.pem", folder / "ca.key") if path.exists())
    with as_owner_of(folder):
        unreadable = [path for path in files if not os.access(path, os.R_OK)]
    if folder == system_path(NODE_FOLDER):
        outside = (path for path in files if not path.resolve().is_relative_to(folder.resolve()))
        unreadable += [
            path
            for path in outside
            if path.resolve().parts[1:2] in _HIDDEN and path not in unreadable
        ]
    checks = []
    for path in unreadable:
        problem = partial(
            Check,
            "configuration",
            "problem",
            f"the node cannot read {path}, so its next start may fail",
        )
        if path.resolve().is_relative_to(folder.resolve()):
            quoted = shlex.quote(str(path))
            checks.append(
                problem(
                    "give it to the node's user",
                    (f"chown -h {owner.st_uid}:{owner.st_gid} {quoted}",),
                )
            )
        elif path in (config.tls_certificate, config.tls_key):
            checks.append(problem("let the node have a copy: gitquorum install-certificate FOLDER"))
        else:
            checks.append(
                problem(f"move it into {folder}, give it to the node's user, and correct node.toml")
            )
    return checks


def _service_settings(unit: str) -> Iterator[tuple[str, str]]:
    """Yields the assignments in ``[Service]``.
    In systemd's syntax a comment is a whole line, and a backslash joins lines."""
    section = ""
    without_comments = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", unit)
    lines = without_comments.replace("\\\n", " ").split("\n")
    for line in map(str.strip, lines):
        if line.startswith("["):
            section = line
        elif section == "[Service]":
            name, _, value = line.partition("=")
            yield name.strip(), value.strip()


def _others_can_change(path: Path) -> bool:
    """Whether a user other than root can change the path.
    In a sticky directory, others cannot replace root's files."""
    status = path.stat()
    writers = stat.S_IWOTH | (stat.S_IWGRP if status.st_gid else 0)
    return status.st_uid != 0 or bool(
        status.st_mode & writers and not status.st_mode & stat.S_ISVTX
    )

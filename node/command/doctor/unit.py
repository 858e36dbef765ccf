"""Checks the node's systemd unit. The 0.3.0 manual advised linking to a unit file in the service's folder, which is unsafe."""

import re
import shlex
import stat
from pathlib import Path

from node.command.deploy import machines
from node.command.doctor.check import Check

MANUAL = "docs/run/upgrading.md, Replace the systemd unit"


def installed_unit(folder: Path) -> list[Check]:
    """Checks the installed systemd unit. Reports nothing if the unit is absent, unreadable, or for a different node folder."""
    unit = Path(machines.UNITS, machines.UNIT_FILE)
    try:
        parts = [unit, *sorted(unit.with_name(f"{unit.name}.d").glob("*.conf"))]
        text = "\n".join(part.read_text(errors="replace") for part in parts)
        files = [part.resolve() for part in parts]
        exposed = next((path for file in files for path in (file, *file.parents) if _others_can_change(path)), None)
    except OSError:
        return []
    if f" {folder.absolute()}/node.toml" not in text:
        return []
    checks = []
    if exposed:
        detail = f"a user other than root can change {shlex.quote(str(exposed))}, and become root through {unit}"
        checks.append(Check("systemd", "problem", detail, MANUAL))
    if re.findall(r"^\s*KillMode\s*=\s*(\S+)", text, re.MULTILINE)[-1:] != ["mixed"]:
        checks.append(Check("systemd", "note", f"{unit} lacks KillMode=mixed, so a restart fails running requests", MANUAL))
    return checks or [Check("systemd", "ok", f"only root can change {unit}")]


def _others_can_change(path: Path) -> bool:
    """Whether a user other than root can change the path. In a sticky directory, others cannot replace root's files."""
    status = path.stat()
    writers = stat.S_IWOTH | (stat.S_IWGRP if status.st_gid else 0)
    return status.st_uid != 0 or bool(status.st_mode & writers and not status.st_mode & stat.S_ISVTX)

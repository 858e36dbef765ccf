"""Checks that alerts have a receiver."""

from contextlib import suppress
from pathlib import Path

from node.cli.deploy.local.home import Home
from node.cli.deploy.observability import programs
from node.cli.deploy.observability.files import NOBODY
from node.cli.deploy.observability.receiver import names_a_receiver
from node.common.text.files import read_text
from node.config import StoredConfig
from node.service.checks.check import Check


def alerts_delivered(home: Home) -> list[Check]:
    """Checks alert delivery.
    A single node's folder usually has no ``alertmanager.yml``, so only its metrics are checked."""
    path = home.folder / programs.ALERTMANAGER
    if home.exists or path.exists():
        return [alert_receiver(path, "--observability")]
    with suppress(ValueError, OSError):  # another check reports this
        if not StoredConfig.from_file(home.config).metrics_port:
            return [
                Check(
                    "alerts",
                    "note",
                    f"{NOBODY}: this node has no metrics_port",
                    "see: gitquorum manual run/monitoring",
                )
            ]
    return []


def alert_receiver(path: Path, options: str) -> Check:
    try:
        if names_a_receiver(read_text(path, errors="replace")):
            return Check("alerts", "ok", f"{path} names a receiver")
    except PermissionError:
        return Check("alerts", "note", f"{path} cannot be read", "run doctor as its owner")
    except FileNotFoundError:
        pass
    return Check("alerts", "note", NOBODY, f"gitquorum init {options} --alert-to URL")

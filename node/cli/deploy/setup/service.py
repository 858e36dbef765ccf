"""The steps of ``setup`` that need root: the service's user, its folder and its systemd unit. Each
is safe to repeat.

Nothing here reads a file in the node's folder. In particular, the unit comes from this program and
not from the copy there.
"""

import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.machine_node import ROOT_VARIABLE, as_owner_of, system_path
from node.cli.deploy.machines import NEEDRESTART, NO_RESTART, PROGRAM, UNIT, UNIT_FILE, UNITS
from node.common.platform.installation import NODE_FOLDER, SERVICE, systemd
from node.common.platform.locks import holding
from node.migrations.backup_timer import TIMER_RECORD, TIMER_UNIT, Timer, installed_timer
from node.storage.files import fsync, write_private_text

USER = "gitquorum"
LOG = systemd().logs
PROGRAM_TIMEOUT_S = 60.0
_SEARCHED = (
    UNITS,
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
)
_ADMINISTRATION = ("/usr/sbin", "/sbin")
"""``su`` without a login shell leaves these folders out of ``PATH``."""


def is_root() -> bool:
    return os.geteuid() == 0 or bool(os.environ.get(ROOT_VARIABLE))


def check_root() -> None:
    if not is_root():
        raise CommandError(
            "this command changes a system service, so run it as root, for example with sudo"
        )


@contextmanager
def alone() -> Iterator[None]:
    """Keeps a second ``setup`` out.
    Without the units' folder, the check of systemd ends the run before any change."""
    units = system_path(UNITS)
    if not units.is_dir():
        yield
        return
    busy = CommandError("another gitquorum setup is running on this machine", Exit.UNAVAILABLE)
    with holding(units, busy):
        yield


def user_ids() -> tuple[int, int] | None:
    """Returns the IDs of the service's user and of its group, if the user exists."""
    fields = ask("getent", "passwd", USER).split(":")
    return (int(fields[2]), int(fields[3])) if len(fields) > 3 else None


def make_user() -> tuple[int, int]:
    if user_ids() is None:
        group = ("--gid", USER) if ask("getent", "group", USER) else ("--user-group",)
        _run(
            "useradd",
            "--system",
            *group,
            "--home-dir",
            "/nonexistent",
            "--shell",
            "/usr/sbin/nologin",
            USER,
        )
    ids = user_ids()
    if ids is None or ids[0] == 0:
        raise CommandError(
            f"the user {USER} must exist and must not be root; check it with: getent passwd {USER}"
        )
    return ids


def make_folder(folder: Path, ids: tuple[int, int]) -> None:
    """Hands the folder to the service's user, together with a volume that is mounted on
    ``data``."""
    if not folder.parent.exists():
        folder.parent.mkdir(parents=True)
        folder.parent.chmod(0o755)
    folder.mkdir(mode=0o700, exist_ok=True)
    with suppress(FileNotFoundError):
        descriptor = os.open(folder / "data", os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            os.fchown(descriptor, *ids)
        finally:
            os.close(descriptor)
    folder.chmod(0o700)
    os.chown(folder, *ids)
    fsync(folder.parent)


def existing_unit() -> Path | None:
    for folder in _SEARCHED:
        path = system_path(folder) / UNIT_FILE
        if os.path.lexists(path):
            return path
    return None


def install_unit(folder: Path, url: str) -> None:
    """Writes the unit and the rule for needrestart, unless they exist.
    The operator may have changed them."""
    rule = system_path(NEEDRESTART)
    if not os.path.lexists(rule):
        for each in (rule.parents[1], rule.parent):
            each.mkdir(mode=0o755, exist_ok=True)
        write_private_text(
            rule, f"# Restart one gitquorum node at a time, by hand.\n{NO_RESTART}\n", 0o644
        )
    if existing_unit() is None:
        text = UNIT.format(url=url, place=folder, program=system_path(PROGRAM))
        write_private_text(system_path(UNITS) / UNIT_FILE, text, 0o644)
        fsync(system_path(UNITS))


def start() -> None:
    _run("systemctl", "daemon-reload")
    _run("systemctl", "enable", "--now", SERVICE)


def stop() -> None:
    _run("systemctl", "stop", SERVICE)


def restart() -> None:
    _run("systemctl", "restart", SERVICE)


def may_be_running() -> bool:
    return ask("systemctl", "show", "--property=ActiveState", "--value", SERVICE) not in (
        "inactive",
        "failed",
    )


def remove() -> None:
    """Stops the node, and removes all that root has installed for it."""
    remove_timer()
    if existing_unit():
        _run("systemctl", "disable", "--now", SERVICE)
    shutil.rmtree(system_path(UNITS) / f"{UNIT_FILE}.d", ignore_errors=True)
    for path in (system_path(NEEDRESTART), system_path(UNITS) / UNIT_FILE):
        path.unlink(missing_ok=True)
    ask("systemctl", "daemon-reload")


def backup_timer() -> Timer | None:
    return installed_timer(system_path(UNITS))


def remove_timer() -> None:
    if backup_timer():
        _run("systemctl", "disable", "--now", f"{TIMER_UNIT}.timer")
        ask("systemctl", "stop", TIMER_UNIT)
        for kind in ("service", "timer"):
            (system_path(UNITS) / f"{TIMER_UNIT}.{kind}").unlink(missing_ok=True)
        _run("systemctl", "daemon-reload")
    folder = system_path(NODE_FOLDER)
    with as_owner_of(folder):
        (folder / TIMER_RECORD).unlink(missing_ok=True)


def set_backup_access(settings: str | None) -> None:
    """Adds the settings that let the node write to a backup folder. ``None`` removes them."""
    file = system_path(UNITS) / f"{UNIT_FILE}.d" / "backup.conf"
    if settings:
        file.parent.mkdir(mode=0o755, exist_ok=True)
        write_private_text(file, settings, 0o644)
    elif file.exists():
        file.unlink()
    else:
        return
    fsync(file.parent)
    _run("systemctl", "daemon-reload")


def bind(folder: Path) -> None:
    """Tries to mount the folder in the running service."""
    ask("systemctl", "bind", "--mkdir", SERVICE, str(folder))


def main_pid() -> int:
    """Returns 0 if the service is not running."""
    pid = ask("systemctl", "show", "--property=MainPID", "--value", SERVICE)
    return int(pid) if pid.isdecimal() else 0


def restarts() -> int:
    """Returns how often systemd has restarted the node after it exited."""
    count = ask("systemctl", "show", "--property=NRestarts", "--value", SERVICE)
    return int(count) if count.isdecimal() else 0


def unit_of(process: psutil.Process) -> str:
    """Returns the service whose main process is this one or its parent. systemd would start such a
    process again."""
    with suppress(OSError, psutil.Error):
        cgroup = Path(f"/proc/{process.pid}/cgroup").read_text(errors="replace")
        unit = cgroup.strip().rpartition("/")[2]
        main = unit.endswith(".service") and ask(
            "systemctl", "show", "--property=MainPID", "--value", "--", unit
        )
        if main in (str(process.pid), str(process.ppid())):
            return unit
    return ""


def ask(*command: str) -> str:
    """Returns a program's output, or an empty string if the program is missing or fails."""
    try:
        return _run(*command)
    except CommandError:
        return ""


def _run(*command: str) -> str:
    environment = os.environ | {"PATH": os.pathsep.join((*os.get_exec_path(), *_ADMINISTRATION))}
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            env=environment,
            cwd="/",
            timeout=PROGRAM_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CommandError(f"{shlex.join(command)} failed: {error}") from error
    if done.returncode:
        raise CommandError(
            f"{shlex.join(command)} failed: {done.stderr.strip()}; correct that, "
            "and run this command again"
        )
    return done.stdout.strip()

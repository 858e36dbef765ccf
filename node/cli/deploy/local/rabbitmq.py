"""Runs a private RabbitMQ broker from one folder, on loopback ports. The distribution's server runs
as the current user.

This module manages only the processes that it starts: the Erlang VM and the port mapper ``epmd``.
Their pids are stored in the folder, so that a later command can stop or kill them. A process is
signalled only if its HOME variable names this folder, so an unrelated process with the same pid is
safe. The ports, cookie and node name are chosen only once, so that a killed broker restarts at the
same address. This module does not interpret the broker's definitions (see ``broker/topology.py``).

The wrapper in /usr/sbin must not be used: it runs ``su rabbitmq`` as root, and refuses other users.
The underlying script is told that it runs under systemd. It then replaces itself with the Erlang VM
(``exec``), so the stored pid is the broker's pid.
"""

import json
import os
import secrets
import shutil
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import psutil

from node.cli.deploy.local.sockets import connects, free_ports, speaks_amqp, wait_for
from node.storage.files import write_private_text

HOST = "127.0.0.1"
START_TIMEOUT_S = 180.0
"""Startup takes 5 to 15 s, or five times as long on a busy machine.
If the broker exits, that is noticed at once."""
STOP_TIMEOUT_S = 20.0
KILL_TIMEOUT_S = 5.0

_SCRIPTS = (
    "/usr/lib/rabbitmq/bin/rabbitmq-server",
    "/usr/lib/rabbitmq/sbin/rabbitmq-server",
    "/opt/homebrew/opt/rabbitmq/sbin/rabbitmq-server",
    "/usr/local/opt/rabbitmq/sbin/rabbitmq-server",
)
_PROGRAMS = ("beam.smp", "epmd", "erl_child_setup", "inet_gethost", "erlexec", "erl")
"""The names of Erlang's processes.
A matching process is signalled only if its HOME variable points to the broker's folder."""

_children: list[subprocess.Popen[bytes]] = []
"""The child processes.
They may outlive this process, but a child that exits first must be reaped."""


class RabbitmqRefused(Exception):
    """The private broker is not installed, or did not start.
    The message says why, and where its log is."""


@dataclass(frozen=True, slots=True)
class Endpoints:
    """The address of a running private broker."""

    amqp_port: int
    management_port: int
    pid: int


@dataclass(frozen=True, slots=True)
class _Addresses:
    """The broker's addresses. They are chosen once per folder and then reused."""

    amqp_port: int
    management_port: int
    distribution_port: int
    epmd_port: int
    nodename: str


def server_script() -> Path | None:
    """Returns a ``rabbitmq-server`` script that runs without root, or ``None`` if this machine has
    no such script."""
    if shutil.which("erl") is None:
        return None
    found = shutil.which("rabbitmq-server")
    # Prefer the script on the PATH, which matches the Erlang on the PATH. But a distribution's
    # wrapper script may need root.
    candidates = list(_SCRIPTS)
    if found:
        folder = Path(found).parent.resolve()
        if folder == Path("/usr/bin"):
            candidates.append(found)
        elif folder != Path("/usr/sbin"):
            candidates.insert(0, found)
    return next((Path(script) for script in candidates if os.access(script, os.X_OK)), None)


class PrivateRabbitmq:
    """One broker in ``folder``.
    All methods block for seconds, so async code must call them from a thread."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder.resolve()

    def __repr__(self) -> str:
        return f"<PrivateRabbitmq {self.folder} {self.endpoints() or 'not running'}>"

    @property
    def log(self) -> Path:
        return self.folder / "log" / "broker.log"

    def endpoints(self) -> Endpoints | None:
        """Returns the broker's address, or ``None`` if it is not running.
        Another process may have started the broker."""
        broker = self._running("broker.pid")
        addresses = self._saved_addresses()
        if broker is None or addresses is None:
            return None
        return Endpoints(addresses.amqp_port, addresses.management_port, broker.pid)

    def start(self, definitions: Mapping[str, Any]) -> Endpoints:
        """Starts the broker if necessary, and waits until it has loaded the definitions and serves
        clients.

        After ``stop`` or ``kill``, the broker restarts with the same ports and data.
        Raises:
            RabbitmqRefused: the broker is not installed, or was not ready in time. No process is
                left running.
        """
        running = self.endpoints()
        if running is not None:
            return running
        script = server_script()
        if script is None:
            raise RabbitmqRefused(
                "rabbitmq-server is not installed; run: apt-get install rabbitmq-server"
            )
        self.kill()  # an interrupted start may have left unrecorded processes behind
        addresses = self._choose_addresses()
        self._write_files(addresses, definitions)
        try:
            self._start_epmd(addresses)
            broker = self._spawn([str(script)], addresses, "console.log", "broker.pid")
            self._await_ready(broker, addresses)
        except BaseException:
            self.kill()
            raise
        return Endpoints(addresses.amqp_port, addresses.management_port, broker.pid)

    def stop(self) -> None:
        """Stops the broker gracefully (it flushes its queues), then its port mapper.
        Kills processes that do not stop."""
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        """Sends SIGKILL, to simulate a crash."""
        self._end(signal.SIGKILL)

    # ------------------------------------------------------------ the folder

    def _saved_addresses(self) -> _Addresses | None:
        try:
            return _Addresses(**json.loads((self.folder / "place.json").read_text()))
        except FileNotFoundError:
            return None

    def _choose_addresses(self) -> _Addresses:
        known = self._saved_addresses()
        if known is not None:
            return known
        (self.folder / "home").mkdir(parents=True, exist_ok=True)
        amqp, management, distribution, epmd = free_ports(4)
        addresses = _Addresses(
            amqp, management, distribution, epmd, f"gitquorum-{secrets.token_hex(4)}@localhost"
        )
        write_private_text(self.folder / "place.json", json.dumps(asdict(addresses)))
        write_private_text(self.folder / "home" / ".erlang.cookie", secrets.token_hex(20), 0o400)
        return addresses

    def _write_files(self, addresses: _Addresses, definitions: Mapping[str, Any]) -> None:
        for name in ("log", "mnesia"):
            (self.folder / name).mkdir(exist_ok=True)
        write_private_text(self.folder / "definitions.json", json.dumps(definitions, indent=2))
        write_private_text(self.folder / "rabbitmq.conf", _configuration(addresses, self.folder))
        write_private_text(self.folder / "enabled_plugins", "[rabbitmq_management].\n")
        write_private_text(self.folder / "rabbitmq-env.conf", "")

    def _environment(self, addresses: _Addresses) -> dict[str, str]:
        # Remove Erlang's and RabbitMQ's variables, so that settings for a system-wide RabbitMQ
        # cannot affect this broker.
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("RABBITMQ_", "ERL_", "NOTIFY_"))
        }
        return kept | {
            "HOME": str(self.folder / "home"),
            "RUNNING_UNDER_SYSTEMD": "true",
            "RABBITMQ_NODENAME": addresses.nodename,
            "RABBITMQ_CONF_ENV_FILE": str(self.folder / "rabbitmq-env.conf"),
            "RABBITMQ_CONFIG_FILE": str(self.folder / "rabbitmq.conf"),
            "RABBITMQ_ADVANCED_CONFIG_FILE": str(self.folder / "advanced.config"),
            "RABBITMQ_MNESIA_BASE": str(self.folder / "mnesia"),
            "RABBITMQ_LOG_BASE": str(self.folder / "log"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(self.folder / "enabled_plugins"),
            "RABBITMQ_PID_FILE": str(self.folder / "rabbitmq.pid"),
            "RABBITMQ_DIST_PORT": str(addresses.distribution_port),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
            "ERL_EPMD_PORT": str(addresses.epmd_port),
            "ERL_EPMD_ADDRESS": HOST,
        }

    # ------------------------------------------------------------ processes

    def _start_epmd(self, addresses: _Addresses) -> None:
        # Start epmd here, in the foreground. If Erlang started it, epmd would have no parent and
        # would keep running.
        if self._running("epmd.pid") is not None:
            return
        epmd = shutil.which("epmd") or _bundled_epmd()
        command = [epmd, "-port", str(addresses.epmd_port), "-address", HOST]
        process = self._spawn(command, addresses, "epmd.log", "epmd.pid")
        wait_for(lambda: connects(HOST, addresses.epmd_port) or process.poll() is not None, 5.0)
        if process.poll() is not None:
            raise RabbitmqRefused(f"epmd did not start; see {self.folder / 'log' / 'epmd.log'}")

    def _spawn(
        self, command: list[str], addresses: _Addresses, log: str, pid_file: str
    ) -> subprocess.Popen[bytes]:
        with (self.folder / "log" / log).open("ab") as output:
            process = subprocess.Popen(
                command,
                env=self._environment(addresses),
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        _children.append(process)
        write_private_text(self.folder / pid_file, str(process.pid))
        return process

    def _await_ready(self, broker: subprocess.Popen[bytes], addresses: _Addresses) -> None:
        def settled() -> bool:
            return broker.poll() is not None or (
                speaks_amqp(HOST, addresses.amqp_port) and connects(HOST, addresses.management_port)
            )

        in_time = wait_for(settled, START_TIMEOUT_S)
        if broker.poll() is not None:
            raise RabbitmqRefused(
                f"rabbitmq-server exited with status {broker.returncode}: {self._log_tail()}"
            )
        if not in_time:
            raise RabbitmqRefused(
                f"rabbitmq-server was not ready within {START_TIMEOUT_S:.0f} s; see {self.log}"
            )

    def _log_tail(self) -> str:
        for path in (self.log, self.folder / "log" / "console.log"):
            with suppress(FileNotFoundError):
                lines = [
                    line
                    for line in path.read_text(errors="replace").splitlines()
                    if "error" in line.lower()
                ]
                if lines:
                    return f"{lines[-1][:300]} ({path})"
        return f"see {self.folder / 'log'}"

    def _running(self, name: str) -> psutil.Process | None:
        try:
            process = psutil.Process(int((self.folder / name).read_text()))
        except FileNotFoundError, ValueError, psutil.NoSuchProcess:
            return None
        return process if _alive(process) and self._ours(process) else None

    def _ours(self, process: psutil.Process) -> bool:
        # Ignore the start time: psutil derives it from the wall clock, and the clock may be
        # adjusted while the broker runs.
        try:
            return process.environ().get("HOME") == str(self.folder / "home")
        except psutil.NoSuchProcess, psutil.AccessDenied, OSError:
            return False

    def _end(self, how: signal.Signals) -> None:
        """Stops the broker first and its helper processes second, because a running broker would
        restart epmd."""
        broker = self._running("broker.pid")
        if broker is not None:
            _signal(broker, how)
            wait_for(lambda: not _alive(broker), STOP_TIMEOUT_S)
        left = [
            p
            for p in psutil.process_iter(["name"])
            if p.info["name"] in _PROGRAMS and self._ours(p)
        ]
        for process in left:
            _signal(process, signal.SIGKILL)
        wait_for(lambda: not any(map(_alive, left)), KILL_TIMEOUT_S)
        for name in ("broker.pid", "epmd.pid"):
            (self.folder / name).unlink(missing_ok=True)
        _children[:] = [child for child in _children if child.poll() is None]


def _signal(process: psutil.Process, how: signal.Signals) -> None:
    with suppress(psutil.NoSuchProcess):
        process.send_signal(how)


def _alive(process: psutil.Process) -> bool:
    """Whether the process is still running.
    A zombie counts as dead, because its parent may reap it late or never."""
    try:
        return bool(process.is_running() and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def _configuration(addresses: _Addresses, folder: Path) -> str:
    definitions = str(folder / "definitions.json")
    # These would begin a comment or a substitution, and 3.10 has no quoting.
    if "#" in definitions or "$(" in definitions:
        definitions = "definitions.json"  # the broker runs in the folder
    return "\n".join(
        (
            f"listeners.tcp.default = 127.0.0.1:{addresses.amqp_port}",
            "management.tcp.ip = 127.0.0.1",
            f"management.tcp.port = {addresses.management_port}",
            f"load_definitions = {definitions}",
            "log.file = broker.log",
            "log.file.level = info",
            "log.console = false",
            # These limits suit a developer's machine. The defaults (50 MB free disk, 40 % of
            # memory) suit a dedicated host.
            "vm_memory_high_watermark.relative = 0.2",
            "disk_free_limit.absolute = 50MB",
            "heartbeat = 6",
            "",
        )
    )


def _bundled_epmd() -> str:
    """Finds ``epmd`` beside the emulator, because some Erlang installations keep it off the
    path."""
    root = subprocess.run(
        ["erl", "-noinput", "-eval", "io:put_chars(code:root_dir()), halt()."],
        capture_output=True,
        text=True,
        check=True,
        timeout=20,
    ).stdout
    found = sorted(Path(root).glob("erts-*/bin/epmd"))
    if not found:
        raise RabbitmqRefused("epmd, Erlang's port mapper, is not installed")
    return str(found[-1])

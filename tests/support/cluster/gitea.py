"""Runs Gitea with SQLite, for comparisons, imports and push mirrors.
Gitea refuses to run as root, so under root it runs as ``nobody``."""

import os
import secrets
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from node.command.local.sockets import connects, free_ports
from tests.support.waiting import wait

INI = """
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_LISTEN_HOST = 127.0.0.1
SSH_PORT = {ssh_port}
OFFLINE_MODE = true
{more}
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Error
"""


class Gitea:
    """One server with its files in ``folder``, and the account ``bench``."""

    def __init__(self, program: str, folder: Path, more: str, *, admin: bool) -> None:
        self.folder = folder
        self.port, self.ssh_port = free_ports(2)
        self.url = f"http://127.0.0.1:{self.port}"
        self.password = secrets.token_hex(16)
        self._process: subprocess.Popen[str] | None = None

        ini = folder / "app.ini"
        ini.write_text(INI.format(port=self.port, ssh_port=self.ssh_port, more=more))
        user = "nobody" if os.getuid() == 0 else ""
        for path in (folder, ini) if user else ():
            shutil.chown(path, user)
        self._command = [program, "--work-path", str(folder), "--config", str(ini)]
        self._options: dict[str, Any] = {
            "user": user or None,
            "cwd": folder,
            "env": {"HOME": str(folder), "PATH": os.environ["PATH"]},
            "text": True,
        }
        self._run("migrate")
        self._run(
            "admin user create --username bench --email bench@example.org "
            f"--password {self.password} --must-change-password=false --admin={admin}"
        )
        made = self._run("admin user generate-access-token --username bench --scopes all --raw")
        self.token = made.split()[-1]

    def start(self) -> None:
        self._process = subprocess.Popen(
            [*self._command, "web"],
            stdout=subprocess.DEVNULL,
            start_new_session=True,
            **self._options,
        )
        wait(
            lambda: connects("127.0.0.1", self.port) and connects("127.0.0.1", self.ssh_port),
            120,
            "Gitea listens",
        )

    def stop(self) -> None:
        """Gitea first finishes its requests, for up to a minute."""
        if self._process is not None:
            self._process.terminate()
            try:
                self._process.wait(120)
            finally:
                self._process.kill()

    def _run(self, words: str) -> str:
        return subprocess.check_output([*self._command, *words.split()], **self._options)


@contextmanager
def gitea(program: str, more: str = "", *, admin: bool = False) -> Iterator[Gitea]:
    """Runs Gitea. ``more`` is appended to the ``[server]`` section of its settings.
    All other settings have their defaults."""
    with tempfile.TemporaryDirectory() as folder:
        server = Gitea(program, Path(folder), more, admin=admin)
        try:
            server.start()
            yield server
        finally:
            server.stop()

"""Runs Gitea with SQLite, for comparisons and imports.
Gitea refuses to run as root, so under root it runs as ``nobody``."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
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


@dataclass(frozen=True, slots=True)
class Gitea:
    url: str
    ssh_port: int
    token: str
    """The token of the account ``bench``."""
    folder: Path


@contextmanager
def gitea(program: str, more: str = "", *, admin: bool = False) -> Iterator[Gitea]:
    """Runs Gitea. ``more`` is appended to the ``[server]`` section of its settings.
    All other settings have their defaults."""
    with tempfile.TemporaryDirectory() as folder:
        port, ssh_port = free_ports(2)
        ini = Path(folder, "app.ini")
        ini.write_text(INI.format(port=port, ssh_port=ssh_port, more=more))
        user = "nobody" if os.getuid() == 0 else ""
        for path in (folder, ini) if user else ():
            shutil.chown(path, user)
        command = [program, "--work-path", folder, "--config", str(ini)]
        environment = {"HOME": folder, "PATH": os.environ["PATH"]}
        options: dict[str, Any] = {
            "user": user or None,
            "cwd": folder,
            "env": environment,
            "text": True,
        }
        subprocess.check_output([*command, "migrate"], **options)
        account = (
            "admin user create --username bench --email bench@example.org --random-password "
            f"--must-change-password=false --admin={admin}"
        )
        subprocess.check_output(command + account.split(), **options)
        words = "admin user generate-access-token --username bench --scopes all --raw"
        token = subprocess.check_output(command + words.split(), **options).split()[-1]
        with subprocess.Popen(
            [*command, "web"], stdout=subprocess.DEVNULL, start_new_session=True, **options
        ) as process:
            try:
                wait(
                    lambda: connects("127.0.0.1", port) and connects("127.0.0.1", ssh_port),
                    120,
                    "Gitea listens",
                )
                yield Gitea(f"http://127.0.0.1:{port}", ssh_port, token, Path(folder))
            finally:
                process.terminate()

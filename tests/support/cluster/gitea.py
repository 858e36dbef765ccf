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

import urllib3

from node.cli.deploy.authority import CA, CERTIFICATE, KEY
from node.cli.deploy.local.sockets import connects, free_ports
from tests.support.waiting import wait

INI = """
[server]
HTTP_ADDR = 127.0.0.1
DOMAIN = 127.0.0.1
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
    """One server with its files in ``folder``, and the account ``bench``.
    The folder may be that of an earlier server."""

    def __init__(
        self, program: str, folder: Path, more: str, *, admin: bool, tls: Path | None = None
    ) -> None:
        self.folder = folder
        self.port, self.ssh_port = free_ports(2)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}"
        self.password = secrets.token_hex(16)
        self._process: subprocess.Popen[str] | None = None
        self._http = urllib3.PoolManager(ca_certs=str(tls / CA) if tls else None, timeout=900)

        if tls:
            certificate, key = (shutil.copy(tls / name, folder) for name in (CERTIFICATE, KEY))
            more = f"PROTOCOL = https\nCERT_FILE = {certificate}\nKEY_FILE = {key}\n{more}"
        ini = folder / "app.ini"
        ini.write_text(INI.format(port=self.port, ssh_port=self.ssh_port, more=more))
        user = "nobody" if os.getuid() == 0 else ""
        for path in (folder, *folder.iterdir()) if user else ():
            shutil.chown(path, user)
        program = os.path.abspath(shutil.which(program) or program)  # it runs in another folder
        self._command = [program, "--work-path", str(folder), "--config", str(ini)]
        self._options: dict[str, Any] = {
            "user": user or None,
            "cwd": folder,
            "env": {"HOME": str(folder), "PATH": os.environ["PATH"]},
            "text": True,
        }
        kept = folder / "account"
        if kept.exists():
            self.password, self.token = kept.read_text().split()
            return
        self._run("migrate")
        self._run(
            "admin user create --username bench --email bench@example.org "
            f"--password {self.password} --must-change-password=false --admin={admin}"
        )
        made = self._run("admin user generate-access-token --username bench --scopes all --raw")
        self.token = made.split()[-1]
        kept.write_text(f"{self.password} {self.token}")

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

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def call(self, method: str, path: str, body: object = None) -> None:
        headers = {"Authorization": f"token {self.token}"}
        url = f"{self.url}/api/v1{path}"
        response = self._http.request(method, url, json=body, headers=headers)
        assert response.status < 300, response.data

    def adopt(self, name: str, source: Path) -> None:
        """Makes a copy of a bare repository a private one of Gitea. This needs ``admin``."""
        copy = self.folder / f"data/gitea-repositories/{name}.git"
        shutil.copytree(source, copy)
        owner = self.folder.stat()
        for path in (*copy.parents[:2], copy, *copy.rglob("*")):
            os.chown(path, owner.st_uid, owner.st_gid)
        self.call("POST", f"/admin/unadopted/{name}")

    def _run(self, words: str) -> str:
        return subprocess.check_output([*self._command, *words.split()], **self._options)


@contextmanager
def gitea(
    program: str, more: str = "", *, admin: bool = False, tls: Path | None = None
) -> Iterator[Gitea]:
    """Runs Gitea. ``more`` is appended to the ``[server]`` section of its settings.
    All other settings have their defaults. ``tls`` is a folder with a certificate."""
    with tempfile.TemporaryDirectory() as folder:
        server = Gitea(program, Path(folder), more, admin=admin, tls=tls)
        try:
            server.start()
            yield server
        finally:
            server.stop()

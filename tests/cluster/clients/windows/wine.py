"""A Windows laptop, whose user has a blank and an umlaut in the name."""

import json
import os
import re
import subprocess
import tempfile
import zipfile
from contextlib import suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread

ROOT = Path(__file__).parents[4]
PYTHON = ROOT / ".venv" / "windows" / "python"
USER = "Jörg O'Neil"
TIMEOUT_S = 240


class Laptop:
    def __init__(self, folder: Path) -> None:
        self._prefix = folder / "wine"
        self.home = self._prefix / "drive_c" / "users" / USER
        self._git = GitServer(self._prefix / "dosdevices", self.home)
        self._environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "USER": USER,
            "LANG": "C.UTF-8",
            "WINEPREFIX": str(self._prefix),
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",
            "WINEPATH": f"Z:{PYTHON}/Library/bin;Z:{folder}",
            "PYTHONPATH": f"Z:{ROOT}",
        }
        _write_launcher(folder / "git.exe", self._git.server_address[1])

    def boot(self) -> None:
        """Wine's server and services would otherwise start and end with each command."""
        self._prefix.mkdir()
        self._manage("wineserver", f"--persistent={TIMEOUT_S}").check_returncode()
        self._manage("wine", "winecfg", "-v", "win10").check_returncode()

    def close(self) -> None:
        self._manage("wineserver", "--kill")  # only the server of this prefix
        self._git.shutdown()
        self._git.server_close()

    def gitquorum(self, *arguments: object, code: int = 0, given: bytes = b"") -> str:
        return self.python("-m", "node", *arguments, code=code, given=given)

    def python(self, *arguments: object, code: int = 0, given: bytes = b"") -> str:
        """Returns the output with its line endings, or the error if ``code`` expects one."""
        done = subprocess.run(
            ["wine", PYTHON / "python.exe", *map(str, arguments)],
            input=given,
            capture_output=True,
            cwd=self.home,
            env=self._environment,
            timeout=TIMEOUT_S,
        )
        said = (done.stdout + done.stderr).decode(errors="replace")
        assert done.returncode == code, said
        assert "Traceback" not in said, said
        return (done.stderr if code else done.stdout).decode()

    def _manage(self, *command: str) -> subprocess.CompletedProcess[bytes]:
        quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        return subprocess.run(command, env=self._environment, timeout=TIMEOUT_S, **quiet)


def _write_launcher(program: Path, port: int) -> None:
    """Builds a program as pip does: its launcher, a line that names Python, and an archive."""
    launcher = next(PYTHON.glob("lib/*/site-packages/pip/_vendor/distlib/t64.exe")).read_bytes()
    with tempfile.TemporaryFile() as file:
        with zipfile.ZipFile(file, "w") as archive:
            relay = Path(__file__).with_name("git_relay.py").read_text()
            archive.writestr("__main__.py", f"{relay}\nmain({port})\n")
        file.seek(0)
        program.write_bytes(launcher + f'#!"Z:{PYTHON}/python.exe" -IS\n'.encode() + file.read())


class GitServer(ThreadingTCPServer):
    """Runs Linux's git for ``git_relay.py``, with the paths that it has here."""

    daemon_threads = True

    def __init__(self, drives: Path, home: Path) -> None:
        super().__init__(("127.0.0.1", 0), _GitCall)
        self._drives = drives
        self.home = home
        Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def translated(self, text: str) -> str:
        found = re.fullmatch(r"(--[\w-]+=)?([A-Z]):([\\/].*)", text)
        if not found:
            return text.replace("\\", "/")
        drive = (self._drives / f"{found[2].lower()}:").resolve()
        return f"{found[1] or ''}{drive}" + found[3].replace("\\", "/")


class _GitCall(StreamRequestHandler):
    server: GitServer
    rbufsize = 0

    def handle(self) -> None:
        call = json.loads(self.rfile.readline())
        here = self.server.translated
        environment = {
            name: os.devnull if value == "nul" else here(value)
            for name, value in call["environment"].items()
            if name.startswith("GIT_")
        }
        environment |= {"PATH": os.environ["PATH"], "HOME": str(self.server.home)}
        with tempfile.TemporaryFile() as errors, suppress(ConnectionError):
            with subprocess.Popen(
                ["git", *map(here, call["arguments"])],
                cwd=here(call["folder"]),
                env=environment,
                stdin=self.connection,
                stdout=subprocess.PIPE,
                stderr=errors,
            ) as git:
                while piece := git.stdout.read1():
                    self._send(b"out", piece)
            errors.seek(0)
            self._send(b"err", errors.read())
            self.connection.sendall(b"exit %d\n" % git.returncode)

    def _send(self, kind: bytes, content: bytes) -> None:
        self.connection.sendall(b"%s %d\n%s" % (kind, len(content), content))

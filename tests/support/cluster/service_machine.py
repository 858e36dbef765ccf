"""A machine for ``gitquorum setup``: a temporary root, and system programs that keep their state
below it.

Its ``systemctl`` really runs the unit's command. If the tests run as root, the service's user is
``nobody``.
"""

import io
import json
import os
import shlex
import shutil
import sys
import tempfile
from contextlib import chdir, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

import psutil

from node.__main__ import main
from tests.support.cluster.harness import run
from tests.support.processes import is_alive
from tests.support.waiting import wait

IS_ROOT = os.geteuid() == 0
UID, GID = (65_534, 65_534) if IS_ROOT else (os.getuid(), os.getgid())
_AS_USER = f"setpriv --reuid {UID} --regid {GID} --clear-groups" if IS_ROOT else ""

_GITQUORUM = "opt/gitquorum/bin/gitquorum"
_PROGRAMS = {
    "bin/getent": 'cat "$root/etc/$1"',
    "bin/useradd": f'echo gitquorum:x:{UID}:{GID}:: > "$root/etc/passwd"',
    "bin/timedatectl": "echo yes",
    "bin/systemctl": f"""runs() {{ grep -qs "$root" "/proc/$(cat "$root/pid")/cmdline"; }}
as_user() {{
    command=$(sed -n 's/^ExecStart=//p' "$root/etc/systemd/system/$1.service")
    exec env -i PATH="$PATH" {_AS_USER} $command >> "$root/log" 2>&1
}}
start() {{ runs || {{ as_user gitquorum & echo $! > "$root/pid"; }}; }}
stop() {{ runs && kill "$(cat "$root/pid")"; while runs; do sleep 0.1; done; }}
case "$*" in
    *Version*) echo Version=252 ;;
    *NRestarts*) cat "$root/restarts" ;;
    *ActiveState*) runs && echo active || echo inactive ;;
    "enable --now gitquorum") start ;;
    "stop gitquorum" | "disable --now gitquorum") stop ;;
    "restart gitquorum") stop; start ;;
    "start gitquorum-backup") as_user gitquorum-backup ;;
esac""",
}


@dataclass(frozen=True)
class Result:
    code: int
    out: str
    err: str

    @property
    def json(self):
        assert self.code == 0, self.err
        return json.loads(self.out)


class ServiceMachine:
    """One machine. Its commands run in the test's process, unless ``python`` selects another
    installation of gitquorum."""

    def __init__(self, url: str = "", python: str = sys.executable) -> None:
        self.url = url
        self._python = python
        # The service's user cannot enter pytest's folders.
        self.root = Path(tempfile.mkdtemp(prefix="gitquorum-machine-"))
        self.folder = self.root / "srv/gitquorum"
        self.unit = self.root / "etc/systemd/system/gitquorum.service"
        self.home = self.root / "root"
        for folder in (self.unit.parent, self.home):
            folder.mkdir(parents=True)
        for name, script in _PROGRAMS.items():
            self.add_program(name, script)
        self.add_program(_GITQUORUM, f'exec {shlex.quote(python)} -P -m node "$@"')
        for path in (self.root, *self.root.rglob("*")):
            path.chmod(0o755)

    def add_program(self, name: str, script: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\nroot={self.root}\n{script}\n")
        path.chmod(0o755)

    @property
    def environment(self) -> dict[str, str]:
        path = f"{self.root}/bin:{os.environ['PATH']}"
        return {
            "PATH": path,
            "HOME": str(self.home),
            "GITQUORUM_SYSTEM_ROOT": str(self.root),
            "GIT_CONFIG_NOSYSTEM": "1",
        }

    def run(self, *words: str, stdin: str = "", **environment: str) -> Result:
        if self._python != sys.executable:
            command = [str(self.root / _GITQUORUM), *words]
            ran = run(
                command, self.environment | environment, self.home, ok=False, stdin=stdin.encode()
            )
            return Result(ran.code, ran.out, ran.err)
        out = io.StringIO()
        err = io.StringIO()
        with (
            patch.dict(os.environ, self.environment | environment, clear=True),
            patch.object(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin.encode()))),
            chdir(self.home),
            redirect_stdout(out),
            redirect_stderr(err),
        ):
            return Result(main(list(words)), out.getvalue(), err.getvalue())

    def start(self) -> None:
        """Starts the service, as a boot does."""
        run(["systemctl", "enable", "--now", "gitquorum"], self.environment, self.root)

    def files(self) -> dict[Path, bytes | None]:
        return {
            path: path.read_bytes() if path.is_file() else None for path in self.root.rglob("*")
        }

    def kill(self) -> None:
        with suppress(FileNotFoundError, psutil.NoSuchProcess):
            process = psutil.Process(int((self.root / "pid").read_text()))
            if str(self.root) in " ".join(process.cmdline()):
                for each in (process, *process.children(recursive=True)):
                    each.kill()
                wait(lambda: not is_alive(process.pid), 10, "the node has ended")

    def close(self) -> None:
        self.kill()
        shutil.rmtree(self.root)

"""A stand-in for git that holds chosen commands until a test lets them go."""

import shutil
from pathlib import Path

_SCRIPT = """#!/bin/sh
if [ -e "{folder}/hold-$1" ]; then
    echo $$ >>"{folder}/calls"
    while [ -e "{folder}/hold-$1" ]; do sleep 0.05; done
fi
while [ -e "{folder}/spin-$1" ]; do :; done
exec {git} "$@"
"""


class SlowGit:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        folder.mkdir()
        (folder / "calls").touch()
        (folder / "git").write_text(_SCRIPT.format(folder=folder, git=shutil.which("git")))
        (folder / "git").chmod(0o755)
        self.path = f"{folder}:/usr/bin:/bin"

    def hold(self, *commands: str) -> None:
        """Makes the commands wait, without using the CPU."""
        for command in commands:
            (self._folder / f"hold-{command}").touch()

    def spin(self, command: str) -> None:
        """Makes the command compute without end."""
        (self._folder / f"spin-{command}").touch()

    def release(self) -> None:
        for file in self._folder.glob("*-*"):
            file.unlink()

    def forget(self) -> None:
        (self._folder / "calls").write_text("")

    @property
    def held(self) -> list[int]:
        """The IDs of all processes that were held."""
        return list(map(int, (self._folder / "calls").read_text().split()))

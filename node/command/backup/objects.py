"""Makes a saved repository's objects readable by stock git, through a temporary repository that links to the saved packs."""

import os
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from node.command.backup.folder import Folder, files_of
from node.command.output import CommandError
from node.protocol.model.register import Register


class Objects:
    """Runs git in the temporary repository. Methods raise ``CommandError`` with git's error message."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def pack(self, tips: Iterable[str]) -> Path:
        """Builds one pack with all objects that are reachable from ``tips``."""
        name = self.git("pack-objects", "--revs", "--delta-base-offset", "--quiet", "all", lines=tips).decode().strip()
        return self._path / f"all-{name}.pack"

    def blobs(self, oids: list[str]) -> list[bytes]:
        output, found, at = self.git("cat-file", "--batch=%(objectsize)", lines=oids), [], 0
        for _ in oids:
            start = output.index(b"\n", at) + 1
            if not (size := output[at : start - 1]).isdigit():
                raise CommandError(f"an object of the backup cannot be read: {size.decode()}")
            found.append(output[start : start + int(size)])
            at = start + int(size) + 1
        return found

    def git(self, *arguments: str, lines: Iterable[str] = ()) -> bytes:
        """Runs git without the user's or the system's configuration."""
        alone = {"GIT_DIR": str(self._path), "GIT_CONFIG_NOSYSTEM": "1", "GIT_CONFIG_GLOBAL": os.devnull, "LC_ALL": "C"}
        given = "".join(f"{line}\n" for line in lines).encode()
        environment = {"PATH": os.environ.get("PATH", os.defpath), **alone}
        try:
            done = subprocess.run(
                ["git", *arguments], input=given, env=environment, cwd=self._path, capture_output=True, check=False
            )
        except FileNotFoundError as error:
            raise CommandError("git is not installed; run: apt-get install git") from error
        if done.returncode:
            raise CommandError(f"git {arguments[0]} failed in {self._path}: {done.stderr.decode(errors='replace').strip()}")
        return done.stdout


@contextmanager
def objects_of(folder: Folder, register: Register) -> Iterator[Objects]:
    """Checks every pack first. Raises ``Damaged``."""
    with tempfile.TemporaryDirectory(prefix="gitquorum-restore-") as temporary:
        objects = Objects(Path(temporary))
        objects.git("init", "--quiet", "--bare", "--template=")
        for name, listed in register.packs.items():
            for file in files_of(listed.pack):
                folder.check(file)
                Path(temporary, "objects", "pack", name + Path(file).suffix).symlink_to((folder.path / file).absolute())
        yield objects

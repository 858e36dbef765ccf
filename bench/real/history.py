"""The repository that is measured, and clients that replay its last commits."""

import os
import subprocess
import tempfile
from collections.abc import Sequence
from itertools import cycle
from pathlib import Path
from random import Random

from node.cli.diagnose.selfcheck import git_environment
from tests.support.cluster.stock_git import run
from tests.support.values.ssh import ssh_command

TIMEOUT_S = 1800
FILES_MAX = 200
FILE_BYTES_MAX = 200_000


class History:
    """``base`` is pushed first. ``take`` hands out the first-parent commits that follow it."""

    def __init__(
        self, folder: Path, repository: Path, commits: int, authority: Path | None = None
    ) -> None:
        """The clients use the key ``id`` in ``folder``, and trust the certificate ``authority``."""
        self.folder = folder
        self.source = Path(tempfile.mkdtemp(dir=folder))
        ssh = f"{ssh_command(folder)} -o StrictHostKeyChecking=accept-new"
        self._environment = git_environment(folder) | {"GIT_SSH_COMMAND": ssh}
        self._environment |= {"GIT_SSL_CAINFO": str(authority)} if authority else {}
        self.git(self.source, "clone", "--quiet", "--bare", "--single-branch", str(repository), ".")
        line = (
            self.output(
                self.source, "rev-list", "--first-parent", f"--max-count={commits + 1}", "HEAD"
            )
            .decode()
            .split()
        )
        if len(line) <= commits:
            raise SystemExit(
                f"{repository} has {len(line)} first-parent commits, "
                f"and this run needs {commits + 1}"
            )
        self.base = self.tip = line.pop()
        self._left = line

    def take(self, count: int) -> list[str]:
        taken = [self._left.pop() for _ in range(count)]
        self.tip = taken[-1]
        return taken

    def git(self, folder: Path, *arguments: str) -> None:
        run(
            ["git", "-c", "gc.auto=0", *arguments],
            self._environment,
            subprocess.DEVNULL,
            folder,
            TIMEOUT_S,
        )

    def output(self, folder: Path, *arguments: str, given: bytes = b"") -> bytes:
        return subprocess.check_output(
            ["git", *arguments], cwd=folder, env=self._environment, input=given
        )

    def new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.folder))

    def borrower(self) -> Path:
        """A repository without refs that borrows the objects of the source."""
        made = self.new_folder()
        self.git(made, "init", "--quiet", "--bare", "--template=")
        (made / "objects/info/alternates").write_text(f"{self.source}/objects\n")
        return made

    def tagged(self, tags: int) -> Path:
        """Returns a packed repository with ``base`` as its main branch, and this many tags on the
        commits of that branch."""
        made = self.new_folder()
        commits = self.output(self.source, "rev-list", self.base).decode().split()
        self.git(made, "init", "--quiet", "--bare", "--initial-branch=main")
        self.git(self.source, "push", "--quiet", str(made), f"{self.base}:refs/heads/main")
        lines = (
            f"{commit} refs/tags/build-{number:07}\n"
            for number, commit in zip(range(tags), cycle(commits))
        )
        (made / "packed-refs").write_text("".join(lines))
        self.git(made, "gc", "--quiet")
        return made

    def recommit(self, client: Path, parent: str, originals: Sequence[str]) -> list[str]:
        """Recreates the same changes as new commits, which no other client has."""
        made = [parent]
        for original in originals:
            message = os.urandom(8).hex()
            made += (
                self.output(
                    client, "commit-tree", "-p", made[-1], "-m", message, f"{original}^{{tree}}"
                )
                .decode()
                .split()
            )
        return made[1:]

    def text_files(self, commit: str) -> dict[bytes, bytes]:
        """Returns a sample of the commit's text files, by path."""
        rows = [
            row.split(None, 4)
            for row in self.output(self.source, "ls-tree", "-rlz", commit).split(b"\0")
            if row
        ]
        rows = [
            row
            for row in rows
            if row[0] == b"100644" and int(row[3]) < FILE_BYTES_MAX and row[4].isascii()
        ]
        chosen = Random(0).sample(rows, min(len(rows), FILES_MAX))
        files = {
            path: self.output(self.source, "cat-file", "blob", oid.decode())
            for _, _, oid, _, path in chosen
        }
        return {path: content for path, content in files.items() if b"\0" not in content}


def edits(files: dict[bytes, bytes], parent: str, seed: str, commits: int) -> bytes:
    """Builds ``git fast-import`` input with commits on the branch ``work``, each of which adds a
    line to 1 to 10 files. An empty ``parent`` starts a new history."""
    random = Random(seed)
    files = dict(files)
    stream = []
    for number in range(commits):
        stream.append(
            b"commit refs/heads/work\ncommitter bench <bench@example.org> 1700000000 +0000\n"
            b"data 5\nWork\n"
        )
        stream += [] if number or not parent else [f"from {parent}\n".encode()]
        for path in random.sample(sorted(files), min(random.randint(1, 10), len(files))):
            files[path] += f"# {random.randbytes(16).hex()}\n".encode()
            stream.append(b"M 644 inline %b\ndata %d\n%b\n" % (path, len(files[path]), files[path]))
    return b"".join(stream)

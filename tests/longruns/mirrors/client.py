"""Stock git and git-lfs, with the settings of a user who has an account on every host."""

import os
import tempfile
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.harness import Ran, Work, git, git_environment, run

SETTINGS = """
[credential]
    helper = store --file={folder}/credentials
[filter "lfs"]
    process = git-lfs filter-process
    required = true
[http "{origin}/"]
    proxy = {proxy}
    sslCAInfo = {certificate}
"""
TIMEOUT_S = 300


class Content(NamedTuple):
    refs: dict[str, str]
    files: set[str]
    """The SHA-256 of each large file."""


class Client:
    def __init__(self, folder: Path, origin: str, proxy: str, certificate: Path) -> None:
        folder.mkdir()
        self._folder = folder
        settings = folder / "gitconfig"
        settings.write_text(
            SETTINGS.format(folder=folder, origin=origin, proxy=proxy, certificate=certificate)
        )
        self.environment = {"GIT_CONFIG_GLOBAL": str(settings)}

    def log_in(self, origin: str, user: str, token: str) -> None:
        with (self._folder / "credentials").open("a") as file:
            file.write(origin.replace("://", f"://{user}:{token}@") + "\n")

    def new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self._folder))

    def init(self, url: str, object_format: str = "sha1") -> Clone:
        clone = Clone(self.new_folder(), self)
        clone.git("init", f"--object-format={object_format}")
        clone.git("remote", "add", "origin", url)
        return clone

    def clone(self, url: str, *options: str) -> Clone:
        clone = Clone(self.new_folder(), self)
        clone.git("clone", *options, url, ".")
        return clone

    def content(self, url: str) -> Content:
        """Clones a repository, and downloads all large files of its history."""
        clone = self.clone(url, "--bare")
        clone.git("lfs", "fetch", "--all")
        files = (path for path in clone.path.glob("lfs/objects/*/*/*"))
        return Content(clone.refs(), {sha256(path.read_bytes()).hexdigest() for path in files})

    def shell(self, script: str, folder: Path) -> Ran:
        environment = git_environment(**self.environment)
        return run(["bash", "-e", "-c", script], environment, folder, TIMEOUT_S)


class Clone(Work):
    def __init__(self, path: Path, client: Client) -> None:
        super().__init__(path)
        self.files: set[str] = set()
        """The SHA-256 of each large file that was committed here."""
        self._client = client

    def git(self, *arguments: str, ok: bool = True, **env: str) -> Ran:
        env |= self._client.environment
        return git(*arguments, cwd=self.path, ok=ok, timeout_s=TIMEOUT_S, **env)

    def add(self, name: str = "file", size_bytes: int = 100) -> str:
        """Commits a file with new content. It is a large file if its name ends with ``.psd``."""
        content = os.urandom(size_bytes)
        (self.path / name).write_bytes(content)
        if name.endswith(".psd"):
            self.git("lfs", "track", "*.psd")
            self.git("add", ".gitattributes")
            self.files.add(sha256(content).hexdigest())
        self.git("add", "--force", name)
        self.git("commit", "--quiet", "--message", f"Change {name}")
        return self.tip()

"""What the clients do. They are stock git, git-lfs, curl and ssh.
Only git-lfs reuses its connections.

As in ``bench.rounds``, a workload is a generator that prepares a round, and yields the work that is
timed. The work returns its amount: a number of requests or files, or of 100 MB.
"""

import os
import shlex
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from itertools import count, repeat
from pathlib import Path

from bench.ceiling.servers import Endpoint
from bench.large.servers import Plain
from node.cli.deploy.authority import CA
from node.cli.diagnose.selfcheck import git_environment
from tests.support.cluster.tls_cluster import HOST
from tests.support.values.fetches import fetch_request
from tests.support.values.ssh import ssh_command

UNIT_BYTES = 10**8
FILE_BYTES = 2 * UNIT_BYTES
REQUESTS = 24
REQUESTS_AT_ONCE = 4
PUSHES = 5
DOWNLOADS_AT_ONCE = 8
GIGABIT = "119M"
"""The speed of a gigabit link, in curl's notation."""
ASSETS = 1000
ASSET_BYTES = 50_000
TIMEOUT_S = 300

Work = Callable[[], float]


class Clients:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._environment = git_environment(folder) | {"GIT_SSL_CAINFO": str(folder / CA)}
        self._file = folder / "large"
        content = os.urandom(10**6) * (FILE_BYTES // 10**6)
        self._file.write_bytes(content)
        self._hash_of_start = sha256(content[:-16])
        self._stored = ""
        self._clones = count(1)

    def fill(self, *endpoints: Endpoint) -> None:
        """Gives empty repositories the branch and the large file that the reads ask for."""
        self._stored = self._change_file()
        for at in endpoints:
            self._upload(at, self._stored)
            next(self.pushes(at, "main"))()

    # ------------------------------------------------------------ small requests

    def polls(self, at: Endpoint) -> Iterator[Work]:
        return repeat(partial(_requests, partial(self._run, "git", "ls-remote", at.remote)))

    def api_requests(self, at: Endpoint) -> Iterator[Work]:
        url = f"{at.url}{at.api}/repos/{at.name}/branches/main"
        work = partial(_requests, partial(self._curl, url))
        while True:
            work()  # a node starts its workers on demand
            yield work

    def pushes(self, at: Endpoint, branch: str = "topic") -> Iterator[Work]:
        copy = tempfile.mkdtemp(dir=self._folder)
        git = partial(self._run, "git", "-C", copy)

        def push() -> float:
            for behind in reversed(range(PUSHES)):
                git("push", "--quiet", at.remote, f"HEAD~{behind}:refs/heads/{branch}")
            return PUSHES

        git("init", "--quiet")
        while True:
            for _ in range(PUSHES):
                Path(copy, "file").write_bytes(os.urandom(100))
                git("add", "file")
                git("commit", "--quiet", "--message=Change the file")
            yield push

    # ------------------------------------------------------------ clones

    def clones(self, history: Plain, at: Endpoint, *, ssh: bool = False) -> Iterator[Work]:
        """The client discards the pack, because indexing it would take most of the time."""
        usage = history.output(
            "rev-list", "--disk-usage", "--objects", "--use-bitmap-index", "HEAD"
        )
        fetch = self._fetch_by_ssh if ssh else self._fetch

        def clone(request: bytes) -> float:
            size_bytes = fetch(at, request)
            assert size_bytes > 0.8 * int(usage), f"the clone ended after {size_bytes} bytes"
            return size_bytes / UNIT_BYTES

        commits = history.output("rev-list", "--first-parent", "--max-count=1000", "HEAD").split()
        while True:
            # The second want adds no object, but keeps a server from reusing an earlier response.
            ancestor = commits[next(self._clones)]
            yield partial(clone, fetch_request(f"want {commits[0]}", f"want {ancestor}"))

    def _fetch(self, at: Endpoint, request: bytes) -> int:
        return self._curl(
            *("--header", "Git-Protocol: version=2"),
            *("--header", "Content-Type: application/x-git-upload-pack-request"),
            *("--data-binary", request.decode()),
            f"{at.remote}/git-upload-pack",
        )

    def _fetch_by_ssh(self, at: Endpoint, request: bytes) -> int:
        command = [
            *shlex.split(ssh_command(self._folder)),
            *("-o", "StrictHostKeyChecking=accept-new"),
            *("-o", "SetEnv=GIT_PROTOCOL=version=2"),
            *("-p", str(at.ssh_port)),
            f"git@{HOST}",
            f"git-upload-pack '/{at.name}.git'",
        ]
        counted = f"{shlex.join(command)} | wc -c"
        return int(self._run("bash", "-o", "pipefail", "-c", counted, stdin=request + b"0000"))

    # ------------------------------------------------------------ large files

    def uploads(self, at: Endpoint, rate: str = "0") -> Iterator[Work]:
        while True:
            yield partial(self._upload, at, self._change_file(), rate)

    def downloads(self, at: Endpoint, at_once: int = 1) -> Iterator[Work]:
        def download() -> float:
            with ThreadPoolExecutor(at_once) as pool:
                return sum(pool.map(self._download, [at] * max(2, at_once)))

        return repeat(download)

    @contextmanager
    def downloading(self, at: Endpoint) -> Iterator[None]:
        """Keeps ``DOWNLOADS_AT_ONCE`` downloads running."""
        ended = threading.Event()

        def download() -> None:
            while not ended.is_set():
                self._download(at)

        with ThreadPoolExecutor(DOWNLOADS_AT_ONCE) as pool:
            clients = [pool.submit(download) for _ in range(DOWNLOADS_AT_ONCE)]
            try:
                yield
            finally:
                ended.set()
        for client in clients:
            client.result()

    def _change_file(self) -> str:
        """Gives the file a new end, and returns its SHA-256."""
        end = os.urandom(16)
        with self._file.open("r+b") as file:
            file.seek(-len(end), os.SEEK_END)
            file.write(end)
        digest = self._hash_of_start.copy()
        digest.update(end)
        # Gitea does not sync its files, and the kernel must not write them during our upload.
        os.sync()
        return digest.hexdigest()

    def _upload(self, at: Endpoint, oid: str, rate: str = "0") -> float:
        size = "" if at.peer_pids else f"/{FILE_BYTES}"  # only Gitea's URL has the size
        url = f"{at.remote}/info/lfs/objects/{oid}{size}"
        self._curl("--limit-rate", rate, "--upload-file", str(self._file), url)
        return FILE_BYTES / UNIT_BYTES

    def _download(self, at: Endpoint) -> float:
        size_bytes = self._curl(f"{at.remote}/info/lfs/objects/{self._stored}")
        assert size_bytes == FILE_BYTES
        return size_bytes / UNIT_BYTES

    # ------------------------------------------------------------ many small files

    def asset_uploads(self, at: Endpoint) -> Iterator[Work]:
        while True:
            with self._assets(at) as copy:
                yield partial(self._lfs, copy, "push", "--all")

    def asset_fetches(self, at: Endpoint) -> Iterator[Work]:
        with self._assets(at) as copy:
            self._lfs(copy, "push", "--all")
            objects = copy / ".git/lfs/objects"
            while True:
                shutil.rmtree(objects)
                os.sync()
                yield partial(self._lfs, copy, "fetch")
                assert len(list(objects.glob("*/*/*"))) == ASSETS

    @contextmanager
    def _assets(self, at: Endpoint) -> Iterator[Path]:
        """Provides a repository with new files in Git LFS, as in a game or a set of images."""
        copy = Path(tempfile.mkdtemp(dir=self._folder))
        git = partial(self._run, "git", "-C", str(copy))
        git("init", "--quiet", "--initial-branch=main")
        git("remote", "add", "origin", at.remote)
        git("lfs", "install", "--local")
        git("lfs", "track", "*.bin")
        for number in range(ASSETS):
            (copy / f"{number}.bin").write_bytes(os.urandom(ASSET_BYTES))
        git("add", ".")
        git("commit", "--quiet", "--message=Add the assets")
        os.sync()
        yield copy
        shutil.rmtree(copy)

    def _lfs(self, copy: Path, *arguments: str) -> float:
        self._run("git", "-C", str(copy), "lfs", *arguments, "origin", "main")
        return ASSETS

    # ------------------------------------------------------------ programs

    def _curl(self, *arguments: str) -> int:
        """Returns the size of the response's body."""
        output = self._run(
            *("curl", "--disable", "--fail", "--silent", "--show-error", "--http1.1"),
            *("--cacert", str(self._folder / CA)),
            *("--output", os.devnull),
            *("--write-out", "%{size_download}"),
            *arguments,
        )
        return int(output)

    def _run(self, *command: str, stdin: bytes = b"") -> bytes:
        done = subprocess.run(
            command,
            input=stdin,
            env=self._environment,
            cwd=self._folder,
            capture_output=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout


def _requests(ask: Callable[[], object]) -> float:
    with ThreadPoolExecutor(REQUESTS_AT_ONCE) as pool:
        list(pool.map(lambda _: ask(), range(REQUESTS)))
    return REQUESTS

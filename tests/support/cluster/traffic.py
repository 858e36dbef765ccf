"""Stock git and git-lfs use one repository, and remember what they were told.

Each push adds an unrelated commit under new refs, so that one failure cannot cause the next. The
refs of a push therefore show whether it took effect, whatever else has happened.
"""

import json
import os
import tempfile
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count, cycle
from pathlib import Path
from subprocess import TimeoutExpired
from threading import Event

from tests.longruns.nemesis.git_client import told_by_git
from tests.longruns.nemesis.history import Outcome
from tests.support.cluster.harness import git, refs_of
from tests.support.values.lfs import file_of, pointer
from tests.support.values.ssh import new_key, ssh_command

TIMEOUT_S = 75
"""Longer than the minute within which a node must answer."""
PAUSE_S = 0.2
COMMAND_BYTES = 110
"""What git sends for one ref of a push."""
_NO_ADVERTISEMENT = "Could not read from remote repository"
"""Git says this only if SSH ends before the server has listed its refs."""


@dataclass(frozen=True)
class Route:
    """How a client reaches the cluster."""

    name: str
    http: str
    ssh: str
    header: str = ""


@dataclass(frozen=True)
class Job:
    kind: str
    """``push``, ``upload``, ``download``, ``fetch``, ``clone`` or ``list``."""
    size: int = 0
    ssh: bool = False
    refs: int = 1

    def __str__(self):
        size = f" of {self.size:,} bytes" if self.size else ""
        refs = f" to {self.refs:,} refs" if self.refs > 1 else ""
        return f"{self.kind}{size}{refs}{' over SSH' if self.ssh else ''}"

    @property
    def pushed_bytes(self):
        return self.size + (self.refs * COMMAND_BYTES if self.kind == "push" else 0)


@dataclass
class Request:
    route: Route
    job: Job
    began_at: float = 0.0
    ended_at: float = 0.0
    outcome: Outcome = Outcome.UNKNOWN
    said: str = ""
    refs: dict[str, str] = field(default_factory=dict)
    """The refs that a push creates, or that a read has shown."""

    def __repr__(self):
        said = " ".join(self.said.split())[-300:]
        return (
            f"{self.job} through {self.route.name}: "
            f"{self.outcome.value} after {self.seconds:.1f} s: {said}"
        )

    @property
    def ok(self):
        return self.outcome is Outcome.COMMITTED

    @property
    def refused(self):
        """Whether the client was told that the request had no effect."""
        return self.outcome not in (Outcome.COMMITTED, Outcome.UNKNOWN)

    @property
    def seconds(self):
        return self.ended_at - self.began_at


class Account:
    """The admin ``ada``, with a token and an SSH key."""

    def __init__(self, folder, gitquorum):
        """``gitquorum`` runs the command on a node's machine."""
        self.folder = folder
        self.token = json.loads(gitquorum("user", "add", "ada", "--admin", "--json").out)["token"]
        self.headers = {"Authorization": f"Bearer {self.token}"}
        new_key(folder / "id")
        gitquorum("key", "add", str(folder / "id.pub"), "--user", "ada")
        host_key = gitquorum("ssh", "known-hosts").out.split()[1:3]
        (folder / "known_hosts").write_text(f"* {' '.join(host_key)}\n")


class Traffic:
    def __init__(self, account, repository, **environment):
        self.repository = repository
        self.requests = []
        self._account = account
        self._environment = {"GIT_SSH_COMMAND": ssh_command(account.folder), **environment}
        self._numbers = count(1)
        self._acknowledged = {}
        self._files = []
        self._seen = set()
        self._wrong_reads = []

    def send(self, route, job):
        """Runs one command in a new bare repository."""
        request = Request(route, job)
        with tempfile.TemporaryDirectory(dir=self._account.folder) as name:
            folder = Path(name)
            git("init", "--quiet", "--bare", "--template=", cwd=folder)
            try:
                getattr(self, f"_{job.kind}")(request, folder)
            except TimeoutExpired:
                request.said = f"no end within {TIMEOUT_S} s"
        self.requests.append(request)
        return request

    @contextmanager
    def running(self, clients):
        """Each client is a route and a list of jobs, which it repeats until the block ends."""
        stop = Event()

        def work(route, jobs):
            for job in cycle(jobs):
                self.send(route, job)
                if stop.wait(PAUSE_S):
                    return

        with ThreadPoolExecutor(len(clients)) as pool:
            workers = [pool.submit(work, *client) for client in clients]
            try:
                yield
            finally:
                stop.set()
        for worker in workers:
            worker.result()

    def untruths(self):
        """Describes each read that missed an acknowledged write, and each refused push that a read
        has shown."""
        refused = (each for each in self.requests if each.refused)
        visible = (each for each in refused if not self._seen.isdisjoint(each.refs))
        return self._wrong_reads + [f"a refused push is visible: {each}" for each in visible]

    def _push(self, request, folder):
        number = next(self._numbers)
        size = request.job.size
        stream = (
            f"commit refs/work\ncommitter Ada <ada@example.org> {number} +0000\ndata 0\n"
            f"M 644 inline file\ndata {size}\n"
        )
        git("fast-import", "--quiet", cwd=folder, stdin=stream.encode() + os.urandom(size))
        oid = (folder / "refs/work").read_text().strip()
        request.refs = {f"refs/heads/{number}/{each}": oid for each in range(request.job.refs)}
        (folder / "packed-refs").write_text("".join(f"{oid} {ref}\n" for ref in request.refs))

        ran = self._git(request, folder, "push", "--porcelain", "--all", "origin")
        request.outcome = told_by_git(ran.code, ran.out, ran.err).outcome
        if _NO_ADVERTISEMENT in ran.err:
            request.outcome = Outcome.UNSENT
        request.said = ran.out[-300:] + ran.err
        if request.ok:
            self._acknowledged |= request.refs

    def _list(self, request, folder):
        expected = self._acknowledged.copy()
        ran = self._git(request, folder, "ls-remote", "origin")
        self._compare(request, refs_of(ran.out), expected)

    def _clone(self, request, folder):
        expected = self._acknowledged.copy()
        self._git(request, folder, "clone", "--quiet", "--mirror", self._url(request), "copy")
        if request.ok:
            git("fsck", "--no-dangling", cwd=folder / "copy")
            self._compare(request, refs_of(git("show-ref", cwd=folder / "copy").out), expected)

    def _fetch(self, request, folder):
        """Fetches the latest acknowledged push."""
        ref, oid = self._acknowledged.copy().popitem()
        self._git(request, folder, "fetch", "--quiet", "origin", f"{ref}:{ref}")
        self._compare(request, refs_of(git("show-ref", cwd=folder, ok=False).out), {ref: oid})

    def _upload(self, request, folder):
        content = os.urandom(request.job.size // 2).hex().encode()
        oid = file_of(content).sha256
        path = folder / "lfs/objects" / oid[:2] / oid[2:4] / oid
        path.parent.mkdir(parents=True)
        path.write_bytes(content)
        self._git(request, folder, "lfs", "push", "--object-id", "origin", oid)
        if request.ok:
            self._files.append(content)

    def _download(self, request, folder):
        """Downloads the latest acknowledged file."""
        content = self._files[-1]
        ran = self._git(request, folder, "lfs", "smudge", "file", stdin=pointer(content))
        if request.ok and ran.out.encode() != content:
            self._wrong_reads.append(f"a large file differs: {request}")

    def _compare(self, request, shown, expected):
        request.refs = shown
        self._seen.update(shown)
        missing = expected.items() - shown.items()
        if request.ok and missing:
            self._wrong_reads.append(f"the acknowledged {min(missing)[0]} is missing: {request}")

    def _url(self, request):
        base = request.route.ssh if request.job.ssh else request.route.http
        return f"{base}/{self.repository}.git"

    def _git(self, request, folder, *arguments, stdin=b""):
        """Runs the one command of the request that uses the network."""
        credentials = b64encode(f"ada:{self._account.token}".encode()).decode()
        settings = [f"http.extraHeader=Authorization: Basic {credentials}", "core.compression=0"]
        if request.route.header:
            settings.append(f"http.extraHeader={request.route.header}")
        if "origin" in arguments or "lfs" in arguments:
            settings.append(f"remote.origin.url={self._url(request)}")
        options = [word for setting in settings for word in ("-c", setting)]

        request.began_at = time.monotonic()
        try:
            ran = git(
                *options,
                *arguments,
                cwd=folder,
                ok=False,
                timeout_s=TIMEOUT_S,
                stdin=stdin,
                **self._environment,
            )
        finally:
            request.ended_at = time.monotonic()
        request.said = ran.err
        if ran.code == 0:
            request.outcome = Outcome.COMMITTED
        return ran

"""The real front end on loopback with a real node behind it, and a stock git to talk to it.

When run as a program, this module serves until its standard input closes, so that a test can
measure the server's memory.
"""

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import structlog

from api.app import create_app
from api.git.smart_http import SmartHttp
from api.server.server import listen
from api.server.server import serve as front_end
from node.protocol.model.names import HIDDEN_PREFIX
from node.service.workers.pool import Workers
from tests.support.in_process.git_node import GitNode, git_node
from tests.support.in_process.runtime import A

CLIENT_ENVIRONMENT = {
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_TERMINAL_PROMPT": "0",
    "GIT_AUTHOR_NAME": "a",
    "GIT_AUTHOR_EMAIL": "a@example.org",
    "GIT_COMMITTER_NAME": "a",
    "GIT_COMMITTER_EMAIL": "a@example.org",
    "GIT_AUTHOR_DATE": "2026-01-01T00:00:00Z",
    "GIT_COMMITTER_DATE": "2026-01-01T00:00:00Z",
    "LC_ALL": "C",
}


@dataclass
class Ran:
    """The exit code and output of a git command."""

    code: int
    out: str
    err: str


@dataclass
class Server:
    service: GitNode
    port: int
    folder: Path
    loop: asyncio.AbstractEventLoop
    requests: list[dict[str, Any]] = field(default_factory=list)
    """Every request's method, path and headers."""

    def create(self, name: str, *, head: str = "refs/heads/main") -> Path:
        return asyncio.run_coroutine_threadsafe(
            self.service.make(name, head=head), self.loop
        ).result(20)

    def url(self, name: str = "alice/project") -> str:
        return f"http://127.0.0.1:{self.port}/{name}.git"

    def git(self, *arguments: str, cwd: Path | None = None, ok: bool = True, **env: str) -> Ran:
        done = subprocess.run(
            [
                "git",
                "-c",
                "init.defaultBranch=main",
                "-c",
                "protocol.version=2",
                "-c",
                "core.fsync=none",
                *arguments,
            ],
            cwd=cwd or self.folder,
            env={**os.environ, **CLIENT_ENVIRONMENT, **env},
            capture_output=True,
            check=False,
            timeout=90,
        )
        ran = Ran(
            done.returncode,
            done.stdout.decode("utf-8", "replace"),
            done.stderr.decode("utf-8", "replace"),
        )
        assert not ok or ran.code == 0, ran
        return ran

    def work(self, name: str = "work", commits: int = 2) -> Path:
        """Creates a working copy with some history and an annotated tag, whose origin is this
        server."""
        path = self.folder / name
        self.git("init", "--quiet", str(path))
        for number in range(commits):
            self.commit(path, f"commit {number}", date=f"2026-01-{number + 1:02}T00:00:00Z")
        self.git("tag", "-a", "v1", "-m", "v1", cwd=path)
        self.git("remote", "add", "origin", self.url(), cwd=path)
        return path

    def commit(self, path: Path, text: str, *, date: str = "2026-02-01T00:00:00Z") -> str:
        (path / "file").write_text(text * 50)
        self.git("add", ".", cwd=path)
        self.git(
            "commit", "--quiet", "-m", text, cwd=path, GIT_AUTHOR_DATE=date, GIT_COMMITTER_DATE=date
        )
        return self.git("rev-parse", "HEAD", cwd=path).out.strip()

    def refs(self, name: str = "alice/project") -> dict[str, str]:
        """Returns the refs on disk, without the hidden ones, which a node writes later."""
        lines = self.git(
            "for-each-ref", "--format=%(refname) %(objectname)", cwd=self.service.bare(name)
        ).out.splitlines()
        return dict(line.split(" ") for line in lines if not line.startswith(HIDDEN_PREFIX))


@contextmanager
def serve(folder: Path, **settings: Any) -> Iterator[Server]:
    """Runs the whole front end on a free port, in a thread with its own event loop."""
    requests: list[dict[str, Any]] = []
    listening = listen("127.0.0.1", 0)
    loop = asyncio.new_event_loop()
    stop = asyncio.Event()
    started = threading.Event()
    nodes: list[GitNode] = []

    async def answer() -> None:
        async with git_node(folder, **settings) as node:
            nodes.append(node)
            workers = Workers(node.cluster[A].store.git_environment, nice=0)
            smart_http = SmartHttp(node, node.config)
            app = create_app(node, node.config, smart_http=smart_http, rest_workers=workers)

            async def noting(scope: Any, receive: Any, send: Any) -> None:
                if scope["type"] == "http":
                    headers = {name.decode(): value.decode() for name, value in scope["headers"]}
                    requests.append(
                        {"method": scope["method"], "path": scope["path"], "headers": headers}
                    )
                await app(scope, receive, send)

            try:
                await front_end(
                    noting, node.config, sockets=[listening], stop=stop, on_started=started.set
                )
            finally:
                await workers.close()

    def run() -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(answer())

    thread = threading.Thread(target=run)
    thread.start()
    try:
        assert started.wait(60)
        yield Server(nodes[0], listening.getsockname()[1], folder, loop, requests)
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join(timeout=60)


if __name__ == "__main__":
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    with serve(Path(sys.argv[1])) as running:
        running.create("alice/project")
        sys.stdout.write(f"{running.port}\n")
        sys.stdout.flush()
        sys.stdin.read()

"""What ``bench.compare`` measures. A case is a generator: it prepares a round, and yields the work that is timed.

No server benefits from caching: every push brings new objects, and a repository gets a push before each round of reads.
"""

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.command.drill.push import ZERO, commit
from tests.support.cluster.remote import Branch, Remote
from tests.support.cluster.stock_git import git

PUSHERS, PUSHES_EACH = 32, 4
TAGS_AT_ONCE = 2500

Work = Callable[[], object]


@dataclass(frozen=True, slots=True)
class Server:
    """One column of the table."""

    create: Callable[[str], str]
    """Creates a repository, and returns its URL."""
    headers: Mapping[str, str]
    folder: Path
    """The working folder of its clients."""

    def repository(self) -> Remote:
        return Remote(self.create(f"bench/{os.urandom(6).hex()}"), self.headers)


Case = Callable[[Server], Iterator[Work]]


def create(server: Server) -> Iterator[Work]:
    while True:
        yield server.repository


def push_on_the_wire(server: Server) -> Iterator[Work]:
    branch = Branch(server.repository())
    while True:
        yield branch.next_push()


def push_by_git(server: Server, size_bytes: int) -> Iterator[Work]:
    remote, work = server.repository(), Path(tempfile.mkdtemp(dir=server.folder))
    # Use random bytes, because compression and deltas would only cost the client's time.
    run = partial(git, server.folder, work, "-c", "core.compression=0", "-c", "core.bigFileThreshold=1m", *remote.git_options)
    run("init", "--quiet")
    while True:
        (work / "file").write_bytes(os.urandom(size_bytes))
        run("add", "file")
        run("commit", "--quiet", "--message", "more")
        yield partial(run, "push", "--quiet", remote.url, "HEAD:refs/heads/main")


def pushers(server: Server, repositories: int) -> Iterator[Work]:
    remotes = [server.repository() for _ in range(repositories)]
    branches = [Branch(remotes[number % repositories], f"b{number}") for number in range(PUSHERS)]
    while True:
        yield partial(_side_by_side, [[branch.next_push() for _ in range(PUSHES_EACH)] for branch in branches])


def ls_remote(server: Server, tags: int) -> Iterator[Work]:
    remote = server.repository()
    branch = Branch(remote)
    for first in range(0, tags, TAGS_AT_ONCE):
        names = [f"refs/tags/{number}" for number in range(first, min(first + TAGS_AT_ONCE, tags))]
        remote.push(names, ZERO, *commit(ZERO, str(first)))
    for bare in server.folder.glob(f"backend/bench/{remote.url.rpartition('/')[2]}"):
        git(server.folder, bare, "pack-refs", "--all")  # as the server's next gc would do
    assert remote.count_tags() == tags
    while True:
        branch.next_push()()
        yield remote.count_tags


def clone(server: Server, source: Path | None, options: tuple[str, ...] = (), clients: int = 1) -> Iterator[Work]:
    """Without a ``source`` the repository has a few small commits."""
    remote, into = server.repository(), server.folder / "clones"
    branch = Branch(remote, "moving" if source else "main")
    if source:
        git(server.folder, source, *remote.git_options, "push", "--quiet", "--tags", remote.url, "HEAD:refs/heads/main")
    run = partial(git, server.folder, server.folder, *remote.git_options, "clone", "--quiet", "--bare", *options, remote.url)
    while True:
        shutil.rmtree(into, ignore_errors=True)
        branch.next_push()()
        yield partial(_side_by_side, [[partial(run, f"{into}/{number}")] for number in range(clients)])


def _side_by_side(clients: list[list[Work]]) -> None:
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(lambda works: [work() for work in works], clients))


WRITES: dict[str, Case] = {
    "create": create,
    "small push, on the wire": push_on_the_wire,
    "small push, by git": partial(push_by_git, size_bytes=40),
    f"{PUSHERS} pushers, {PUSHERS} repositories": partial(pushers, repositories=PUSHERS),
    f"{PUSHERS} pushers, one repository": partial(pushers, repositories=1),
    "push of 50 MB": partial(push_by_git, size_bytes=50 * 10**6),
}


def reads(source: Path) -> dict[str, Case]:
    return {
        "ls-remote, 100 refs, on the wire": partial(ls_remote, tags=100),
        "ls-remote, 50,000 refs, on the wire": partial(ls_remote, tags=50_000),
        "clone, small": partial(clone, source=None),
        "clone, big": partial(clone, source=source),
        "clone --depth 1": partial(clone, source=source, options=("--depth=1",)),
        "clone --filter=blob:none": partial(clone, source=source, options=("--filter=blob:none",)),
        "16 clones at once": partial(clone, source=source, clients=16),
    }

"""The rows of the table.
All servers get the same commits, and take turns in a random order in each round."""

import random
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from subprocess import CalledProcessError

from bench.real.history import History, edits
from bench.real.meter import Meter
from bench.real.servers import Server
from tests.support.cluster.lab import peak_mib, spread

BLOCK = 10
"""How many commits one server receives before it is the next server's turn."""
PUSHERS = 16
PUSHES_EACH = 3
FLEET_COMMITS = 5
CLONERS = 16
DEPTH_1 = "--depth=1"
NO_BLOBS = "--filter=blob:none"

FIRST_PUSH = "first push"
FIRST_CLONE = "first clone"
PUSH = "push of the next commit"
FETCH = "fetch after a push"
SSH = "push over SSH"
PROTECTED = "push to a protected branch"
CROWD = f"{PUSHERS} pushers, a branch each"
SHALLOW = "clone --depth 1"
FARM = f"{CLONERS} clones of depth 1"
BLOBLESS = f"{CLONERS} clones without blobs"
OWN = "pushers, a repository each"
CREATE = "create a repository"
IN_BLOCKS = (PUSH, FETCH, SSH, PROTECTED, CREATE)
"""The rows in which a server's turn has ``BLOCK`` rounds. In the others, it has one."""


class Cases:
    def __init__(self, history: History, servers: Mapping[str, Server], meter: Meter) -> None:
        self._history = history
        self._servers = servers
        self._git = history.git
        self._clones = {column: history.new_folder() for column in servers}
        self._main = history.base
        self.refused = Counter[str]()
        """The refused pushes of the concurrent pushers, by column."""
        self.meter = meter

    def first(self, suffix: str = "") -> None:
        """Times the first push and clone: the history and its tags, without the commits that the
        other rows need."""
        push_row = FIRST_PUSH + suffix
        clone_row = FIRST_CLONE + suffix
        for column, server in self._in_turn():
            self.meter.time(
                push_row,
                column,
                partial(self._push, next(server.url), self._history.base, "--follow-tags"),
            )
            self.meter.settle(push_row, column)
            clone = partial(
                self._git, self._clones[column], "clone", "--quiet", "--bare", next(server.url), "."
            )
            self.meter.time(clone_row, column, clone)

    def clone_without_tags(self) -> None:
        """Takes the place of ``first`` if the servers already have the history."""
        for column, server in self._servers.items():
            self._clone(next(server.url), self._clones[column], "--bare", "--no-tags")
        self.meter.wait_idle()

    def catch_up(self) -> None:
        """Gives every server and clone the commits that were taken from the history for some
        servers only."""
        for column, server in self._servers.items():
            self._push(next(server.url), self._history.tip)
            self._fetch(column)
        self.meter.wait_idle()

    def push_and_fetch(self, count: int, suffix: str = "", *fetch_options: str) -> None:
        for commits in self._blocks(count):
            for column, server in self._in_turn():
                for commit in commits:
                    self.meter.time(
                        PUSH + suffix, column, partial(self._push, next(server.url), commit)
                    )
                    self.meter.time(
                        FETCH + suffix, column, partial(self._fetch, column, *fetch_options)
                    )
                self.meter.settle(PUSH + suffix, column)

    def create(self, count: int) -> None:
        for first in range(0, count, BLOCK):
            for column, server in self._in_turn():
                for number in range(first, min(first + BLOCK, count)):
                    self.meter.time(CREATE, column, partial(server.create, f"new-{number}"))
                self.meter.settle(CREATE, column)

    def ssh(self, count: int) -> None:
        self._pushes(SSH, count, lambda server: next(server.ssh))

    def protected(self, count: int) -> None:
        for server in self._servers.values():
            server.protect()
        self._pushes(PROTECTED, count, lambda server: next(server.url))

    def shallow(self, rounds: int) -> None:
        self._clones_of_new_commits(SHALLOW, rounds, 1, DEPTH_1)

    def farm(self, rounds: int) -> None:
        self._clones_of_new_commits(FARM, rounds, CLONERS, DEPTH_1)

    def blobless(self, rounds: int) -> None:
        """Times clones that get all commits and trees, and then only the blobs that they check
        out."""
        for column, server in self._servers.items():
            self._check_filter(column, next(server.url))
        self._clones_of_new_commits(BLOBLESS, rounds, CLONERS, NO_BLOBS)

    def pushers(self, rounds: int) -> None:
        """Times concurrent pushers. Each pushes the same real changes, one at a time, as its own
        commits. A refused push is counted, and repeated once."""
        history = self._history
        tips = {history.borrower(): history.tip for _ in range(PUSHERS)}

        def push(column: str, client: Path, url: str, commits: Sequence[str]) -> None:
            for commit in commits:
                again = partial(
                    self._git, client, "push", "--quiet", url, f"{commit}:refs/heads/{client.name}"
                )
                try:
                    again()
                except CalledProcessError:
                    self.refused[column] += 1
                    again()

        for _ in range(rounds):
            originals = history.take(PUSHES_EACH)
            own = {client: history.recommit(client, tip, originals) for client, tip in tips.items()}
            tips = {client: commits[-1] for client, commits in own.items()}
            for column, server in self._in_turn():
                works = [
                    partial(push, column, client, next(server.url), commits)
                    for client, commits in own.items()
                ]
                self.meter.time(CROWD, column, partial(_at_once, works))
                self.meter.settle(CROWD, column)

    def own_repositories(self, clients: int, rounds: int) -> None:
        """Times concurrent pushers, each with a new repository of its own that has one commit.

        Each server has all its rounds in a row, and this checkout is the last. Nodes defer some of
        their writes, which would otherwise slow down the next server."""
        history = self._history
        row = f"{clients} {OWN}"
        files = history.text_files(self._main)
        folders = [history.borrower() for _ in range(clients)]
        for number, folder in enumerate(folders):
            history.output(
                folder,
                "fast-import",
                "--quiet",
                given=edits(files, "", f"own/{number}", PUSHES_EACH + 1),
            )

        def push(folder: Path, urls: Iterator[str], backs: Iterable[int]) -> None:
            for back in backs:
                self._git(folder, "push", "--quiet", next(urls), f"work~{back}:refs/heads/main")

        for column, server in self._servers.items():
            for turn in range(rounds):
                urls = [
                    islice(cycle(server.create(f"own-{turn}-{number}")), number, None)
                    for number in range(clients)
                ]
                pushers = [
                    partial(push, folder, own) for folder, own in zip(folders, urls, strict=True)
                ]
                _at_once([partial(pusher, [PUSHES_EACH]) for pusher in pushers])
                self.meter.wait_idle()
                works = [partial(pusher, reversed(range(PUSHES_EACH))) for pusher in pushers]
                self.meter.time(row, column, partial(_at_once, works))
                self.meter.settle(row, column)

    def fleet(self, clients: int, columns: Sequence[str]) -> dict[str, dict[str, float]]:
        """Each client clones shallowly, then pushes its commits one by one to a new branch.
        Returns extra figures by column."""
        history = self._history
        row = f"fleet of {clients}"
        found = {}
        files = history.text_files(self._main)
        streams = [
            edits(files, "refs/heads/main", f"{clients}/{number}", FLEET_COMMITS)
            for number in range(clients)
        ]

        def work(url: str, stream: bytes, seconds: list[float]) -> None:
            client = history.new_folder()
            with suppress(CalledProcessError):  # its remaining pushes count as refused
                self._clone(url, client, DEPTH_1, "--bare")
                history.output(client, "fast-import", "--quiet", given=stream)
                for back in reversed(range(FLEET_COMMITS)):
                    began = time.perf_counter()
                    self._git(
                        client, "push", "--quiet", url, f"work~{back}:refs/heads/{client.name}"
                    )
                    seconds.append(time.perf_counter() - began)
            shutil.rmtree(client)

        for column, server in self._in_turn():
            if column in columns:
                seconds: list[float] = []
                works = [partial(work, next(server.url), stream, seconds) for stream in streams]
                self.meter.time(row, column, partial(_at_once, works))
                self.meter.settle(row, column)
                found[column] = {
                    "pushes_per_s": round(
                        len(seconds) / self.meter.cells[row][column].seconds[0], 1
                    ),
                    "p99_s": spread(seconds or [0.0])["p99"],
                    "refused": clients * FLEET_COMMITS - len(seconds),
                    "node_mib": max(map(peak_mib, server.pids), default=0),
                }
        return found

    def _clones_of_new_commits(self, row: str, rounds: int, clients: int, option: str) -> None:
        """Times simultaneous clones with their checkouts.
        Each round follows a push, so no server has the response cached."""
        for commit in self._history.take(rounds):
            for server in self._servers.values():
                self._push(next(server.url), commit)
            self.meter.wait_idle()
            for column, server in self._in_turn():
                folders = [self._history.new_folder() for _ in range(clients)]
                works = [
                    partial(self._clone, next(server.url), folder, option) for folder in folders
                ]
                self.meter.time(row, column, partial(_at_once, works))
                self.meter.settle(row, column)
                for folder in folders:
                    found = self._history.output(folder, "rev-parse", "HEAD").decode().strip()
                    if found != commit:
                        raise SystemExit(
                            f"a clone from {column} has {found} instead of the new commit {commit}"
                        )
                    shutil.rmtree(folder)

    def _check_filter(self, column: str, url: str) -> None:
        """A server that does not allow filters sends everything, and git only warns."""
        folder = self._history.new_folder()
        self._clone(url, folder, NO_BLOBS, "--bare")
        if b"\n?" not in self._history.output(
            folder, "rev-list", "--objects", "--missing=print", "--max-count=1", "main"
        ):
            raise SystemExit(f"{column} ignores {NO_BLOBS}")
        shutil.rmtree(folder)

    def _pushes(self, row: str, count: int, url: Callable[[Server], str]) -> None:
        for commits in self._blocks(count):
            for column, server in self._in_turn():
                for commit in commits:
                    self.meter.time(row, column, partial(self._push, url(server), commit))
                self.meter.settle(row, column)

    def _push(self, url: str, commit: str, *options: str) -> None:
        self._main = commit
        self._git(
            self._history.source, "push", "--quiet", *options, url, f"{commit}:refs/heads/main"
        )

    def _fetch(self, column: str, *options: str) -> None:
        self._git(
            self._clones[column],
            "fetch",
            "--quiet",
            *options,
            next(self._servers[column].url),
            "main:main",
        )

    def _clone(self, url: str, into: Path, *options: str) -> None:
        self._git(into, "clone", "--quiet", *options, url, ".")

    def _blocks(self, count: int) -> Iterator[list[str]]:
        return (self._history.take(min(BLOCK, count - done)) for done in range(0, count, BLOCK))

    def _in_turn(self) -> list[tuple[str, Server]]:
        return in_turn(self._servers)


def in_turn[Item](servers: Mapping[str, Item]) -> list[tuple[str, Item]]:
    return random.sample(list(servers.items()), len(servers))


def _at_once(works: Sequence[Callable[[], object]]) -> None:
    with ThreadPoolExecutor(len(works)) as pool:
        list(pool.map(lambda work: work(), works))

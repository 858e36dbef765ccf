"""The cases. No request is repeated, so no server answers from a cache of responses."""

import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path
from random import Random
from statistics import median
from urllib.parse import quote

from bench.large.servers import Answer, Client, Plain
from tests.support.values.fetches import fetch_request

SOURCES = (".c", ".py", ".rb", ".go", ".js", ".java")
RATIO_MAX = 1.25
ALLOWANCE_S = 0.15
PEOPLE = 8
CI_REQUESTS = 24
READING_S = 2
"""How long a person looks at a page."""

Ask = Callable[[], Answer]
Round = dict[str, Ask]
"""The same request for each server, by the server's name."""


@dataclass(slots=True)
class Row:
    case: str
    answers: dict[str, list[Answer]] = field(default_factory=dict)

    def median_s(self, server: str) -> float:
        return median(answer.seconds for answer in self.answers[server])

    def faults(self, server: str) -> list[str]:
        return [answer.fault for answer in self.answers[server] if answer.fault]

    @property
    def holds(self) -> bool:
        if self.faults("gitquorum"):
            return False
        if "git" not in self.answers:
            return True
        return self.median_s("gitquorum") <= RATIO_MAX * self.median_s("git") + ALLOWANCE_S


class Cases:
    """Each public method is a group of cases, and yields its rows."""

    def __init__(
        self,
        plain: Plain,
        sign_in: Callable[[str], Client],
        gitea: Client | None,
        seed: int,
        samples: int,
    ) -> None:
        self._plain = plain
        self._sign_in = sign_in
        self._ours = sign_in("reader")
        self._gitea = gitea
        self._random = Random(seed)
        self._samples = samples
        self._branch = plain.output("symbolic-ref", "--short", "HEAD").strip()
        self._commits = plain.output("rev-list", "--first-parent", "HEAD").split()
        files = plain.output("ls-tree", "-r", "-z", "--name-only", "HEAD").split("\0")
        self._sources = [path for path in files if path.endswith(SOURCES)]

    def clones(self) -> Iterator[Row]:
        tips = self._plain.output(
            "for-each-ref", "--format=%(objectname)", "refs/heads", "refs/tags"
        )
        wants = [f"want {oid}" for oid in sorted(set(tips.split()))]
        yield self._fetches("Clone", *wants)
        yield self._fetches("Clone without blobs", *wants, "filter blob:none")

    def serve(self) -> Iterator[Row]:
        yield self._fetches("Clone of depth 1", "deepen 1")
        yield self._fetches("Fetch of 300 commits", f"have {self._commits[320]}")

    def pages(self) -> Iterator[Row]:
        for case, items, make in (
            ("A file's history", self._sources, self._history),
            ("A file's history, by API", self._sources, self._api_history),
            ("Blame", self._sources, self._blame),
            ("How far behind, by API", self._commits, self._behind),
            ("Commit, with its branch and tag", self._commits, self._commit),
        ):
            yield self._measure(case, map(make, self._random.sample(items, self._samples)))
        words = [f"absent{number}" for number in self._random.sample(range(10**6), 3)]
        yield self._measure("Search", map(self._search, words))
        folders = {path.rpartition("/")[0] for path in self._sample(self._samples)}
        folders |= {"", *(folder.partition("/")[0] for folder in sorted(folders)[:2])}
        pages = (partial(self._ours.page, f"/files/HEAD:{quote(each)}") for each in sorted(folders))
        yield self._measure("Folder", ({"gitquorum": page} for page in pages))

    def team(self) -> Iterator[Row]:
        """People browse, and then a CI server asks, while somebody pushes."""
        people = [self._sign_in(f"reader{number}") for number in range(PEOPLE)]
        paths = [self._sample(2) for _ in people]
        requests = [self._api_history(path)["gitquorum"] for path in self._sample(CI_REQUESTS)]
        ended = threading.Event()
        with ThreadPoolExecutor(CI_REQUESTS + 1) as pool:
            pushes = pool.submit(list, _pushes(self._ours, ended))
            try:
                browsed = list(chain.from_iterable(pool.map(_browse, people, paths)))
                asked = list(pool.map(lambda ask: ask(), requests))
            finally:
                ended.set()
        yield Row(f"{PEOPLE} people at once", {"gitquorum": browsed})
        yield Row(f"{CI_REQUESTS} API requests at once", {"gitquorum": asked})
        yield Row("Pushes beside them", {"gitquorum": pushes.result()})

    def developer(self) -> Iterator[Row]:
        """Stock git clones without blobs, checks out, and pushes a commit."""
        with tempfile.TemporaryDirectory() as folder:
            clone = ("clone", "--filter=blob:none", "--no-checkout", self._ours.remote, ".")
            yield Row("git clone --filter=blob:none", {"gitquorum": [_git(folder, *clone)]})
            yield Row("Its checkout", {"gitquorum": [_git(folder, "checkout", self._branch)]})
            pushes = []
            for path in self._sample(3):
                with Path(folder, path).open("a") as file:
                    file.write("\n")
                assert not _git(folder, "commit", "--message=Change a file", path).fault
                pushes.append(_git(folder, "push", "origin", "HEAD"))
            yield Row("git push", {"gitquorum": pushes})

    def _sample(self, count: int) -> list[str]:
        return self._random.sample(self._sources, count)

    def _measure(self, case: str, rounds: Iterable[Round]) -> Row:
        row = Row(case)
        for number, each in enumerate(rounds):
            for server in Random(number).sample(list(each), len(each)):
                row.answers.setdefault(server, []).append(each[server]())
        return row

    def _round(self, ours: Ask, words: Sequence[str], gitea: Callable[[Client], Answer]) -> Round:
        asks = {"gitquorum": ours, "git": partial(self._plain.run, *words)}
        return asks | ({"Gitea": partial(gitea, self._gitea)} if self._gitea else {})

    def _fetches(self, case: str, *lines: str) -> Row:
        newest = self._random.sample(self._commits[: max(20, self._samples)], self._samples)
        return self._measure(case, (self._fetch(f"want {oid}", *lines) for oid in newest))

    def _fetch(self, *lines: str) -> Round:
        body = fetch_request(*lines)
        asks = self._round(partial(self._ours.fetch, body), (), lambda gitea: gitea.fetch(body))
        serve = partial(self._plain.run, "upload-pack", "--stateless-rpc", ".", stdin=body)
        return asks | {"git": serve}

    def _history(self, path: str) -> Round:
        return self._round(
            partial(self._ours.page, f"/log/HEAD:{quote(path)}"),
            ("log", "-n50", "HEAD", "--", path),
            lambda gitea: gitea.page(f"/commits/branch/{self._branch}/{quote(path)}"),
        )

    def _api_history(self, path: str) -> Round:
        query = f"/commits?path={quote(path)}"
        cheapest = "limit=30&stat=false&files=false&verification=false"
        return self._round(
            partial(self._ours.api, "v3", query),
            ("log", "-n30", "HEAD", "--", path),
            lambda gitea: gitea.api("v1", f"{query}&{cheapest}"),
        )

    def _blame(self, path: str) -> Round:
        return self._round(
            partial(self._ours.page, f"/blame/HEAD:{quote(path)}"),
            ("blame", "--incremental", "HEAD", "--", path),
            lambda gitea: gitea.page(f"/blame/branch/{self._branch}/{quote(path)}"),
        )

    def _search(self, word: str) -> Round:
        return self._round(
            partial(self._ours.page, f"/find/HEAD:?q={word}"),
            ("grep", "-iFe", word, "HEAD"),
            lambda gitea: gitea.page(f"/search?q={word}"),
        )

    def _behind(self, oid: str) -> Round:
        """Gitea's API does not count the commits behind."""
        words = ("rev-list", "--left-right", "--count", f"HEAD...{oid}")
        return {
            "gitquorum": partial(self._ours.api, "v3", f"/compare/{self._commits[0]}...{oid}"),
            "git": partial(self._plain.run, *words),
        }

    def _commit(self, oid: str) -> Round:
        """Our page has the diff too, so git and Gitea are not compared."""
        return {"gitquorum": partial(self._ours.page, f"/commit/{oid}")}


def _browse(person: Client, paths: Sequence[str]) -> list[Answer]:
    answers = []
    for path in paths:
        for page in ("files", "log", "blame"):
            answers.append(person.page(f"/{page}/HEAD:{quote(path)}"))
            time.sleep(READING_S)
    return answers


def _pushes(client: Client, ended: threading.Event) -> Iterator[Answer]:
    """Pushes a commit each second to a branch with a history of its own."""
    with tempfile.TemporaryDirectory() as folder:
        _git(folder, "init")
        while not ended.wait(1):
            assert not _git(folder, "commit", "--allow-empty", "--message=More").fault
            yield _git(folder, "push", client.remote, "HEAD:refs/heads/beside")


def _git(folder: str, *words: str) -> Answer:
    identity = ("-c", "user.name=Bench", "-c", "user.email=bench@example.org")
    began = time.perf_counter()
    done = subprocess.run(
        ["git", "-C", folder, *identity, *words], capture_output=True, text=True, check=False
    )
    return Answer(time.perf_counter() - began, done.stderr[-300:] if done.returncode else "")

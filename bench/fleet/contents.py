"""Fills a cluster, and checks that it still has everything.

Most repositories have one small commit. To save time, those are pushed in batches, as a restore
does it. The others have one of the histories of ``TAIL``.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import batched
from pathlib import Path
from random import Random, choice, sample
from tempfile import TemporaryDirectory

from bench.fleet.clients import ATTEMPTS_MAX, Api, crowd
from bench.fleet.cluster import PATIENCE_S
from bench.fleet.fleet import Fleet
from bench.fleet.ledger import Ledger
from bench.large import synthetic
from node.cli.client.errors import CommandError
from node.cli.client.restoration import restore_batch
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.protocol.model.ids import Oid
from node.service.repositories.snapshot_reports import RESTORED_MAX, ToRestore
from tests.support.cluster.harness import git, refs_of
from tests.support.cluster.idle_repositories import name_of

MAIN = "refs/heads/main"
TOLD_EVERY = 5000
CLONES = 20
AT_ONCE = 2
"""How many batches, or large repositories, are sent at a time."""


@dataclass(frozen=True, slots=True)
class History:
    every: int
    """One in this many repositories has this history, or a larger one."""
    commits: int
    files: int
    asset_bytes: int
    """The size of a file that does not compress."""


TAIL = (
    History(10_000, commits=20_000, files=10_000, asset_bytes=100_000_000),
    History(1000, commits=2000, files=1000, asset_bytes=2_000_000),
    History(100, commits=100, files=50, asset_bytes=50_000),
)


def fill(fleet: Fleet) -> None:
    """Makes the repositories that the ledger lacks, so it continues an interrupted fill."""
    api = fleet.cluster.api()
    done = fleet.ledger.read()
    left = [number for number in range(fleet.size) if name_of(number) not in done]

    # Creations share a write of the list only if they reach the same node.
    one_node = Api(api.urls[:1], api.token)

    def add_small(numbers: tuple[int, ...]) -> None:
        names = crowd(partial(_create, one_node), numbers)
        pushed = _push_batch(one_node, names)
        others = [name for name in names if name not in pushed]
        pushed.update(zip(others, crowd(partial(_push_first, api), others), strict=True))
        for name, oid in pushed.items():
            fleet.ledger.add(name, {MAIN: oid})
        if any(number % TOLD_EVERY == 0 for number in numbers):
            fleet.tell(f"at repository {numbers[0]:,}")

    with fleet.measuring("fill, small") as figures:
        small = [number for number in left if _history_of(number) is None]
        crowd(add_small, batched(small, RESTORED_MAX, strict=False), AT_ONCE)
        figures["count"] = len(small)
    with fleet.measuring("fill, large") as figures:
        for history in TAIL:
            if numbers := [number for number in left if _history_of(number) is history]:
                _add_large(fleet, api, history, numbers)
        figures["count"] = len(left) - len(small)
    with fleet.measuring("fill, until at rest"):
        fleet.cluster.rest()


def check(api: Api, ledger: Ledger, folder: Path) -> int:
    """Fails unless the cluster has every ref of the ledger, and git finds no fault in the clones of
    a sample that includes each history. Returns the number of repositories."""
    promised = ledger.read()

    def lost_in(name: str) -> list[str]:
        return [f"{name} {ref}" for ref, _ in promised[name].items() - api.refs(name).items()]

    lost = [ref for refs in crowd(lost_in, promised) for ref in refs]
    assert not lost, f"{len(lost)} acknowledged refs are lost, such as {lost[:10]}"

    large = {name_of(history.every - 1) for history in TAIL} & promised.keys()
    for name in large.union(sample(list(promised), min(CLONES, len(promised)))):
        with TemporaryDirectory(dir=folder) as clone:
            url = _url_of(api, name)
            _git(Path(clone), "-c", "transfer.fsckObjects=true", "clone", "--bare", url, ".")
            assert promised[name].items() <= refs_of(_git(Path(clone), "show-ref")).items(), name
    return len(promised)


def _history_of(number: int) -> History | None:
    return next((each for each in TAIL if (number + 1) % each.every == 0), None)


def _create(api: Api, number: int) -> str:
    name = name_of(number)
    api.call("POST", "/repos", {"repo_id": name}, allowed=409)
    return name


def _push_batch(api: Api, names: Sequence[str]) -> dict[str, str]:
    """Returns the first commits that were accepted. An older checkout takes none."""
    commits = {name: commit(ZERO, f"{name}\n" * 40) for name in names}
    batch = [ToRestore(name, None, {MAIN: Oid(oid)}, pack) for name, (oid, pack) in commits.items()]
    with suppress(CommandError):
        return {name: commits[name][0] for name in restore_batch(api.urls[0], batch, None).done}
    return {}


def _push_first(api: Api, name: str) -> str:
    """Returns the first commit, which an earlier attempt or run may have pushed."""
    for _ in range(ATTEMPTS_MAX):
        pushed = api.push(name, MAIN)
        if pushed.fate is Fate.ACKNOWLEDGED:
            return pushed.new
        if earlier := api.refs(name).get(MAIN):
            return earlier
    raise AssertionError(f"{name} takes no push: {pushed.reason}")


def _add_large(fleet: Fleet, api: Api, history: History, numbers: list[int]) -> None:
    with TemporaryDirectory(dir=fleet.folder) as folder:
        source = Path(folder)
        _write(source, history)
        refs = refs_of(_git(source, "show-ref"))

        def add(number: int) -> None:
            name = _create(api, number)
            _git(source, "push", _url_of(api, name), *refs)
            fleet.ledger.add(name, refs)

        crowd(add, numbers, AT_ONCE)


def _write(folder: Path, history: History) -> None:
    """Writes the same commits each time."""
    synthetic.write(folder, history.commits, history.files)
    header = (
        f"commit refs/heads/assets\ncommitter T <t@example.org> {synthetic.BEGINS_AT} +0000\n"
        f"data 6\nAssets\nM 644 inline assets.bin\ndata {history.asset_bytes}\n"
    )
    _git(folder, "fast-import", stdin=header.encode() + Random(0).randbytes(history.asset_bytes))
    _git(folder, "repack", "-ad")


def _url_of(api: Api, name: str) -> str:
    return f"{choice(api.urls).replace('://', f'://bench:{api.token}@')}/{name}.git"


def _git(folder: Path, *words: str, stdin: bytes = b"") -> str:
    return git(*words, cwd=folder, timeout_s=PATIENCE_S, stdin=stdin).out

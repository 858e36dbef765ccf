"""Removes, renames or rolls back ``data/`` or ``data/.journal`` while a node is receiving pushes.
The node's later writes would be lost, so the node must stop voting and rejoin by itself, with or
without a restart. The test damages one node after another, so a push that one node failed to store
would be lost when the next node is damaged.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import cycle
from pathlib import Path
from threading import Event, Thread

import pytest

from tests.support.cluster.harness import NODES, PATIENCE_S, Cluster, Work
from tests.support.cluster.rejoining import REJOIN_S, data, incarnation, standing, whole
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


def removed(place: Path, _: Path) -> None:
    shutil.rmtree(place, ignore_errors=True)  # the node may still be writing to this folder


def renamed(place: Path, _: Path) -> None:
    place.rename(place.with_name(f"{place.name}.aside"))


def replaced(place: Path, old: Path) -> None:
    renamed(place, old)
    # The node may have recreated the folder.
    shutil.copytree(old, place, symlinks=True, dirs_exist_ok=True)


Strike = Callable[[Path, Path], None]
STRIKES: tuple[Strike, ...] = (removed, renamed, replaced)


class Pushes:
    """Makes sequential pushes, each to its own branch, so that later pushes cannot hide a lost
    one."""

    def __init__(self, cluster: Cluster, work: Work, name: str) -> None:
        self.acknowledged: dict[str, str] = {}
        self._cluster = cluster
        self._work = work
        self._name = name
        self._turn = cycle(NODES)

    def push(self, node: int) -> str:
        """Pushes a new branch to ``node`` and returns git's output."""
        tip = self._work.commit()
        branch = f"refs/heads/{len(self.acknowledged)}-{self._work.tip()[:8]}"
        ran = self._work.git(
            "push", self._cluster.url(node, self._name), f"{tip}:{branch}", ok=False
        )
        if ran.code == 0:
            self.acknowledged[branch] = tip
        return ran.said

    @contextmanager
    def going_on(self) -> Iterator[None]:
        """While the block runs, a background thread pushes to the nodes in turn.
        At least one push must be acknowledged."""
        enough = Event()
        before = len(self.acknowledged)

        def run() -> None:
            while not enough.wait(0.2):
                self.push(next(self._turn))

        thread = Thread(target=run)
        thread.start()
        try:
            yield
            # In case the block was short.
            wait(lambda: len(self.acknowledged) > before, PATIENCE_S, "a push is acknowledged")
        finally:
            enough.set()
            thread.join()


def copy_in_use(what: Path, old: Path) -> None:
    """Copies a directory that is in use.
    Like ``cp -r``, it skips files that the node removes meanwhile."""
    try:
        shutil.copytree(
            what,
            old,
            symlinks=True,
            ignore_dangling_symlinks=True,
            ignore=shutil.ignore_patterns("damaged-*"),
        )
    except shutil.Error as error:
        if not all("No such file or directory" in why for _, _, why in error.args[0]):
            raise


def struck(
    cluster: Cluster,
    pushes: Pushes,
    node: int,
    place: str,
    strike: Strike,
    old: Path,
    *,
    kill: bool,
) -> None:
    what = data(cluster, node) / place
    before = incarnation(cluster, node)
    shutil.rmtree(old, ignore_errors=True)
    with pushes.going_on():
        copy_in_use(what, old)
        count = len(pushes.acknowledged)
        wait(lambda: len(pushes.acknowledged) > count + 1, 60, "pushes after the copy")
    if kill:
        strike(what, old)
        cluster.kill(node)
        cluster.start(node)
    else:
        strike(what, old)
        said = pushes.push(node % 3 + 1)
        assert "committed on 3/3" not in said or incarnation(cluster, node) > before, (
            f"node-{node} voted into nothing: {said}"
        )
    with pushes.going_on():
        back = lambda: standing(cluster, node) == "member" and incarnation(cluster, node) > before  # noqa: E731
        wait(
            back,
            REJOIN_S,
            f"node-{node} is a member again: {place or 'data'} {strike.__name__}, killed: {kill}",
        )
    whole(cluster, pushes._name)
    for each in NODES:
        there = cluster.refs(each, pushes._name)
        lost = {branch for branch, tip in pushes.acknowledged.items() if there.get(branch) != tip}
        assert not lost, f"acknowledged, and not on node-{each}: {lost}"
    shutil.rmtree(what.with_name(f"{what.name}.aside"), ignore_errors=True)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_node_without_its_journal_stops_voting_and_rejoins_by_itself(
    work: Work, tmp_path: Path
) -> None:
    """Uses its own cluster, because each rejoin would otherwise copy the repositories of all
    earlier tests."""
    with closing(Cluster(tmp_path / "cluster", "direct")) as cluster:
        cluster.up()
        pushes = Pushes(cluster, work, cluster.create())
        nodes = cycle(NODES)
        places = cycle(("", ".journal"))
        for kill in (False, True):
            # The two folders alternate, so two passes apply each of the three faults to both
            # folders.
            for strike in STRIKES:
                struck(
                    cluster, pushes, next(nodes), next(places), strike, tmp_path / "old", kill=kill
                )


@pytest.mark.slow
@pytest.mark.early
def test_a_node_without_its_journal_also_rejoins_over_a_broker(
    rabbitmq: Cluster, work: Work, tmp_path: Path
) -> None:
    pushes = Pushes(rabbitmq, work, rabbitmq.create())
    struck(rabbitmq, pushes, 1, "", removed, tmp_path / "old", kill=False)

"""Writes and removes a large repository's commit-graph (K5). All functions do blocking I/O.

git writes the graph in a scratch repository, as a new layer on the present chain, and merges small
layers. A file beside the chain holds the version of the repository whose refs were written last.
From that version, maintenance knows how much the graph lacks, and whether a garbage collection may
remove commits that it lists. ``node/common/commit_graph.py`` decides whether git may read it.
"""

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from node.common.commit_graph import CHAIN, GRAPHS, SINGLE_FILE, is_intact, is_sound, layers_of
from node.common.ports.errors import PackRefused
from node.protocol.model.ids import Oid
from node.storage.files import fsync, remove_entry
from node.storage.git.packs.scratch_repository import ScratchRepository

VERSION = f"{GRAPHS}/version"

_SETTINGS = {
    "core.commitGraph": "true",
    # With the default, corrected dates, one commit from the far future can make a graph unreadable.
    "commitGraph.generationVersion": "1",
}


def write_graph(
    scratch: ScratchRepository, repository: Path, tips: Collection[Oid], version: int, *, anew: bool
) -> list[Path]:
    """Writes, syncs and returns the files of a graph, in the order in which to adopt them.

    ``scratch`` must have the packs of ``version``. With ``anew``, the graph has only the commits
    that ``tips`` reach. git then still copies their changed paths from the old graph, which saves
    most of the time."""
    graphs = scratch.folder / GRAPHS.removeprefix("objects/")
    graphs.mkdir(parents=True)
    chain = graphs / Path(CHAIN).name

    # The new checksums would hide any damage that git copied, so read the old layers again.
    with suppress(FileNotFoundError):  # a repair has just removed the graph
        layers = layers_of(repository)
        if layers and all(map(is_intact, layers)):
            for layer in layers:
                os.link(layer, graphs / layer.name)
            chain.write_text("".join(f"{_checksum(layer)}\n" for layer in layers))

    scratch.settings |= _SETTINGS
    split = "--split=replace" if anew else "--split"
    options = ["--stdin-commits", split, "--changed-paths", "--no-progress"]
    scratch.git(["commit-graph", "write", *options], tips)
    if not chain.exists():
        raise PackRefused("git commit-graph wrote no graph")

    stamp = graphs / Path(VERSION).name
    stamp.write_text(f"{version}\n")
    made = [graphs / f"graph-{checksum}.graph" for checksum in chain.read_text().split()]
    made += [chain, stamp]
    for file in made:
        fsync(file)
    return made


def _checksum(layer: Path) -> str:
    return layer.stem.removeprefix("graph-")


def adopt_graph(repository: Path, files: Sequence[Path]) -> list[Path]:
    """Moves the result of ``write_graph`` into the repository.
    Returns the files that are no longer needed."""
    graphs = repository / GRAPHS
    graphs.mkdir(parents=True, exist_ok=True)
    moved = {file.replace(graphs / file.name) for file in files}
    return [repository / SINGLE_FILE, *(set(graphs.iterdir()) - moved)]


def graph_version(repository: Path) -> int | None:
    """Returns the version whose commits the graph has, or ``None`` if git may not read it."""
    try:
        version = int((repository / VERSION).read_bytes())
    except OSError, ValueError:
        return None
    return version if is_sound(repository) else None


def is_damaged(repository: Path) -> bool:
    """Reads the whole graph, and reports a wrong checksum, or a missing or unreadable layer."""
    if not os.path.lexists(repository / CHAIN):
        return False
    layers = []
    try:
        layers = layers_of(repository)
        if layers and all(map(is_intact, layers)):
            return False
    except PermissionError, IsADirectoryError:
        return True
    except FileNotFoundError:
        pass
    # The graph may have been replaced or removed in the meantime.
    return layers == layers_of(repository) and os.path.lexists(repository / CHAIN)


def is_truthful(scratch: ScratchRepository, repository: Path, tips: Collection[Oid]) -> bool:
    """Whether git finds the same history with the graph as without it. ``git commit-graph verify``
    would also report a commit from the far future, whose date no graph can hold."""

    def history() -> int:
        arguments = ["log", "--format=%H %T %P", "--stdin"]
        return scratch.read(arguments, lambda lines: sum(map(hash, lines)), tips)

    if not tips:
        return True
    scratch.borrow(repository)
    true = history()
    scratch.settings |= _SETTINGS
    try:
        return history() == true
    except PackRefused:
        return False


def drop_graph(repository: Path) -> bool:
    """Removes the graph. Returns whether there was one."""
    present = [name for name in (CHAIN, GRAPHS, SINGLE_FILE) if os.path.lexists(repository / name)]
    for name in present:
        remove_entry(repository / name)
    return bool(present)

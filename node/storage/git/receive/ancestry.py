"""Searches histories for a commit: to detect whether a push rewinds a branch, and to find the merge
that has brought the commit at which a branch begins."""

from collections.abc import Collection, Sequence
from pathlib import Path

from node.protocol.model.ids import Oid
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import Parents
from node.storage.git.process import Git, GitProcess, Spawned
from node.storage.git.receive.index_pack import objects_of


def leads_to(parents: Parents, old: Oid, new: Oid) -> bool:
    """Whether the pushed commits alone prove a fast-forward.
    They usually do; otherwise the caller must use ``descends``."""
    seen = {new}
    left = [new]
    while left:
        found = set(parents.get(left.pop(), ())) - seen
        if old in found:
            return True
        seen |= found
        left += found
    return False


async def descends(
    git: Git, repository: Path, quarantine: str | None, old: Oid, new: Oid
) -> bool | None:
    """Runs git to check whether ``new`` descends from ``old``.
    Returns ``None`` if git fails, e.g. if a commit is missing."""
    words = ["merge-base", "--is-ancestor", old, new]
    async with await _start(git, repository, quarantine, ObjectFormat.of(new), words) as process:
        process.end_input()
        while await process.read():
            pass
        code, _ = await process.wait()
    return {0: True, 1: False}.get(code)


async def containing(
    git: Git, repository: Path, quarantine: str | None, commit: Oid, tips: Collection[Oid]
) -> list[Oid]:
    """Runs git to find the tips that have ``commit`` in their history, ancestors first.
    It skips those that are missing, and finds none if git fails."""
    wanted = frozenset(tips)
    found = [commit] if commit in wanted else []
    order = ["--topo-order", "--reverse"]
    words = ["rev-list", "--ignore-missing", "--ancestry-path", *order, "--stdin"]
    async with await _start(git, repository, quarantine, ObjectFormat.of(commit), words) as process:
        await process.feed("\n".join((f"^{commit}", *wanted, "")).encode())
        process.end_input()
        rest = ""
        while chunk := await process.read():
            *lines, rest = (rest + chunk.decode()).split("\n")
            found += (Oid(line) for line in lines if line in wanted)
        code, _ = await process.wait()
    return [] if code else found


async def _start(
    git: Git,
    repository: Path,
    quarantine: str | None,
    object_format: ObjectFormat,
    words: Sequence[str],
) -> GitProcess:
    def spawn() -> Spawned:
        git_dir = git.empty_git_dir(object_format)
        objects = objects_of(repository, quarantine)
        environment = git.environment({}, {"GIT_DIR": git_dir, **objects})
        return git.spawn(words, environment, git.home)

    return await git.start(spawn)

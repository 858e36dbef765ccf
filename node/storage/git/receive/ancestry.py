"""Detects whether a push rewinds a branch, by searching the new tip's history for the old tip."""

from pathlib import Path

from node.protocol.model.ids import Oid
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import Parents
from node.storage.git.process import Git, Spawned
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

    def spawn() -> Spawned:
        git_dir = git.empty_git_dir(ObjectFormat.of(new))
        objects = objects_of(repository, quarantine)
        environment = git.environment({}, {"GIT_DIR": git_dir, **objects})
        return git.spawn(["merge-base", "--is-ancestor", old, new], environment, git.home)

    async with await git.start(spawn) as process:
        process.end_input()
        while await process.read():
            pass
        process.release()
        code, _ = await git.threads.finish(process.spawned.wait)
    return {0: True, 1: False}.get(code)

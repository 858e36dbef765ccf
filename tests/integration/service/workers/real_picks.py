"""Compares the workers' reverts and copies with ``git revert`` and ``git cherry-pick``.

    python -m tests.integration.service.workers.real_picks [--count 200] [--seed 1]

Each chosen change of ``GITQUORUM_TEST_BUNDLE``, or of a generated history, is reverted on a later
commit, and copied onto an earlier one. Both must give the same tree, or both must conflict.
"""

import argparse
import random
import sys
import tempfile
from collections import Counter
from pathlib import Path

from node.protocol.model.ids import Oid
from node.records.pulls.commits import Identity
from node.records.pulls.picks import Kind, Original, Pick, Picked, commands
from node.service.workers.git import Git
from node.service.workers.pulls import operations
from node.service.workers.pulls.jobs import PullJob
from tests.support.in_process.clone import Clone
from tests.support.in_process.git_node import git
from tests.support.values.history import long_history

BOB = Identity("bob", "bob@example.org")


def by_worker(bare: Path, kind: Kind, original: Original, onto: str) -> Picked:
    """Also stores the new objects in the repository."""
    asked = Pick(kind, original.start, BOB, "The title", "The reason.")
    oid = original.commit
    job = PullJob(str(bare), (0, 0), oid, oid, operation="pick", base=onto, pick=asked)
    picked = operations.run(Git(str(bare)), job).picked
    if picked.applied:
        git("index-pack", "--strict", "--stdin", cwd=bare, stdin=picked.applied.pack)
    return picked


def by_git(clone: Clone, kind: Kind, original: Original, onto: str) -> str:
    """Runs the command that the page would show. Returns the tree, or "" after a conflict."""
    clone.git("checkout", "--quiet", "--force", "--detach", onto)
    _, *words = commands(kind, original, "main", "topic").split("\n")[-1].split()
    done = clone.run(*words, "--no-edit", exit_codes=(0, 1))
    while done.returncode and b"CONFLICT" not in done.stdout and original.start:
        done = clone.run(words[0], "--skip", exit_codes=(0, 1))  # a commit has become empty
    clone.git(words[0], "--quit")
    return "" if b"CONFLICT" in done.stdout else clone.tree("HEAD")


def compare(folder: Path, count: int, seed: int) -> Counter[str]:
    bare = long_history(folder / "history.git")
    clone = Clone(folder / "clone")
    (clone.folder / ".git/objects/info/alternates").write_text(f"{bare}/objects\n")
    rows = git("rev-list", "--first-parent", "--parents", "HEAD", cwd=bare).decode().splitlines()
    line = [row.split()[0] for row in rows]
    merges = [at for at, row in enumerate(rows) if len(row.split()) > 2]
    chance = random.Random(seed)
    places = [len(line) - 1, *chance.sample(merges, min(len(merges), count // 10))]
    places += chance.sample(sorted(set(range(len(line))) - set(places)), count - len(places))

    seen = Counter[str]()
    for at in places:
        length = chance.choice((1, 1, 1, 1, 1, 1, 2, 4))
        if at + length >= len(line) or set(range(at, at + length)) & set(merges):
            length = 1
        original = Original(Oid(line[at]), line[at + length] if length > 1 else "")
        distance = int(2 ** chance.uniform(0, 7))
        later = line[max(0, at - distance)]
        earlier = line[min(len(line) - 1, at + length + distance)]
        for kind, onto in (("revert", later), ("copy", earlier)):
            picked = by_worker(bare, kind, original, onto)
            result = picked.applied.commit if picked.applied else onto
            tree = "" if picked.obstacle else clone.tree(result)
            assert tree == by_git(clone, kind, original, onto), (kind, original, onto)
            outcome = "conflict" if picked.obstacle else "empty" if picked.is_empty else "tree"
            seen[f"{kind}: same {outcome}"] += 1
        seen.update(merges=at in merges, ranges=length > 1)
    return seen


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        found = compare(Path(temporary), options.count, options.seed)
    sys.stdout.write(f"{dict(sorted(found.items()))}\n")

"""Proves at the end of a drill that every acknowledged push is on every node, and that stock git
sees identical replicas.

Each node's own data is read (``local`` consistency): first its history, then a full clone by stock
git, which is checked with ``git fsck --strict``. The proof compares refs, HEAD, version, digest,
and the names of all objects.
"""

import hashlib
import tempfile
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from node.cli.client.errors import CommandError
from node.cli.client.repositories import clone_url
from node.cli.client.rest import LOCAL, get
from node.cli.diagnose.drill.doubts import NodeHistory
from node.cli.diagnose.drill.push import Fate, Pushed
from node.cli.diagnose.drill.targets import Target
from node.cli.diagnose.selfcheck import run_git
from node.common.answers.repositories import Repository


def prove(targets: Sequence[Target], repository: str, pushed: Iterable[Pushed]) -> dict[str, Any]:
    """Returns the results, with a list of ``problems`` that is empty on success."""
    acknowledged = {each.new for each in pushed if each.fate is Fate.ACKNOWLEDGED}
    problems: list[str] = []
    prints: dict[str, str] = {}
    with tempfile.TemporaryDirectory(prefix="gitquorum-drill-") as folder:
        for target in targets:
            history = NodeHistory(target, repository)
            if not history.read():
                problems.append(f"{target.id} did not return its history")
                continue
            if lost := acknowledged - history.oids:
                problems.append(
                    f"{target.id} lacks {len(lost)} acknowledged pushes, such as {min(lost)[:12]}"
                )
            try:
                prints[target.id], names = _fingerprint(Path(folder), target, repository, history)
                if lost := acknowledged - names:
                    problems.append(
                        f"a clone from {target.id} lacks {len(lost)} acknowledged commits"
                    )
            except CommandError as error:
                problems.append(f"{target.id}: {error}")
    if len(set(prints.values())) > 1:
        problems.append(
            "the replicas differ: "
            f"{', '.join(f'{node} {found[:12]}' for node, found in prints.items())}"
        )
    return {"acknowledged": len(acknowledged), "replicas": prints, "problems": problems}


def _fingerprint(
    folder: Path, target: Target, repository: str, history: NodeHistory
) -> tuple[str, set[str]]:
    """Clones from the target node.
    Returns a digest of all compared properties, and the ids of all objects."""
    copy = folder / target.id
    cloned = clone_url(target.url, repository)
    run_git(
        folder, "clone", "--quiet", "--mirror", cloned, str(copy), node=target.url, headers=LOCAL
    )
    git = partial(run_git, copy, bare=True)
    git("fsck", "--strict", "--full", "--no-progress")
    objects = sorted(
        line.split()[0] for line in git("rev-list", "--objects", "--all").stdout.splitlines()
    )
    shown = get(target.url, f"/repos/{repository}", local=True).body_as(Repository)
    said = [
        git("show-ref").stdout,
        str(shown.get("head")),
        str(history.version),
        history.digest,
        *objects,
    ]
    return hashlib.sha256("\0".join(said).encode()).hexdigest(), set(objects)

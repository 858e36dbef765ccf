"""Keeps an import from bringing back a commit that ``repo sweep --commit`` has removed. The source
may still have it, and with it the leaked secret."""

from collections.abc import Collection, Mapping, Set

from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get
from node.cli.client.sending.local import LocalRepository
from node.cli.importing.pointers import some_of
from node.common.answers.repositories import SweepState
from node.common.text.wording import counted


class Swept:
    """Tells what has a removed commit in its history. ``local`` is the copy of the source.
    Raises ``CommandError`` and ``NodeSilent``."""

    def __init__(self, url: str, name: str, local: LocalRepository) -> None:
        answer = get(url, f"{path_of(repository_name(name))}/sweep")
        state = answer.require(f"the sweeps of {name} cannot be read", SweepState)
        self._removed = state.get("removed_commits", [])
        self._local = local

    def among_refs(self, refs: Mapping[str, str]) -> set[str]:
        tips = set[str]()
        for removed in self._present():
            arguments = "for-each-ref", "--format=%(objectname)", f"--contains={removed}"
            tips.update(self._local.lines(*arguments))
        return {ref for ref, oid in refs.items() if oid in tips}

    def among_commits(self, commits: Set[str]) -> set[str]:
        found = set(self._removed)
        for removed in self._present():
            arguments = "rev-list", "--ignore-missing", "--ancestry-path", f"^{removed}", "--stdin"
            found.update(self._local.lines(*arguments, given=commits))
        return found.intersection(commits)

    def _present(self) -> set[str]:
        return self._local.present(self._removed) if self._removed else set()


def problem_of(name: str, refs: Collection[str]) -> str:
    return (
        f"a commit that a sweep has removed from {name} is still in {counted(len(refs), 'ref')} "
        f"of the source; to import these, remove it there too:{some_of(sorted(refs))}"
    )

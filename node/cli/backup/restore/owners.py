"""Translates the names in a backup into those that the cluster uses now. An account or a group may
have been renamed after the backup, or before it without all of its repositories having followed."""

from collections.abc import Callable, Iterable, Mapping

from node.cli.client.disk_map import disk_set
from node.cli.client.records import renames_in
from node.common.answers.records import ShownRecord
from node.protocol.model.ids import RepoId
from node.records.access.hooks.hooks import PREFIX


class Owners:
    """``repositories`` are the saved names. ``is_rolled_back`` is asked only if the cluster lacks a
    saved rename. If it was rolled back to before that rename, it knows the owner by the former
    name."""

    def __init__(
        self,
        saved: Mapping[str, ShownRecord],
        present: Mapping[str, ShownRecord],
        repositories: Iterable[str],
        is_rolled_back: Callable[[], bool],
    ) -> None:
        self._earlier = renames_in(saved)
        self._later = renames_in(present)
        undone = {
            new: self._later.get(old, old)
            for old, new in self._earlier.items()
            if old in present and new not in present
        }
        if undone and is_rolled_back():
            self._later |= undone
        self._saved = disk_set(repositories) if self._earlier or self._later else ()

    def owner(self, name: str) -> str:
        then = self._earlier.get(name, name)
        return self._later.get(then, then)

    def moved(self, name: str) -> str:
        """Replaces the owner in a repository's saved name, or in a pattern such as ``acme/*``."""
        return _with_owner(name, self.owner)

    def chosen(self, name: str) -> str:
        """Like ``moved``, for a new name.
        That refers to this cluster's owners, whatever the backup calls them."""
        return _with_owner(name, lambda owner: self._later.get(owner, owner))

    def repository(self, name: str) -> RepoId:
        """Like ``moved``, for a key.
        A saved repository keeps its name if the backup has another one with the new name."""
        moved = self.moved(name)
        return RepoId(name if name in self._saved and moved in self._saved else moved)

    def records(self, saved: Mapping[str, ShownRecord]) -> dict[str, ShownRecord]:
        """Moves the records of repositories, and the repositories and owners that webhooks
        cover."""
        return {
            self.repository(name): self._hook(record) if name.startswith(PREFIX) else record
            for name, record in saved.items()
        }

    def _hook(self, hook: ShownRecord) -> ShownRecord:
        repos: list[str] = list(dict.fromkeys(map(self.repository, hook["repos"])))
        return {
            **hook,
            "repos": repos,
            "by": hook["by"] if hook.get("owned") else self.owner(hook["by"]),
        }


def owners_in(records: Mapping[str, ShownRecord]) -> set[str]:
    """Returns the names of the accounts and groups."""
    return {name for name, record in records.items() if record.get("kind") in ("user", "group")}


def _with_owner(name: str, present: Callable[[str], str]) -> str:
    owner, slash, rest = name.partition("/")
    if not slash:
        return name
    present_owner = present(owner.lower())
    return name if present_owner == owner.lower() else f"{present_owner}/{rest}"

"""Recognizes the repository of an import that was interrupted, so that the same command can finish it.

An import that needs several pushes marks the repository (``pieces.py``). An unmarked repository qualifies if it has exactly the
source's refs, because then nothing is overwritten. It also qualifies if three conditions hold: it was created with the source's
default branch (``repo create`` never sets one), its history only creates refs, and each ref still matches the source.
"""

from collections.abc import Iterable, Mapping

from node.command.output import CommandError
from node.command.repo.importing.pieces import all_pages
from node.command.repo.repositories import path_of
from node.protocol.model.incomplete import INCOMPLETE_PREFIXES
from node.protocol.model.names import RepositoryName

HISTORY_PAGE = 256


def is_half(purpose: str, refs: Iterable[str]) -> bool:
    """Whether these are the refs of an unfinished ``import`` or ``restore``."""
    prefixes = tuple(f"{prefix}{purpose}/" for prefix in INCOMPLETE_PREFIXES)
    return any(ref.startswith(prefixes) for ref in refs)


def check_resumable(
    url: str, repository: RepositoryName, head: str | None, there: Mapping[str, str], here: Mapping[str, str]
) -> None:
    """Raises ``CommandError`` unless the repository is recognized as an import of this source."""
    if is_half("import", here) or here == there:
        return
    if head is not None and here.items() <= there.items():
        path, failed = (
            f"{path_of(repository)}/history?limit={HISTORY_PAGE}",
            "the repository exists already, and cannot be read",
        )
        changes = all_pages(url, path, "changes", "since", failed)
        # A handover, or an erased repository of the same name, may precede the creation.
        start = max((at for at, change in enumerate(changes) if change["kind"] == "create"), default=0)
        created, *later = changes[start:] or [{}]
        updates = sum(request["update_count"] for change in later for request in change["requests"])
        if created.get("kind") == "create" and created["requests"][0]["head"] == head and updates == len(here):
            return
    raise CommandError(f"{repository} exists already; import into a new name, or add --update to bring it up to date")

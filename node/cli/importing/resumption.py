"""Recognizes the repository of an interrupted import, so that rerunning the same command can finish
the import.

An import that needs several pushes marks the repository as incomplete (``pieces.py``), and records
its source (``run_record.py``). Without either, an import can resume in two cases. In the first, the
repository has exactly the source's refs, so nothing is overwritten. In the second, it was created
with the source's default branch (``repo create`` sets none), refs were only added, and each ref
matches the source.

An update or a resumed import must not mix two projects. So the repository must either record this
source as its origin (``import_source.py``), or share history with the source.
"""

from collections.abc import Iterable, Mapping

from node.cli.client.errors import CommandError
from node.cli.client.repositories import path_of
from node.cli.client.rest import get
from node.cli.client.sending.local import LocalRepository
from node.common.answers.history import Entry, HistoryAnswer, Submission
from node.common.import_source import source_digest
from node.protocol.model.names import INCOMPLETE_PREFIXES, TEMPORARY_PREFIXES, RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.records.access.unfinished import Kind, RemainingWork, UnfinishedRun

HISTORY_PAGE = 256


def unfinished_run(
    url: str, repository: RepositoryName, refs: Mapping[str, str], stored: UnfinishedRun | None
) -> RemainingWork | None:
    """Returns the restore or import that has not finished the repository with these refs.
    ``stored`` is the run that the repository's settings name."""
    if is_half("restore", refs):
        source = stored.source if stored and stored.kind == "restore" else ""
        return RemainingWork("restore", source, "content")
    if stored:
        has_content = bool(refs) and not is_half("import", refs)
        return RemainingWork(stored.kind, stored.source, "settings" if has_content else "content")
    if is_half("import", refs):
        return RemainingWork("import", _source_of(url, repository) or "", "content")
    return None


def is_half(kind: Kind, refs: Iterable[str]) -> bool:
    """Whether the refs mark an unfinished operation."""
    prefixes = tuple(f"{prefix}{kind}/" for prefix in INCOMPLETE_PREFIXES)
    return any(ref.startswith(prefixes) for ref in refs)


def check_resumable(
    url: str,
    repository: RepositoryName,
    head: str | None,
    there: Mapping[str, str],
    here: Mapping[str, str],
) -> None:
    """Raises ``CommandError`` unless a repository without a marker is recognized as an import of
    this source."""
    if here == there:
        return
    if head is not None and here.items() <= there.items():
        created, later = _changes(url, repository)
        updates = sum(request["update_count"] for change in later for request in change["requests"])
        if created and created["head"] == head and updates == len(here):
            return
    raise CommandError(
        f"{repository} exists already; import into a new name, "
        "or add --update to bring it up to date"
    )


def check_related(
    url: str,
    repository: RepositoryName,
    source: str,
    local: LocalRepository,
    there: Mapping[str, str],
    here: Mapping[str, str],
) -> None:
    """Raises ``CommandError`` unless the repository shares a commit with the source, or was
    imported from the source."""

    def roots(refs: Mapping[str, str]) -> set[str]:
        tips = local.present(refs.values())
        return set(local.lines("rev-list", "--max-parents=0", "--stdin", given=tips))

    shares_a_tip = not set(there.values()).isdisjoint(here.values())
    if shares_a_tip or not roots(there).isdisjoint(roots(here)):
        return
    if _source_of(url, repository) != source_digest(source):
        raise CommandError(
            "the repository has no commit in common with the source, and was not imported from it; "
            "check the name, or update this one repository with --allow-unrelated-histories"
        )


def check_same_import(
    earlier: RemainingWork,
    repository: RepositoryName,
    source: str,
    local: LocalRepository,
    here: Mapping[str, str],
) -> None:
    """Raises ``CommandError`` if the unfinished import used another source, unless this source has
    every imported ref."""
    if earlier.source == source_digest(source):
        return
    arrived = {oid for oid in here.values() if oid != ObjectFormat.of(oid).empty_tree}
    present = local.present(arrived)
    imported = (oid for ref, oid in here.items() if not ref.startswith(TEMPORARY_PREFIXES))
    if present and all(oid in present for oid in imported):
        return
    if earlier.source or arrived:
        raise CommandError(
            "the repository holds an unfinished import of another source; finish that import, "
            "choose another name, add --allow-unrelated-histories if only the source's address has "
            f"changed, or discard the unfinished import with: gitquorum repo delete {repository}"
        )


def came_from(url: str, repository: RepositoryName, sources: Iterable[str]) -> str | None:
    """Returns the one of ``sources`` that the repository was imported from.
    Most others cost only one request."""
    by_digest = {source_digest(source): source for source in sources}
    first = get(url, f"{path_of(repository)}/history?limit={HISTORY_PAGE}")
    creations = (
        change
        for change in first.body_as(HistoryAnswer).get("changes", ())
        if change["kind"] == "create"
    )
    if not any(change["requests"][0].get("import_source") in by_digest for change in creations):
        return None
    return by_digest.get(_source_of(url, repository) or "")


def first_head(url: str, repository: RepositoryName) -> str | None:
    """Returns the default branch with which the repository was created, if one was chosen."""
    created, _ = _changes(url, repository)
    return created["head"] if created else None


def _source_of(url: str, repository: RepositoryName) -> str | None:
    """Returns the digest of the repository's import source, if one is recorded in its history."""
    created, _ = _changes(url, repository)
    return created.get("import_source") if created else None


def _changes(url: str, repository: RepositoryName) -> tuple[Submission | None, list[Entry]]:
    """Returns the latest creation and all later changes.
    Earlier changes are handovers, or belong to an erased repository."""
    path = f"{path_of(repository)}/history?limit={HISTORY_PAGE}"
    failed = "the repository exists already, and cannot be read"
    page = get(url, path).require(failed, HistoryAnswer)
    changes = page["changes"]
    while page["next"] is not None:
        page = get(url, f"{path}&since={page['next']}").require(failed, HistoryAnswer)
        changes += page["changes"]
    creations = [at for at, change in enumerate(changes) if change["kind"] == "create"]
    if not creations:
        return None, []
    start = creations[-1]
    return changes[start]["requests"][0], changes[start + 1 :]

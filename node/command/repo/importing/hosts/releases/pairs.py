"""Pairs the source's releases with those in the cluster."""

from collections.abc import Callable, Hashable, Sequence

from node.command.repo.importing.hosts.releases.cluster import Stored
from node.command.repo.importing.hosts.releases.model import Release

_KEYS: Sequence[tuple[Callable[[Release], Hashable], Callable[[Stored], Hashable]]] = (
    # A tag has only one published release, so this pair comes first. It also covers a release that was deleted and made again.
    (lambda there: not there.text.draft and there.text.tag_name, lambda here: not here.draft and here.tag_name),
    (lambda there: there.id, lambda here: here.imported and here.imported.id),
    (lambda there: there.text, lambda here: here.text),
    # An imported draft may have been made again or published. A draft that was made here is never paired by its tag alone.
    (lambda there: there.text.tag_name, lambda here: here.draft and here.imported and here.tag_name),
)


def paired(there: Sequence[Release], here: Sequence[Stored]) -> tuple[list[tuple[Release, Stored | None]], list[Stored]]:
    """Returns each of the source's releases with its counterpart, and the releases that exist only here."""
    found, free = dict[str, Stored](), {each.id: each for each in here}
    for key_there, key_here in _KEYS:
        candidates: dict[Hashable, list[Stored]] = {}
        for stored in sorted(free.values(), key=lambda each: each.id):
            candidates.setdefault(key_here(stored), []).append(stored)
        for release in there:
            if release.id not in found and (key := key_there(release)) and candidates.get(key):
                found[release.id] = free.pop(candidates[key].pop(0).id)
    return [(release, found.get(release.id)) for release in there], list(free.values())

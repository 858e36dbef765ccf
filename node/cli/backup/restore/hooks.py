"""Decides which saved webhooks a restore may write.
A hook must never pass to a repository that only shares a name."""

from collections.abc import Callable, Collection, Mapping

from node.common.answers.records import ShownDeletion, ShownRecord
from node.records.access.hooks.hooks import PREFIX


def for_new_cluster(records: Mapping[str, ShownRecord]) -> dict[str, ShownRecord]:
    """Removes the deleted repositories from the hooks, because a new cluster has none.
    A hook without others is left out."""
    kept = {
        name: record.copy()
        for name, record in records.items()
        if not name.startswith(PREFIX) or record["repos"]
    }
    for record in kept.values():
        record.pop("deleted", None)
    return kept


def with_present_names(
    records: Mapping[str, ShownRecord], renamed: Mapping[str, str]
) -> dict[str, ShownRecord]:
    """Returns the hooks among the saved ``records``, with their repositories' present names.
    ``renamed`` maps the saved names to those."""
    hooks = {name: record.copy() for name, record in records.items() if name.startswith(PREFIX)}
    for hook in hooks.values():
        hook["repos"] = list(dict.fromkeys(renamed.get(each, each) for each in hook["repos"]))
    return hooks


def following(
    records: Mapping[str, ShownRecord], names: Mapping[str, str], transferred: Collection[str]
) -> dict[str, ShownRecord]:
    """Returns the records, with the hooks as if they had existed while their repositories were
    renamed. ``names`` maps saved names to present ones, or to an empty string if the repository was
    deleted or another has taken the name. No hook follows a ``transferred`` repository.
    A hook that loses all its repositories is left out."""
    result = dict(records)
    for name, hook in with_present_names(records, names).items():
        kept = [each for each in hook["repos"] if each and each not in transferred]
        if hook["repos"] and not kept:
            del result[name]
        else:
            result[name] = {**hook, "repos": kept}
    return result


def fits(
    saved: ShownRecord,
    present: ShownRecord,
    is_same: Callable[[str], bool],
    renamed: Mapping[str, str],
) -> bool:
    """Whether a saved hook may replace the present one. ``is_same`` tells whether a name still has
    its saved repository, and ``renamed`` has the present names of the others that exist."""
    added = [
        name
        for name in saved["repos"]
        if not name.endswith("*") and name not in renamed and name not in present.get("repos", ())
    ]
    return (
        _trashed(saved) == _trashed(present) and bool(saved["repos"]) and all(map(is_same, added))
    )


def has_ended(hook: ShownRecord) -> bool:
    return not (hook["repos"] or _trashed(hook))


def _trashed(hook: ShownRecord) -> list[ShownDeletion]:
    return [each for each in hook.get("deleted", ()) if "erased_ms" not in each]

"""Determines which saved accounts and rights a new cluster still lacks.

The cluster may be in use between an interrupted restore and its rerun. As with refs
(``remainder.py``), the rerun adds only what the cluster has never had, according to its access log.
So it keeps new tokens and grants, and does not bring back what was revoked in the meantime.
What the restore of another backup has withdrawn (``withdrawal.py``) does not count as revoked.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache, partial
from typing import Any

from node.cli.backup.restore.owners import owners_in
from node.cli.backup.restore.restored import Renamed
from node.cli.backup.restore.withdrawal import Setting, settings_of
from node.cli.backup.source import Source
from node.cli.client.patches import GIVING
from node.cli.client.records import Patch, renames_in
from node.cli.client.rest import get
from node.cli.client.restoration import restoration_at
from node.common.answers.access import AccessChange, AccessLog
from node.common.answers.records import ShownRecord
from node.protocol.model.ids import RefName
from node.records.access.former_names import ROLE_FIELDS
from node.records.access.protection.fields import FIELDS, NAME_LISTS
from node.records.access.records import ACCESS_REPOSITORY, tag_of
from node.records.catalog.restoration import RESTORED_TAG

Item = tuple[str, ...]
"""The path of a field in a record, of an entry in that field, or of a name in a rule."""

_TABLES = (*GIVING, "protect")


class MissingRights:
    """Reads the access log. ``renamed`` are the restored repositories that have had other names.
    Raises ``CommandError`` and ``NodeSilent``."""

    def __init__(
        self,
        source: Source,
        saved: Mapping[str, ShownRecord],
        present: Mapping[str, ShownRecord],
        renamed: Iterable[Renamed],
    ) -> None:
        self._source = source
        self._restored_in = cache(partial(_restored_tags, source))
        self._saved = saved
        self._present = present
        self._renames = renames_in(present)
        self._had: dict[str, set[Item]] = {}
        """For each saved record that the log mentions, the saved items that it has had."""
        self._saved_items = {name: set(self._items(record)) for name, record in saved.items()}
        self._created: dict[str, AccessChange] = {}
        """The first change of each account and group."""
        self._lost_in: dict[str, dict[Item, int]] = {}
        """For each saved record, the version that has last removed each of its saved items."""
        self._set_in: dict[tuple[str, Setting], tuple[object, int]] = {}
        """The last value of each setting that decides about access, and the version that set it."""
        self._unreadable: set[str] = set()
        self._left: dict[str, list[tuple[float, str]]] = {}
        """For each former name, the repositories that have left it, and by which version."""
        for repository in renamed:
            for name, until in repository.former:
                self._left.setdefault(self._with_owner(name), []).append((until, repository.name))

        since: int | None = 0
        while since is not None:
            answer = get(source.url, f"/access/log?since={since}")
            page = answer.require("the access log cannot be read", AccessLog)
            for change in page["changes"]:
                self._note(change)
            since = page["next"]

    def own_owners(self) -> set[str]:
        """Returns the accounts and groups that no restore has created. They may only share their
        names with saved ones."""
        state = restoration_at(self._source.url)
        is_restored = self._is_marked if "run" in state else self._began_as_saved
        owners = owners_in(self._present)
        return {name for name in owners if not (name in self._created and is_restored(name))}

    def is_restored(self, name: str, setting: Setting) -> bool:
        """Whether a restore has given this setting its value, if it has one.
        A restore without a run has marked nothing."""
        found = self._set_in.get((name, setting))
        return found is None or bool(self._restored_in(found[1]))

    def _withdrawn(self, name: str, items: Iterable[Item]) -> set[Item]:
        """Returns those of the items that a restore has removed."""
        lost_in = self._lost_in.get(name, {})
        return {item for item in items if item in lost_in and self._restored_in(lost_in[item])}

    def _is_marked(self, name: str) -> bool:
        created = self._created[name]
        return tag_of(created["record"]) in self._restored_in(created["version"])

    def _began_as_saved(self, name: str) -> bool:
        """A restore without a run has marked nothing, so the content must decide.
        An owner's rules may have followed in a later write."""
        first: Any = self._created[name]["after"] or {}
        saved = self._saved.get(name)
        if saved is None or _secrets(first) != _secrets(saved):
            return False
        differing = set(self._items(first)) ^ self._saved_items[name]
        return all(field == "protect" for field, *_ in differing)

    def patch(self, name: str, wanted: Mapping[str, Any]) -> Patch | None:
        """Returns the merge patch with the parts of ``wanted`` that the record has never had, or
        ``None`` if there are none. An empty patch creates an empty record."""
        present: Mapping[str, Any] = self._present.get(name, {})
        kind = wanted.get("kind")
        is_new = name not in self._had or (kind == "hook" and self._withdrawn(name, [("kind",)]))
        if is_new and not present:
            return dict(wanted)
        if name in self._unreadable or kind in ("hook", "removed") or kind != present.get("kind"):
            return None

        has = set(self._items(present))
        lost = self._had.get(name, set()) - has
        had = has | (lost - self._withdrawn(name, lost))
        patch: Patch = {}
        for field, value in wanted.items():
            if field in _TABLES:
                entries = {key: each for key, each in value.items() if (field, key) not in had}
                if field == "protect":
                    entries |= _with_missing_names(present.get(field, {}), value, had)
                if entries:
                    patch[field] = entries
            elif (field,) not in had:
                patch[field] = value
        return patch or None

    def _note(self, change: AccessChange) -> None:
        name = self._with_owner(change["record"])
        later = [each for each in self._left.get(name, ()) if each[0] >= change["version"]]
        if later:
            _, name = min(later)
        if change.get("problem"):
            self._unreadable.add(name)
        if "/" not in name:
            self._created.setdefault(name, change)
        record = change["after"] or {}
        for setting, value in settings_of(name, record):
            if self._set_in.get((name, setting), (None,))[0] != value:
                self._set_in[name, setting] = value, change["version"]
        if name not in self._saved:
            return

        saved = self._saved[name]
        items = set(self._items(record))
        lost = set(self._items(change["before"] or {})) - items
        self._lost_in.setdefault(name, {}).update(dict.fromkeys(lost, change["version"]))
        if record.get("unfinished") != saved.get("unfinished"):
            items.discard(("unfinished",))  # this is the marker of the restore itself
        self._had.setdefault(name, set()).update(items & self._saved_items[name])

    def _items(self, record: Mapping[str, Any]) -> Iterator[Item]:
        for field, value in record.items():
            if field in ROLE_FIELDS:
                yield from ((field, self._present_name(who)) for who in value)
            elif field in _TABLES:
                yield from ((field, key) for key in value)
            elif field != "total":
                yield (field,)
        for pattern, rule in record.get("protect", {}).items():
            for field in NAME_LISTS:
                for who in FIELDS[field].of(rule):
                    yield "protect", pattern, field, self._present_name(who)

    def _present_name(self, owner: str) -> str:
        return self._renames.get(owner, owner)

    def _with_owner(self, record: str) -> str:
        owner, slash, rest = record.partition("/")
        return self._present_name(owner) + slash + rest


def _restored_tags(source: Source, version: int) -> set[RefName]:
    """Returns the tags that a restore has written in this version of ``gitquorum/access``."""
    found: set[RefName] = set()
    for change in source.changes(ACCESS_REPOSITORY.key, version - 1, version):
        for request in change.requests:
            tags = {update.ref for update in request.updates}
            if RESTORED_TAG in tags:
                found |= tags
    return found


def _with_missing_names(
    present: Mapping[str, Any], wanted: Mapping[str, Any], had: set[Item]
) -> Patch:
    """Rules are restored before the accounts, and so at first without the accounts that they name
    (``protection.py``). Returns the patch that adds those."""
    patch: Patch = {}
    for pattern in sorted(wanted.keys() & present.keys()):
        for field in NAME_LISTS:
            saved = FIELDS[field].of(wanted[pattern])
            listed = FIELDS[field].of(present[pattern])
            missing = [who for who in saved if ("protect", pattern, field, who) not in had]
            if missing:
                kept = [who for who in saved if who in listed or who in missing]
                added = [who for who in listed if who not in saved]
                patch.setdefault(pattern, {})[field] = kept + added
    return patch


def _secrets(record: ShownRecord) -> set[str | None]:
    return {token.get("sha256") for token in record.get("tokens", {}).values()}

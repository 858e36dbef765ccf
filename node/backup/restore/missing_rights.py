"""Determines which saved accounts and rights a new cluster still lacks.

The cluster may be in use between an interrupted restore and its rerun. As with refs
(``remainder.py``), the rerun adds only what the cluster has never had, according to its access log.
So it keeps new tokens and grants, and does not bring back what was revoked in the meantime.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from node.access.records import NAME_LISTS, Protection
from node.answers.access import AccessLog
from node.answers.records import ShownRecord
from node.client.patches import GIVING
from node.client.records import Patch, is_begun, renames_in
from node.client.rest import get

Item = tuple[str, ...]
"""The path of a field in a record, of an entry in that field, or of a name in a rule."""

_TABLES = (*GIVING, "protect")
_KEYED_BY_OWNER = ("grants", "members")


class MissingRights:
    """Reads the access log. Raises ``CommandError`` and ``NodeSilent``."""

    def __init__(
        self, url: str, saved: Mapping[str, ShownRecord], present: Mapping[str, ShownRecord]
    ) -> None:
        self._saved = saved
        self._present = present
        self._renames = renames_in(present)
        self._had: dict[str, set[Item]] = {}
        """For each saved record that the log mentions, the saved items that it has had."""
        self._saved_items = {name: set(self._items(record)) for name, record in saved.items()}
        self._restored: set[str] = set()
        """The records that began with their saved content."""
        self._unreadable: set[str] = set()

        since: int | None = 0
        while since is not None:
            answer = get(url, f"/access/log?since={since}")
            page = answer.require("the access log cannot be read", AccessLog)
            for change in page["changes"]:
                owner, slash, rest = change["record"].partition("/")
                name = self._present_name(owner) + slash + rest
                if change.get("problem"):
                    self._unreadable.add(name)
                if name in saved:
                    self._note(name, change["after"] or {})
            since = page["next"]

    def own_owners(self) -> set[str]:
        """Returns the accounts and groups that no restore has written. They may only share their
        names with saved ones."""
        return {
            name
            for name, record in self._present.items()
            if record.get("kind") in ("user", "group") and name not in self._restored
        }

    def patch(self, name: str, wanted: Mapping[str, Any]) -> Patch | None:
        """Returns the merge patch with the parts of ``wanted`` that the record has never had, or
        ``None`` if there are none. An empty patch creates an empty record."""
        present: Mapping[str, Any] = self._present.get(name, {})
        if name not in self._had and not present:
            return dict(wanted)
        kind = wanted.get("kind")
        if name in self._unreadable or kind in ("hook", "removed") or kind != present.get("kind"):
            return None

        had = {*self._had.get(name, ()), *self._items(present)}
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

    def _note(self, name: str, record: Any) -> None:
        saved = self._saved[name]
        items = set(self._items(record))
        if name not in self._had:
            is_whole = items == self._saved_items[name] and _secrets(record) == _secrets(saved)
            if is_whole or is_begun(record, saved):
                self._restored.add(name)
        if record.get("unfinished") != saved.get("unfinished"):
            items.discard(("unfinished",))  # this is the marker of the restore itself
        self._had.setdefault(name, set()).update(items & self._saved_items[name])

    def _items(self, record: Mapping[str, Any]) -> Iterator[Item]:
        for field, value in record.items():
            if field in _KEYED_BY_OWNER:
                yield from ((field, self._present_name(who)) for who in value)
            elif field in _TABLES:
                yield from ((field, key) for key in value)
            elif field != "total":
                yield (field,)
        for pattern, rule in record.get("protect", {}).items():
            for field in NAME_LISTS:
                for who in _listed(rule, field):
                    yield "protect", pattern, field, self._present_name(who)

    def _present_name(self, owner: str) -> str:
        return self._renames.get(owner, owner)


def _with_missing_names(
    present: Mapping[str, Any], wanted: Mapping[str, Any], had: set[Item]
) -> Patch:
    """Rules are restored before the accounts, and so at first without the accounts that they name
    (``protection.py``). Returns the patch that adds those."""
    patch: Patch = {}
    for pattern in sorted(wanted.keys() & present.keys()):
        for field in NAME_LISTS:
            saved = _listed(wanted[pattern], field)
            listed = _listed(present[pattern], field)
            missing = [who for who in saved if ("protect", pattern, field, who) not in had]
            if missing:
                kept = [who for who in saved if who in listed or who in missing]
                added = [who for who in listed if who not in saved]
                patch.setdefault(pattern, {})[field] = kept + added
    return patch


def _listed(rule: Mapping[str, Any], field: str) -> list[str]:
    return list(rule.get(field, getattr(Protection(), field)))


def _secrets(record: ShownRecord) -> set[str | None]:
    return {token.get("sha256") for token in record.get("tokens", {}).values()}

"""Reconstructs the current accounts, rights and tokens from the history of changes."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from node.access.hooks import OPERATOR, Hook
from node.access.log import RecordChange
from node.access.records import (
    Group,
    Record,
    Removed,
    RepositoryRecord,
    User,
    collections_of,
    keys_of,
    parts_of,
    tokens_of,
    with_fields,
)

EVERYBODY = "everybody"
ALL_ACCOUNTS = "all"


class Rights:
    """Accumulates the changes to access records.
    Skips unreadable changes, because the audit reports them separately."""

    def __init__(self) -> None:
        self._records: dict[str, tuple[int, Record | None]] = {}
        self._made_ms: dict[str, int] = {}
        """The creation time of each token, by its hash."""
        self._parts: dict[str, dict[str, tuple[int, Any]]] = {}
        """The version and the value of each entry, by the ID of its part and by its key.
        A removed entry has no value."""

    def apply(self, changes: Iterable[RecordChange]) -> None:
        for change in changes:
            if change.problem:
                continue
            version, _ = self._records.get(change.name, (0, None))
            if change.version >= version:
                self._records[change.name] = change.version, change.after
            for field, part in parts_of(change.after).items():
                entries = self._parts.setdefault(part.id, {})
                after = collections_of(change.after)[field]
                for key in (*collections_of(change.before).get(field, ()), *after):
                    entry_version, _ = entries.get(key, (0, None))
                    if change.version >= entry_version:
                        entries[key] = change.version, after.get(key)
            for token in tokens_of(change.after).values():
                made_ms = self._made_ms.get(token.sha256, change.at_ms)
                self._made_ms[token.sha256] = min(change.at_ms, made_ms)

    def accounts(self) -> Iterator[dict[str, Any]]:
        """Yields the accounts with their grants.
        Each account is also an admin of the repositories under its name."""
        records = self._now()
        renames = {
            name: each.renamed_to
            for name, each in records.items()
            if isinstance(each, Removed) and each.renamed_to
        }
        former = dict[str, list[str]]()
        for name, present in renames.items():
            former.setdefault(present, []).append(name)

        given = dict[str, list[str]]()
        for name, record in records.items():
            for holder, right in _rights_in(name, record, renames):
                given.setdefault(holder, []).append(right)

        for name, record in records.items():
            if isinstance(record, User | Group):
                shown = {
                    "account": name,
                    "kind": "user" if isinstance(record, User) else "group",
                    "state": _state(record),
                    "rights": given.get(name, []),
                }
                if name in former:
                    shown["former_names"] = former[name]
                yield shown
        for name in (OPERATOR, EVERYBODY, ALL_ACCOUNTS):
            if name in given:
                yield {"account": name, "kind": "", "state": "", "rights": given[name]}

    def tokens(self, now_ms: int) -> Iterator[dict[str, Any]]:
        for holder, record in self._now().items():
            for name, token in sorted(tokens_of(record).items()):
                made_ms = self._made_ms[token.sha256]
                end = token.expires_at or token.ends
                yield {
                    "token": f"{holder}/{name}",
                    "may": " ".join((token.may, *token.refs)),
                    "made": datetime.fromtimestamp(made_ms / 1000, UTC).date().isoformat(),
                    "age_days": max(0, now_ms - made_ms) // 86_400_000,
                    "ends": end and end.isoformat(),
                    "made_by": token.by,
                }
            for name, key in sorted(keys_of(record).items()):
                yield {
                    "token": f"{holder}/{name} (SSH key)",
                    "may": " ".join((key.may, *key.refs)),
                    "made": None,
                    "age_days": None,
                    "ends": key.ends and key.ends.isoformat(),
                    "made_by": key.by,
                }
            jobs = record.jobs if isinstance(record, RepositoryRecord) else {}
            for name, job in sorted(jobs.items()):
                yield {
                    "token": f"{holder}/{name} (CI job)",
                    "may": job.may,
                    "made": None,
                    "age_days": None,
                    "ends": None,
                    "made_by": job.by,
                }

    def _now(self) -> Mapping[str, Record]:
        return {
            name: self._whole(record)
            for name, (_, record) in sorted(self._records.items())
            if record is not None
        }

    def _whole(self, record: Record) -> Record:
        fields = {}
        for field, part in parts_of(record).items():
            entries = sorted(self._parts[part.id].items())
            fields[field] = {key: value for key, (_, value) in entries if value is not None}
        return with_fields(record, fields)


def _state(record: User | Group) -> str:
    if isinstance(record, Group):
        return ""
    if record.disabled:
        return "locked out"
    return "cluster admin" if record.admin else ""


def _rights_in(name: str, record: Record, renames: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yields the holder and a description of each right that the record gives."""
    if isinstance(record, RepositoryRecord | Group):
        roles = record.members if isinstance(record, Group) else record.grants
        where = f"on {name}" if "/" in name else f"in {name}"
        for who, role in roles.items():
            yield renames.get(who, who), f"{role} {where}"
    if isinstance(record, User):
        for issuer, subject in record.links.items():
            yield name, f"login at {issuer}: {subject}"
    if isinstance(record, Hook):
        repos = " ".join(record.repos)
        sends = f"{name} notifies {record.target} of {repos}"
        if record.is_mirror:
            sends = f"{name} mirrors {repos} to {record.url}"
        yield renames.get(record.by, record.by), sends
    if isinstance(record, RepositoryRecord) and record.visibility != "private":
        readers = EVERYBODY if record.public else ALL_ACCOUNTS
        yield readers, f"read on {name}"
    if isinstance(record, Group) and record.writers_create:
        yield name, "its writers create repositories"

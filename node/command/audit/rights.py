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
                    if change.version >= entries.get(key, (0, None))[0]:
                        entries[key] = change.version, after.get(key)
            for token in tokens_of(change.after).values():
                self._made_ms[token.sha256] = min(
                    change.at_ms, self._made_ms.get(token.sha256, change.at_ms)
                )

    def accounts(self) -> Iterator[dict[str, Any]]:
        """Yields the accounts with their grants.
        Each account is also an admin of the repositories under its name."""
        records = self._now()
        given = dict[str, list[str]]()
        former = dict[str, list[str]]()
        now = {
            name: each.renamed_to
            for name, each in records.items()
            if isinstance(each, Removed) and each.renamed_to
        }
        for name, present in now.items():
            former.setdefault(present, []).append(name)
        for name, record in records.items():
            where = (
                record.grants
                if isinstance(record, RepositoryRecord)
                else record.members
                if isinstance(record, Group)
                else {}
            )
            for who, role in where.items():
                given.setdefault(now.get(who, who), []).append(
                    f"{role} {'on' if '/' in name else 'in'} {name}"
                )
            if isinstance(record, User):
                given.setdefault(name, []).extend(
                    f"login at {issuer}: {subject}" for issuer, subject in record.links.items()
                )
            if isinstance(record, Hook):
                notifies = f"{name} notifies {record.target} of {' '.join(record.repos)}"
                given.setdefault(now.get(record.by, record.by), []).append(notifies)
            if isinstance(record, RepositoryRecord) and record.visibility != "private":
                given.setdefault(EVERYBODY if record.public else ALL_ACCOUNTS, []).append(
                    f"read on {name}"
                )
            if isinstance(record, Group) and record.writers_create:
                given.setdefault(name, []).append("its writers create repositories")
        for name, record in records.items():
            if isinstance(record, User | Group):
                user = record if isinstance(record, User) else User()
                state = "locked out" if user.disabled else "cluster admin" if user.admin else ""
                kind = "user" if record is user else "group"
                shown = {
                    "account": name,
                    "kind": kind,
                    "state": state,
                    "rights": given.get(name, []),
                }
                yield shown | {"former_names": former[name]} if name in former else shown
        for name in (OPERATOR, EVERYBODY, ALL_ACCOUNTS):
            if name in given:
                yield {"account": name, "kind": "", "state": "", "rights": given[name]}

    def tokens(self, now_ms: int) -> Iterator[dict[str, Any]]:
        for holder, record in self._now().items():
            for name, token in sorted(tokens_of(record).items()):
                made_ms = self._made_ms[token.sha256]
                yield {
                    "token": f"{holder}/{name}",
                    "may": " ".join((token.may, *token.refs)),
                    "made": datetime.fromtimestamp(made_ms / 1000, UTC).date().isoformat(),
                    "age_days": max(0, now_ms - made_ms) // 86_400_000,
                    "ends": (end := token.expires_at or token.ends) and end.isoformat(),
                    "made_by": token.by,
                }
            for name, key in sorted(keys_of(record).items()):
                may = " ".join((key.may, *key.refs))
                key_of = {
                    "token": f"{holder}/{name} (SSH key)",
                    "may": may,
                    "made": None,
                    "age_days": None,
                }
                yield {**key_of, "ends": key.ends and key.ends.isoformat(), "made_by": key.by}
            for name, job in sorted(
                record.jobs.items() if isinstance(record, RepositoryRecord) else ()
            ):
                job_of = {
                    "token": f"{holder}/{name} (CI job)",
                    "may": job.may,
                    "made": None,
                    "age_days": None,
                }
                yield {**job_of, "ends": None, "made_by": job.by}

    def _now(self) -> Mapping[str, Record]:
        return {
            name: self._whole(record)
            for name, (_, record) in sorted(self._records.items())
            if record is not None
        }

    def _whole(self, record: Record) -> Record:
        fields = {
            field: {
                key: value
                for key, (_, value) in sorted(self._parts[part.id].items())
                if value is not None
            }
            for field, part in parts_of(record).items()
        }
        return with_fields(record, fields)

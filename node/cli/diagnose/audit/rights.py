"""Lists the current accounts, rights and tokens. They come from the present tags, so that a lost
old record cannot alter them. History only dates the tokens."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from itertools import groupby, islice
from typing import Any

from node.cli.client.disk_lists import RECORDS_PAGE, ReadBlobs
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.names import NameRefused
from node.records.access.entries import decode_value, entry_of
from node.records.access.hooks.hooks import OPERATOR, Hook
from node.records.access.log import RecordChange
from node.records.access.records import (
    Group,
    Record,
    RecordRefused,
    Removed,
    RepositoryRecord,
    User,
    creators_of,
    decode,
    grants_of,
    keys_of,
    name_of,
    parts_of,
    tokens_of,
    with_fields,
)
from node.records.access.rules import every_repository
from node.records.catalog.repositories import LIST_PREFIXES

EVERYBODY = "everybody"
ALL_ACCOUNTS = "all"


class Rights:
    """The access records of the present, and the times at which their tokens were made."""

    def __init__(self) -> None:
        self._records: dict[str, Record] = {}
        self._made_ms: dict[str, int] = {}
        """The creation time of each token, by its hash."""
        self._parts: dict[str, dict[str, Any]] = {}
        """The value of each entry, by the ID of its part and by its key."""

    def date_tokens(self, changes: Iterable[RecordChange]) -> None:
        """Call this for each version in turn. A token whose creation is lost gets no date."""
        # A rename moves tokens between two records of one request.
        for (at_ms, _), group in groupby(changes, lambda each: (each.at_ms, each.actor)):
            request = list(group)
            if any(each.problem for each in request):
                continue
            before = _hashes(each.before for each in request)
            after = _hashes(each.after for each in request)
            self._made_ms.update(dict.fromkeys(after - before, at_ms))
            for sha256 in before - after:
                self._made_ms.pop(sha256, None)

    def load(self, tags: Mapping[RefName, Oid], read: ReadBlobs) -> Iterator[RefName]:
        """Reads the present tags, which do not say when a token was made.
        Yields those that cannot be read."""
        existing = (each for each in tags.items() if each[1] != ZERO_OID)
        rest = (each for each in existing if not each[0].startswith(LIST_PREFIXES))
        while page := dict(islice(rest, RECORDS_PAGE)):
            blobs = read(set(page.values()))
            for tag, oid in page.items():
                try:
                    self._load(tag, blobs.get(oid, b""))
                except NameRefused:
                    pass  # the tag is neither a record nor an entry
                except RecordRefused, ValueError:
                    yield tag

    def _load(self, tag: RefName, blob: bytes) -> None:
        if entry := entry_of(tag):
            field, part, key = entry
            self._parts.setdefault(part, {})[key] = decode_value(field, blob)
        else:
            self._records[name_of(tag)] = decode(name_of(tag), blob)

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
                made_ms = self._made_ms.get(token.sha256)
                end = token.expires_at or token.ends
                yield {
                    "token": f"{holder}/{name}",
                    "may": " ".join((token.may, *token.refs)),
                    **_age(made_ms, now_ms),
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
        return {name: self._whole(record) for name, record in sorted(self._records.items())}

    def _whole(self, record: Record) -> Record:
        fields = {}
        for field, part in parts_of(record).items():
            fields[field] = dict(sorted(self._parts.get(part.id, {}).items()))
        return with_fields(record, fields)


def _hashes(records: Iterable[Record | None]) -> set[str]:
    return {token.sha256 for record in records for token in tokens_of(record).values()}


def _age(made_ms: int | None, now_ms: int) -> dict[str, Any]:
    if made_ms is None:
        return {"made": None, "age_days": None}
    return {
        "made": datetime.fromtimestamp(made_ms / 1000, UTC).date().isoformat(),
        "age_days": max(0, now_ms - made_ms) // 86_400_000,
    }


def _state(record: User | Group) -> str:
    if isinstance(record, Group):
        return ""
    if record.disabled:
        return "locked out"
    return "cluster admin" if record.admin else ""


def _rights_in(name: str, record: Record, renames: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yields the holder and a description of each right that the record gives."""
    for who, role in record.members.items() if isinstance(record, Group) else ():
        yield renames.get(who, who), f"{role} in {name}"
    for who, role in grants_of(record).items():
        yield renames.get(who, who), f"{role} on {name if '/' in name else every_repository(name)}"
    for who in creators_of(record):
        yield renames.get(who, who), f"creates repositories in {name}"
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

"""Keeps the SSH keys and deploy keys that an import has added equal to the source's.
A key that was removed here stays removed, and one that was added here is left alone."""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple
from unicodedata import normalize

from node.cli.client.records import Patch
from node.cli.client.tokens import FIRST
from node.cli.importing.baseline import digest_of
from node.cli.importing.people.edits import Edit
from node.cli.importing.people.marks import Origin, Records
from node.cli.importing.people.roster import SshKey
from node.common.answers.records import ShownKey
from node.records.access.credentials.ssh_keys import public_key
from node.records.access.edit import KEYS_MAX

LABEL_LENGTH_MAX = 40


class Ring(NamedTuple):
    """The keys that an account or a repository has because of one origin."""

    holder: str
    origin: Origin


def removals(
    records: Records,
    wanted: Mapping[Ring, Sequence[SshKey]],
    is_known: Callable[[Ring], bool],
    locked: Collection[str],
) -> Iterator[Edit]:
    """``is_known`` tells whether the source's keys for a ring have been read. A ``locked`` account
    keeps the mark of a key that was removed here, so the end of the lockout does not add it."""
    for origin, marks in records.given().items():
        for mark in marks:
            ring = Ring(mark.record, origin)
            if mark.field != "keys" or not is_known(ring):
                continue
            if mark.digest in {digest_of(_stored(each)) for each in wanted.get(ring, ())}:
                continue
            patch: Patch = {"imported": {mark.key: None}}
            present = records[mark.record].get("keys", {}).get(mark.label)
            if present and mark.digest in map(digest_of, _with_each_scope(present)):
                patch["keys"] = {mark.label: None}
            elif mark.record in locked:
                continue
            yield Edit({mark.record: patch}, f"{mark.record} still has the key {mark.label}")


def additions(
    records: Records, wanted: Mapping[Ring, Sequence[SshKey]]
) -> tuple[list[Edit], list[str]]:
    """Also returns a note for each key that cannot be added."""
    holders = {
        _line(key["key"]): name
        for name, record in records.all.items()
        for key in record.get("keys", {}).values()
    }
    given = {
        (Ring(mark.record, origin), mark.digest)
        for origin, marks in records.given().items()
        for mark in marks
    }
    counts = Counter(holders.values())
    labels: dict[str, set[str]] = {}
    edits = []
    notes = []
    for ring, keys in wanted.items():
        holder = ring.holder
        used = labels.setdefault(holder, _labels(records, holder))
        for key in keys:
            stored = _stored(key)
            if (ring, digest_of(stored)) in given or holders.get(stored["key"]) == holder:
                continue
            if reason := _obstacle(stored, holders.get(stored["key"]), counts[holder]):
                notes.append(f"the key {key.title!r} of {holder} was left out: {reason}")
                continue
            holders[stored["key"]] = holder
            counts[holder] += 1
            label = _label(key.title, used)
            used.add(label)
            marks = {records.key_of(ring.origin, f"keys {label}"): digest_of(stored)}
            # Otherwise a person's key would end with the credential that has imported it.
            maker = {} if "/" in holder else {"by": holder}
            patch = {holder: {"keys": {label: stored | maker}, "imported": marks}}
            edits.append(Edit(patch, f"the key {label} of {holder} was not added"))
    return edits, notes


def _obstacle(key: ShownKey, other: str | None, count: int) -> str:
    """``other`` holds the key already, and ``count`` is the number of the new holder's keys."""
    if other:
        return f"it belongs to {other} here, and a key can have only one holder; create another"
    try:
        public_key(key["key"])
    except ValueError as error:
        return str(error)
    return f"the limit is {KEYS_MAX} keys" if count >= KEYS_MAX else ""


def _stored(key: SshKey) -> ShownKey:
    return ShownKey(key=_line(key.line), may="write" if key.may_write else "read")


def _with_each_scope(key: ShownKey) -> Iterator[ShownKey]:
    """It is still the source's key if its scope was changed here."""
    return (ShownKey(key=_line(key["key"]), may=may) for may in ("read", "write"))


def _line(text: str) -> str:
    return " ".join(text.split()[:2])


def _labels(records: Records, holder: str) -> set[str]:
    """Returns the labels of all credentials, and those that marks still have."""
    record: Mapping[str, Any] = records[holder]
    marks = (key.split(" ") for key in record.get("imported", {}))
    marked = (words[1] for words in marks if words[0] == "keys" and len(words) > 1)
    credentials = (record.get(field, {}) for field in ("keys", "tokens", "links", "jobs"))
    return {FIRST, *marked, *chain.from_iterable(credentials)}


def _label(title: str, used: set[str]) -> str:
    plain = normalize("NFKD", title.lower()).encode("ascii", "ignore").decode().replace("'", "")
    stem = re.sub(r"[^a-z0-9]+", "-", plain)[:LABEL_LENGTH_MAX].strip("-") or "ssh"
    candidates = chain([stem], (f"{stem}-{number}" for number in range(2, len(used) + 2)))
    return next(each for each in candidates if each not in used)

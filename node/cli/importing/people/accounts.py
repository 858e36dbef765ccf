"""The edits that create and link accounts and groups, and that let people sign in."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta

from node.cli.client.records import Patch
from node.cli.client.tokens import ACCOUNT_DAYS, FIRST
from node.cli.importing.baseline import digest_of
from node.cli.importing.people.decisions import CREATED, Decision, digest_of_creation
from node.cli.importing.people.edits import Edit
from node.cli.importing.people.marks import Holder, Origin, Records, Way
from node.cli.importing.people.proposals import is_valid
from node.cli.importing.people.roster import Person
from node.records.access.addresses import is_address
from node.records.access.credentials.tokens import sha256_of

_LOCKED = "locked"
_TOKEN = "token"
_SET = digest_of(True)


def creations(
    decisions: Sequence[Decision], records: Records, former: Mapping[str, str]
) -> Iterator[Edit]:
    """An account gets no mail until its holder turns that on. An address that another account has
    is left out, because it would then identify neither."""
    addresses = {each.get("email", "").lower() for each in records.all.values()}
    for decision in decisions:
        if decision.result != "created":
            continue
        marks = _marks(decision, records, "create")
        record: Patch = {"kind": decision.origin.record_kind, "imported": marks}
        person = decision.subject.person
        if person and is_address(person.email) and person.email.lower() not in addresses:
            addresses.add(person.email.lower())
            record |= {"email": person.email, "mail_off": True}
        patch = _unlinked(decision, records) | {decision.entry.name: record}
        yield Edit(patch | _tombstone(decision, former), f"{decision.entry.name} was not created")


def links(
    decisions: Sequence[Decision], records: Records, former: Mapping[str, str]
) -> Iterator[Edit]:
    for decision in decisions:
        if decision.result == "linked" and decision.planned:
            name, way = decision.planned
            patch = _unlinked(decision, records)
            patch[name] = {"imported": _marks(decision, records, way)}
            yield Edit(patch | _tombstone(decision, former), f"{name} was not linked")


def unlinks(
    decisions: Sequence[Decision], records: Records, kept: Collection[str]
) -> Iterator[Edit]:
    """Undoes the links that an admin has replaced with ``skip``, because the account may be another
    person's. ``kept`` names those that the plan of another owner still links."""
    for decision in decisions:
        known = decision.known
        if known is None or known.way == "create" or known.name in kept:
            continue
        if decision.result == "skipped":
            yield Edit(_unlinked(decision, records), f"{known.name} is still linked")


def _marks(decision: Decision, records: Records, way: Way) -> Patch:
    marks = {records.key_of(decision.origin): digest_of(way)}
    if created := digest_of_creation(decision.subject):
        marks[records.key_of(decision.origin, CREATED)] = created
    return marks


def _unlinked(decision: Decision, records: Records) -> Patch:
    """Takes the marks from the account or group that has had them."""
    keys = (records.key_of(decision.origin, what) for what in ("", CREATED))
    return {decision.known.name: {"imported": dict.fromkeys(keys)}} if decision.known else {}


def former_names(
    decisions: Collection[Decision], records: Records, is_used: Callable[[str], object]
) -> dict[str, str]:
    """Returns the logins that will lead to accounts with other names, as after a rename.
    ``CODEOWNERS`` and mentions then stay right, and no later account inherits them."""
    planned = {each.entry.name for each in decisions if each.result != "skipped"}
    found = {}
    for decision in decisions:
        login = decision.subject.source_name.lower()
        if decision.is_new and decision.holder and decision.subject.person:
            is_free = is_valid(login) and login not in planned and not records[login]
            if is_free and not is_used(login):
                found[login] = decision.holder.name
    return found


def _tombstone(decision: Decision, former: Mapping[str, str]) -> Patch:
    login = decision.subject.source_name.lower()
    is_own = decision.subject.person and login in former
    return {login: {"kind": "removed", "renamed_to": former[login]}} if is_own else {}


def is_locked(decision: Decision, records: Records) -> bool:
    """If the token cannot see that, the earlier answer stays."""
    person = decision.subject.person
    if person and person.is_locked is None and decision.holder:
        return records.has_mark(decision.holder.name, decision.origin, _LOCKED)
    return bool(person and person.is_locked)


def lockouts(decisions: Sequence[Decision], records: Records, caller: str) -> Iterator[Edit]:
    """Disables an imported account when the source locks the person out, and enables it when that
    ends. An admin's own choice here stays, and so does the state of a linked account."""
    disabling = digest_of("disabled")
    for decision in decisions:
        if not (decision.holder and decision.subject.person):
            continue
        name, way = decision.holder
        key = records.key_of(decision.origin, _LOCKED)
        mark = records[name].get("imported", {}).get(key)
        patch: Patch = {}
        if is_locked(decision, records) and not mark:
            disables = way == "create" and name != caller and not records[name].get("disabled")
            patch = {"imported": {key: disabling if disables else _SET}}
            patch |= {"disabled": True} if disables else {}
        elif mark and not is_locked(decision, records):
            patch = {"imported": {key: None}}
            patch |= {"disabled": False} if mark == disabling else {}
        elif mark == disabling and not records[name].get("disabled"):
            patch = {"imported": {key: _SET}}  # An admin has taken over.
        if patch:
            yield Edit({name: patch}, f"{name} was not enabled or disabled like the person")


def first_tokens(
    decisions: Sequence[Decision],
    records: Records,
    save: Callable[[Mapping[str, Person]], Mapping[str, str]],
) -> Iterator[Edit]:
    """``save`` returns the secrets once they are on the disk."""
    people = {
        each.holder.name: each.subject.person
        for each in decisions
        if each.holder and each.subject.person and _lacks_token(each, each.holder, records)
    }
    if not people:
        return
    ends = datetime.now(UTC).date() + timedelta(days=ACCOUNT_DAYS)
    for name, secret in save(people).items():
        token = {"sha256": sha256_of(secret), "may": "all", "ends": ends.isoformat()}
        marks = {records.key_of(Origin("user", people[name].id), _TOKEN): _SET}
        yield Edit({name: {"tokens": {FIRST: token}, "imported": marks}}, f"{name} has no token")


def _lacks_token(decision: Decision, holder: Holder, records: Records) -> bool:
    """Whether this is an imported account that may sign in, and has never had a first token."""
    record = records[holder.name]
    has_had = records.has_mark(holder.name, decision.origin, _TOKEN)
    is_barred = record.get("disabled") or is_locked(decision, records)
    return holder.way == "create" and not (
        has_had or is_barred or FIRST in record.get("tokens", {})
    )

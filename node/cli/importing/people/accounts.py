"""The edits that create and link accounts and groups, and that let people sign in."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta

from node.cli.client.records import Patch
from node.cli.client.tokens import ACCOUNT_DAYS, FIRST
from node.cli.importing.baseline import digest_of
from node.cli.importing.people.decisions import Decision
from node.cli.importing.people.edits import Edit
from node.cli.importing.people.marks import Records
from node.cli.importing.people.proposals import is_valid
from node.cli.importing.people.roster import Person
from node.records.access.addresses import is_address
from node.records.access.credentials.tokens import sha256_of

LOCKED = "locked"
_TOKEN = "token"
_SET = digest_of(True)


def creations(decisions: Sequence[Decision], records: Records) -> Iterator[Edit]:
    """An account gets no mail until its holder turns that on. An address that another account has
    is left out, because it would then identify neither."""
    addresses = {each.get("email", "").lower() for each in records.all.values()}
    for decision in decisions:
        if decision.result != "created":
            continue
        marks = {records.key_of(decision.origin): digest_of("create")}
        record: Patch = {"kind": decision.origin.record_kind, "imported": marks}
        person = decision.subject.person
        if person and is_address(person.email) and person.email.lower() not in addresses:
            addresses.add(person.email.lower())
            record |= {"email": person.email, "mail_off": True}
        yield Edit({decision.entry.name: record}, f"{decision.entry.name} was not created")


def links(decisions: Sequence[Decision], records: Records) -> Iterator[Edit]:
    """The mark leaves the account or group that has had it."""
    before = records.holders()
    for decision in decisions:
        if decision.result == "linked" and decision.holder:
            key = records.key_of(decision.origin)
            former = before.get(decision.origin)
            patch: Patch = {former.name: {"imported": {key: None}}} if former else {}
            patch[decision.holder.name] = {"imported": {key: digest_of(decision.holder.way)}}
            yield Edit(patch, f"{decision.holder.name} was not linked")


def former_names(
    decisions: Sequence[Decision], records: Records, is_used: Callable[[str], object]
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


def with_former_names(edits: Iterator[Edit], names: Mapping[str, str]) -> Iterator[Edit]:
    """Adds each former name to the first edit of its account."""
    remaining = dict(names)
    for edit in edits:
        *_, account = edit.patch
        own = [login for login, name in remaining.items() if name == account]
        tombstones = {each: {"kind": "removed", "renamed_to": remaining.pop(each)} for each in own}
        yield edit._replace(patch=edit.patch | tombstones)


def is_locked(decision: Decision, records: Records) -> bool:
    """If the token cannot see that, the earlier answer stays."""
    person = decision.subject.person
    if person and person.is_locked is None and decision.holder:
        return records.has_mark(decision.holder.name, decision.origin, LOCKED)
    return bool(person and person.is_locked)


def lockouts(decisions: Sequence[Decision], records: Records, caller: str) -> Iterator[Edit]:
    """Disables an imported account when the source locks the person out, and enables it when that
    ends. An admin's own choice here stays, and so does the state of a linked account."""
    disabling = digest_of("disabled")
    for decision in decisions:
        if not (decision.holder and decision.subject.person):
            continue
        name, way = decision.holder
        key = records.key_of(decision.origin, LOCKED)
        mark = records[name].get("imported", {}).get(key)
        patch: Patch = {}
        if is_locked(decision, records) and not mark:
            disables = way == "create" and name != caller and not records[name].get("disabled")
            patch = {"imported": {key: disabling if disables else _SET}}
            patch |= {"disabled": True} if disables else {}
        elif mark and not is_locked(decision, records):
            patch = {"imported": {key: None}}
            patch |= {"disabled": False} if mark == disabling else {}
        if patch:
            yield Edit({name: patch}, f"{name} was not enabled or disabled like the person")


def lacking_tokens(decisions: Sequence[Decision], records: Records) -> dict[str, Decision]:
    """Returns the imported accounts that may sign in, and have never had a token."""
    return {
        each.holder.name: each
        for each in decisions
        if each.holder and each.holder.way == "create" and each.subject.person
        if not records.has_mark(each.holder.name, each.origin, _TOKEN)
        if not (records[each.holder.name].get("disabled") or is_locked(each, records))
        if FIRST not in records[each.holder.name].get("tokens", {})
    }


def first_tokens(
    decisions: Mapping[str, Decision],
    records: Records,
    save: Callable[[Mapping[str, Person]], Mapping[str, str]],
) -> Iterator[Edit]:
    """``save`` returns the secrets once they are on the disk."""
    people = {name: each.subject.person for name, each in decisions.items() if each.subject.person}
    ends = datetime.now(UTC).date() + timedelta(days=ACCOUNT_DAYS)
    for name, secret in save(people).items() if people else ():
        token = {"sha256": sha256_of(secret), "may": "all", "ends": ends.isoformat()}
        marks = {records.key_of(decisions[name].origin, _TOKEN): _SET}
        yield Edit({name: {"tokens": {FIRST: token}, "imported": marks}}, f"{name} has no token")

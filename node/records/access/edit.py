"""Applies changes to access records. Any number of records change in one atomic step.

A change is a merge patch (RFC 7396), keyed by record name. Two people who change different fields
of one record therefore do not overwrite each other's work:

    {"acme/web": {"public": true, "grants": {"dave": null}}, "bob": null}

The caller first checks ``right_for`` on each name with ``rules.decide``, because errors from this
module reveal record contents. The caller stores the result only if the records still match the
``AccessState`` that it has read; otherwise it retries with a newer one.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

import msgspec

from node.protocol.model.ids import RefName
from node.records.access import parts, visibility
from node.records.access.credentials import links
from node.records.access.credentials.ssh_keys import Key, public_key
from node.records.access.entries import Entries, Field
from node.records.access.former_names import in_present_names
from node.records.access.hooks.hook_rights import of_pattern
from node.records.access.hooks.hooks import IMPORTED_MAX, PREFIX, Format, Hook, HookName, short_name
from node.records.access.protection.rule_patches import with_completed_rules
from node.records.access.records import (
    RECORD_BYTES_MAX,
    RESERVED,
    Group,
    Job,
    Name,
    Record,
    RecordRefused,
    Removed,
    RepositoryRecord,
    User,
    check_name,
    collections_of,
    decode,
    encode,
    fingerprints_of,
    imported_of,
    keys_of,
    mentioned,
    quota_of,
    size_of,
    subjects_of,
    tag_of,
    tokens_of,
    with_fields,
)
from node.records.access.rules import Credential, Right
from node.records.access.state import AccessState

KEYS_MAX = 100
ENTRIES_MAX: Mapping[Field, tuple[int, str]] = {
    "members": (50_000, "remove some, or add another group and grant it the same roles"),
    "grants": (50_000, "grant roles to groups instead"),
    "tokens": (10_000, "revoke unused ones, or give jobs shorter lifetimes"),
}
"""How many entries a field may have, and what to do beyond that.
An export holds a whole record in memory."""
CHANGED_ENTRIES_MAX = 20_000
"""Each changed entry of a part is a ref update, and a write may have only 25,000 of those."""
CHANGED_MAX = 500
CHANGED_BYTES_MAX = 256 * 1024
"""Limits the total size of the records changed by one request, because all nodes read those records
at the same moment."""
_CREDENTIALS = {"tokens": "a token", "keys": "a key", "jobs": "a CI job", "links": "a login"}
"""The fields of a record whose labels must all differ, and what an entry of each is called."""

Changed = dict[str, Record | None]
"""The new records by name. ``None`` deletes the record's tag."""


class TokenExists(RecordRefused):
    """A token of that name exists, and the request did not ask to replace it."""


class LabelTaken(RecordRefused):
    """The holder has a credential of another kind under that name."""


class HookExists(RecordRefused):
    """A hook of that name exists, possibly created by another account."""


class HookAbsent(RecordRefused):
    """There is no hook of that name, or the caller may not see it."""

    def __init__(self, name: str, *, mirror: bool = False) -> None:
        noun = "push mirror" if mirror else "hook"
        super().__init__(f"there is no {noun} {name}, or it is not yours")


class LoginTaken(RecordRefused):
    """The login is linked to another account.
    The message names that account, so only cluster admins may see it."""


class KeyTaken(RecordRefused):
    """The SSH key already has a holder (S3). The message does not name the holder."""

    def __init__(self, holder: str) -> None:
        super().__init__(
            "this SSH key is already in use, and a key can have only one holder: create another, "
            "or ask a cluster admin"
        )
        self.holder = holder


def edited(access: AccessState, patch: Mapping[str, object]) -> Changed:
    """Returns the records that ``patch`` changes, omitting those that stay the same. ``storable``
    prepares them for writing.

    Raises:
        RecordRefused, NameRefused: nothing may be changed; the message says what to do.
    """
    changed: Changed = {}
    size = 0
    for text, wish in patch.items():
        name = check_name(text)
        size += len(encode(access.records[name])) if name in access.records else 0
        if size > max(CHANGED_BYTES_MAX, RECORD_BYTES_MAX) or len(patch) > CHANGED_MAX:
            most = f"{CHANGED_MAX} records with {CHANGED_BYTES_MAX} bytes in all"
            raise RecordRefused(f"the change is too large: change at most {most} at a time")
        before = access.records.get(name)
        unreadable = tag_of(name) in access.unreadable
        after: Record | None
        if wish is None and isinstance(before, Removed) and before.renamed_to:
            raise RecordRefused(before.refusal(name))
        if wish is None:
            after = Removed() if _is_owner(name) and (before or unreadable) else None
        elif unreadable:
            raise RecordRefused(f"the record of {name} cannot be read: repair it, or remove it")
        else:
            after = _patched(name, before, in_present_names(access, wish))
        if after != before or unreadable:
            changed[name] = after
    _check(access, changed)
    return changed


def storable(
    changed: Changed,
    new_id: Callable[[], str],
    before: Callable[[str], Record | None] = lambda _: None,
) -> dict[RefName, bytes | None]:
    """Returns the tags to write, after moving long fields to parts. Raises ``RecordRefused``."""
    changed = {
        name: record and parts.split(record, new_id, before(name))
        for name, record in changed.items()
    }
    tags = parts.tags_of(changed)
    if len(tags) > CHANGED_ENTRIES_MAX:
        raise RecordRefused(
            f"the change writes over {CHANGED_ENTRIES_MAX} members, grants and tokens: "
            "use several requests"
        )
    return tags


def new_hook(
    access: AccessState,
    name: HookName,
    url: str,
    repos: Sequence[str],
    by: str,
    now_ms: int,
    format_: Format | None = None,
) -> Hook:
    """Builds a hook. The caller must first check that the creator has ``ADMIN`` on ``repos``.
    Raises ``RecordRefused``."""
    try:
        owned = True if format_ == "mirror" else None
        hook = Hook(url, tuple(dict.fromkeys(repos)), by, now_ms, format_, owned=owned)
    except ValueError as error:
        raise RecordRefused(str(error)) from error
    old = access.hook(name)
    is_taken = (old and not old.ended) or tag_of(name) in access.unreadable
    if is_taken and (hook.is_mirror or (old and old.is_mirror)):
        raise HookExists(
            f"a push mirror or a webhook is already called {short_name(name)}: choose another name"
        )
    if is_taken:
        raise HookExists(
            f"a hook {short_name(name)} exists already: choose another name, or remove the old hook"
        )
    return hook


def stamped(
    access: AccessState, changed: Changed, by: str, *, cluster_admin: bool = False
) -> Changed:
    """Sets the maker (``by``) of each new CI job and SSH key. A change of its limits keeps the
    maker, who may still be able to use it. A cluster admin may specify a different maker, which
    imports need to do."""

    def stamp[Given: (Job, Key)](
        before: Mapping[str, Given], after: Mapping[str, Given]
    ) -> dict[str, Given]:
        result = dict(after)
        for label, each in after.items():
            old = before.get(label)
            if each == old or (cluster_admin and each.by):
                continue
            maker = old.by if old and _identity(old) == _identity(each) else by
            result[label] = msgspec.structs.replace(each, by=maker)
        return result

    for name, after in list(changed.items()):
        if isinstance(after, RepositoryRecord):
            after = msgspec.structs.replace(after, jobs=stamp(access.named(name).jobs, after.jobs))
        if isinstance(after, User | RepositoryRecord):
            keys = stamp(keys_of(access.records.get(name)), after.keys)
            changed[name] = msgspec.structs.replace(after, keys=keys)
            if changed[name] == access.records.get(name):
                del changed[name]
    return changed


def with_issuer(access: AccessState, changed: Changed, by: str) -> Changed:
    """Sets the maker of each new token that the patch gives by its hash, and without a maker."""
    result = dict(changed)
    for name, after in changed.items():
        old, new = map(tokens_of, parts.excerpts(access.record(name), after))
        known = {token.sha256 for token in old.values()}
        issued = {
            label: msgspec.structs.replace(token, by=by)
            for label, token in new.items()
            if not token.by and token.sha256 not in known
        }
        if after and issued:
            result[name] = with_fields(after, {"tokens": parts.changed(tokens_of(after), issued)})
    return result


def _identity(credential: Job | Key) -> object:
    if isinstance(credential, Key):
        return credential.fingerprint
    return credential.issuer, credential.sub


def adds_unique(access: AccessState, changed: Changed) -> bool:
    """Whether the change gives a record something that no other may have: an SSH key, a login or
    the name of a team."""
    return any(
        _unique(after) - _unique(access.records.get(name)) for name, after in changed.items()
    )


def authority(access: AccessState, changed: Changed, caller: str) -> dict[RefName, bytes]:
    """Returns the caller's own record if the change is to another cluster admin, who may be locking
    the caller out at the same moment. Writing that record back unchanged lets only one of the two
    succeed. Other admins cannot revoke each other through different records.

    The same holds for a change that creates a credential or a hook. It is then never stored after
    the revocation of its parent, which would have missed it."""
    if not access.user(caller) or caller in changed:
        return {}
    concerns_admin = any(user and user.admin for user in map(access.user, changed))
    creates = (_creates(*parts.excerpts(access.record(name), new)) for name, new in changed.items())
    if not (concerns_admin or any(creates)):
        return {}
    found = access.stored(tag_of(caller))
    return {tag_of(caller): found.blob} if found else {}


def _creates(before: Record | None, after: Record | None) -> bool:
    def made(record: Record | None) -> set[object]:
        if isinstance(record, Hook):
            return {(record.origin, record.url)}
        jobs = record.jobs if isinstance(record, RepositoryRecord) else {}
        hashes = (token.sha256 for token in tokens_of(record).values())
        return {*hashes, *fingerprints_of(record), *map(_identity, jobs.values())}

    return not made(after) <= made(before)


def _unique(record: Record | None) -> set[object]:
    unique: set[object] = set(fingerprints_of(record))
    if isinstance(record, User):
        unique.update(subjects_of(record))
    if isinstance(record, Group) and record.team:
        unique.add((record.team.organization, record.team.name))
    return unique


def check_issuers(access: AccessState, changed: Changed, known: Sequence[str]) -> None:
    """Raises ``RecordRefused`` for a new login or job that could never sign in."""
    for name, after in changed.items():
        for issuer, _ in sorted(subjects_of(after) - subjects_of(access.records.get(name))):
            if issuer not in known:
                has = ", ".join(known) or "none"
                advice = "check the spelling, or ask an operator to add the issuer"
                raise RecordRefused(f"node.toml has no issuer {issuer} (it has {has}): {advice}")


def right_for(access: AccessState, by: Credential, patch: Mapping[str, object]) -> Right:
    """Returns the right required on each patched record.
    ``READ`` lets an account's token revoke itself and its predecessor."""
    held = access.token(by.sha256)
    if held and access.user(held.holder):
        for names in ([held.name], [held.name, f"{held.name}~"]):
            if patch == {held.holder: {"tokens": dict.fromkeys(names)}}:
                return Right.READ
    return Right.ADMIN


def has_unconfirmed_commit_address(before: Record | None, after: Record | None) -> bool:
    if not (isinstance(before, User) and isinstance(after, User)):
        return False
    return after.commit_email not in ("", before.commit_email, before.email)


def needs_cluster_admin(access: AccessState, changed: Changed) -> bool:
    """Whether the change needs a cluster admin. Only a cluster admin may add or remove accounts and
    groups, change account flags or quotas, link logins, set an unconfirmed address, add externally
    generated tokens, or write a hook (which could name any creator)."""
    return any(
        _needs_cluster_admin(*parts.excerpts(access.record(name), after))
        for name, after in changed.items()
    )


def _needs_cluster_admin(before: Record | None, after: Record | None) -> bool:
    if quota_of(before) != quota_of(after):
        return True
    if imported_of(before) != imported_of(after):
        return True  # The next import would give it the roles of the person that it names.
    match before, after:
        case Group(team=old), Group(team=new):
            # A group with a team's name would receive the grants meant for that team.
            return (old and (old.organization, old.name)) != (new and (new.organization, new.name))
        case Hook(), None:
            return False
        case User(), User() if (before.admin, before.disabled) != (after.admin, after.disabled):
            return True
        case User(), User() if not subjects_of(after) <= subjects_of(before):
            return True
        case User(), User() if _vouches_for_address(before, after):
            return True
        case (User(), User()) | (RepositoryRecord() | None, RepositoryRecord() | None):
            return not tokens_of(after).items() <= tokens_of(before).items()
    return True


def _vouches_for_address(before: User, after: User) -> bool:
    """An account may remove its address, but gets one only by a link (``hooks/mail_choices.py``).
    It cannot reset the rate limit of those links either, or choose another address for commits."""
    return (
        after.email not in ("", before.email)
        or has_unconfirmed_commit_address(before, after)
        or after.email_issuer not in ("", before.email_issuer)
        or after.confirmation not in (None, before.confirmation)
        or after.confirmations_s != before.confirmations_s
    )


def merged(target: object, patch: object) -> object:
    """Applies a JSON merge patch (RFC 7396)."""
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), value)
    return result


def _is_owner(name: Name) -> bool:
    return "/" not in name and not name.startswith(PREFIX)


def _patched(name: Name, before: Record | None, wish: object) -> Record:
    if isinstance(before, Removed):
        raise RecordRefused(before.refusal(name))
    if before is None and _is_owner(name):
        if name in RESERVED:
            raise RecordRefused(f"{name} is reserved: choose another name")
        if not isinstance(wish, dict) or "kind" not in wish:
            advice = (
                f"check the spelling, or add it with gitquorum user add {name} or gitquorum "
                f"group add {name}"
            )
            raise RecordRefused(f"there is no account or group {name}: {advice}")
    wish = visibility.completed(wish) if "/" in name else wish
    fields = wish if isinstance(wish, dict) else {}
    if before is not None and _is_owner(name):
        kind = before.__struct_config__.tag
        if fields.get("kind", kind) != kind:
            noun = "a group" if isinstance(before, Group) else "an account"
            raise RecordRefused(f"{name} exists already as {noun}: choose another name")
    if "parts" in fields:
        raise RecordRefused(
            f"{name}: the field parts cannot be set: change members, grants or tokens instead"
        )
    named = {field: [*value] for field, value in fields.items() if isinstance(value, dict)}

    labels = [label for field in _CREDENTIALS for label in named.get(field, ())]
    known = before and parts.excerpt(before, {**named, "tokens": labels})
    old = msgspec.to_builtins(known)
    try:
        new = merged(old, with_completed_rules(old, wish))
        _check_labels_are_free(name, old, new)
        after = decode(name, msgspec.json.encode(new))
    except RecursionError as error:
        raise RecordRefused(f"the settings of {name} are nested too deeply") from error
    patched = collections_of(after)
    kept = {
        field: entries.changed({key: patched[field].get(key) for key in named.get(field, ())})
        for field, entries in collections_of(before).items()
        if isinstance(entries, Entries) and fields.get(field, {}) is not None
    }
    if isinstance(before, User) and isinstance(after, User):
        after = _with_address_settled(before, after, fields)
        if "commit_email" not in fields and _withdraws_address(before, after):
            after = msgspec.structs.replace(after, commit_email="")
    return with_fields(after, kept)


def _with_address_settled(before: User, after: User, patch: Mapping[str, object]) -> User:
    if "email" in patch and not patch.get("email_issuer"):
        # Neither a later sign-in nor an earlier link may undo this choice.
        return msgspec.structs.replace(after, email_issuer="", confirmation=None)
    unlinked = {issuer for issuer, _ in subjects_of(before) - subjects_of(after)}
    if "email" not in patch and before.email_issuer in unlinked:
        # The address may be that of a person who was linked by mistake.
        return msgspec.structs.replace(after, email="", email_issuer="")
    return after


def _withdraws_address(before: User, after: User) -> bool:
    """Whether the former address may be somebody else's, so that commits must no longer have it.
    An account that confirms a new address has proved both, and keeps its choice."""
    is_confirmed = before.confirmation is not None and after.email == before.confirmation.email
    return after.email.lower() != before.email.lower() and not is_confirmed


def _check_labels_are_free(name: Name, old: object, new: object) -> None:
    """``decode`` also refuses a repeated label, but cannot tell which credential had it first."""
    before, after = _credentials(old), _credentials(new)
    kept = dict(before & after)
    for label, _ in sorted(after - before):
        if label in kept:
            raise LabelTaken(f"{name} already has {kept[label]} named {label}")


def _credentials(record: object) -> set[tuple[str, str]]:
    """Returns the label and the kind of each credential in a record's unchecked JSON."""
    fields = record if isinstance(record, dict) else {}
    return {
        (label, kind)
        for field, kind in _CREDENTIALS.items()
        if isinstance(fields.get(field), dict)
        for label in fields[field]
    }


def _check(access: AccessState, changed: Changed) -> None:
    """Checks the constraints that involve several records.
    Removals are not checked, so that a right can always be revoked."""
    _check_hooks(access, changed)
    _check_keys(access, changed)
    excerpts = {name: parts.excerpts(access.record(name), after) for name, after in changed.items()}
    secrets = Counter(
        token.sha256 for _, after in excerpts.values() for token in tokens_of(after).values()
    )
    for name, (before, after) in excerpts.items():
        _check_size(name, access.record(name), changed[name])
        for label, token in tokens_of(after).items():
            if token == tokens_of(before).get(label):
                continue
            is_repeated = secrets[token.sha256] > 1
            if is_repeated or _is_held_elsewhere(access, changed, token.sha256, (name, label)):
                raise RecordRefused(
                    f"the token {name}/{label} has the same secret as another token: "
                    "create a new one"
                )
        if isinstance(after, User):
            _check_links(access, changed, name, subjects_of(after) - subjects_of(before))
        _check_mentions(access, changed, name, before, after)


def _is_held_elsewhere(
    access: AccessState, changed: Changed, sha256: str, place: tuple[str, str]
) -> bool:
    """Whether another token has this secret after the change.
    Undeleting cannot check all tokens of a part, so those count."""
    held = access.token(sha256)
    if held is None:
        return access.is_in_trash(sha256)
    kept = tokens_of(changed[held.holder]).get(held.name) if held.holder in changed else held.token
    return (held.holder, held.name) != place and kept is not None and kept.sha256 == sha256


def _check_mentions(
    access: AccessState, changed: Changed, name: str, before: Record | None, after: Record | None
) -> None:
    """Checks that new members are accounts, and that other new names are accounts or groups."""
    members = (
        collections_of(after).get("members", {}).keys()
        - collections_of(before).get("members", {}).keys()
    )
    for other in sorted(members | (mentioned(after) - mentioned(before))):
        record = changed[other] if other in changed else access.record(other)
        if isinstance(record, Group) and other in members:
            raise RecordRefused(
                f"groups cannot be nested: add the members of the group {other} to {name}, "
                f"or grant {other} roles of its own"
            )
        if not isinstance(record, User | Group):
            words = "account" if other in members else "account or group"
            advice = "it was removed" if isinstance(record, Removed) else "check the spelling"
            raise RecordRefused(
                f"{name} cannot refer to {other}, because there is no such {words}: {advice}"
            )


def new_patterns(access: AccessState, changed: Changed) -> list[str]:
    """Returns the patterns that the change adds to hooks, once for each hook."""
    hooks = ((hook, access.hook(name)) for name, hook in changed.items() if isinstance(hook, Hook))
    return [each for hook, old in hooks for each in hook.repos if not (old and each in old.repos)]


def _check_hooks(access: AccessState, changed: Changed) -> None:
    for pattern, added in Counter(new_patterns(access, changed)).items():
        if len(of_pattern(access, pattern)) + added > IMPORTED_MAX:
            raise RecordRefused(
                f"{pattern} cannot have more than {IMPORTED_MAX} hooks: remove a hook"
            )


def _check_keys(access: AccessState, changed: Changed) -> None:
    """Checks that each SSH key has one holder and one name (S3)."""
    holders: dict[str, list[str]] = {}
    for name, after in changed.items():
        if len(keys_of(after)) > KEYS_MAX:
            raise RecordRefused(f"{name} has {KEYS_MAX} SSH keys already: remove an unused one")
        for key in keys_of(after).values():
            holders.setdefault(key.fingerprint, []).append(name)
    for name, after in changed.items():
        before = keys_of(access.records.get(name))
        for label, key in keys_of(after).items():
            if label in before and key.key == before[label].key:
                continue
            try:
                public_key(key.key)
            except ValueError as error:
                raise RecordRefused(str(error)) from error
            unchanged_holders = set(access.key_holders(key.fingerprint)) - changed.keys()
            others = [*holders[key.fingerprint], *unchanged_holders]
            others.remove(name)
            if name in others:
                raise RecordRefused(f"this SSH key already belongs to {name}, under another name")
            if others:
                raise KeyTaken(others[0])


def _check_links(
    access: AccessState, changed: Changed, name: str, subjects: set[tuple[str, str]]
) -> None:
    """Checks that each login is linked to only one account."""
    for issuer, subject in subjects:
        for other in (set(access.subject_holders(issuer, subject)) | changed.keys()) - {name}:
            record = changed[other] if other in changed else access.records.get(other)
            if isinstance(record, User) and (issuer, subject) in subjects_of(record):
                command = links.command(f"user unlink {other} {issuer}", subject)
                raise LoginTaken(
                    f"{other} has this login already; to unlink it, run {command} first"
                )


def _check_size(name: str, before: Record | None, after: Record | None) -> None:
    if after is None:
        return
    for field, entries in collections_of(after).items():
        most, advice = ENTRIES_MAX[field]
        if len(entries) > max(most, len(collections_of(before).get(field, ()))):
            raise RecordRefused(f"{name} can have at most {most} {field}: {advice}")
    without_entries = with_fields(after, {field: {} for field in collections_of(after)})
    if size_of(without_entries) > RECORD_BYTES_MAX:
        raise RecordRefused(
            f"{name} has more than {RECORD_BYTES_MAX} bytes of settings: remove unused keys, "
            "CI jobs or protection rules"
        )

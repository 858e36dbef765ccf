"""Applies changes to access records. Any number of records change in one atomic step.

A change is a merge patch (RFC 7396), keyed by record name. Two people who change different fields of one record therefore do
not overwrite each other's work:

    {"acme/web": {"public": true, "grants": {"dave": null}}, "bob": null}

The caller first checks ``right_for`` on each name with ``rules.decide``, because errors from this module reveal record
contents. The caller stores the result only if the records still match the snapshot; otherwise it retries with a newer snapshot.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TypeVar

import msgspec

from node.access import visibility
from node.access.hooks import PREFIX, Format, Hook, HookName
from node.access.records import (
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
    decode,
    encode,
    fingerprints_of,
    keys_of,
    mentioned,
    quota_of,
    subjects_of,
    tag_of,
    tokens_of,
)
from node.access.rules import Credential, Right
from node.access.snapshot import Snapshot
from node.access.ssh_keys import Key, public_key

RECORD_BYTES_MAX = 48 * 1024
"""With this limit, a record always fits into a prepare message."""
TOKENS_MAX = KEYS_MAX = 100
CHANGED_MAX = 500
CHANGED_BYTES_MAX = 256 * 1024
"""Limits the total size of the records changed by one request, because all nodes read those records at the same moment."""
HOOKS_MAX, MAKER_HOOKS_MAX = 500, 20
"""The maximum number of hooks per cluster, and per creator."""

Given = TypeVar("Given", Job, Key)
Changed = dict[str, Record | None]
"""The new records by name. ``None`` deletes the record's tag."""


class TokenExists(RecordRefused):
    """A token of that name exists, and the request did not ask to replace it."""


class HookExists(RecordRefused):
    """A hook of that name exists, possibly created by another account."""


class HookAbsent(RecordRefused):
    """There is no hook of that name, or it belongs to another account."""

    def __init__(self, name: str) -> None:
        super().__init__(f"there is no hook {name}, or it is not yours")


class LoginTaken(RecordRefused):
    """The login is linked to another account. The message names that account, so only cluster admins may see it."""


class KeyTaken(RecordRefused):
    """The SSH key already has a holder (S3). The message does not name the holder."""

    def __init__(self, holder: str) -> None:
        super().__init__(
            "this SSH key is already in use, and a key can have only one holder: create another, or ask a cluster admin"
        )
        self.holder = holder


def edited(access: Snapshot, patch: Mapping[str, object]) -> Changed:
    """Returns the records that ``patch`` changes, omitting those that stay the same.

    Raises:
        RecordRefused, NameRefused: nothing may be changed; the message says what to do.
    """
    changed: Changed = {}
    size = 0
    for text, wish in patch.items():
        name = check_name(text)
        size += len(encode(access.records[name])) if name in access.records else 0
        if size > max(CHANGED_BYTES_MAX, RECORD_BYTES_MAX) or len(patch) > CHANGED_MAX:
            raise RecordRefused("the change is too large: change fewer records per request")
        before, unreadable = access.records.get(name), tag_of(name) in access.unreadable
        after: Record | None
        if wish is None:
            after = Removed() if _is_owner(name) and (before or unreadable) else None
        elif unreadable:
            raise RecordRefused(f"the record of {name} cannot be read: repair it, or remove it")
        else:
            after = _patched(name, before, wish)
        if after != before or unreadable:
            changed[name] = after
    _check(access, changed)
    return changed


def new_hook(
    access: Snapshot, name: HookName, url: str, repos: Sequence[str], by: str, now_ms: int, format_: Format | None = None
) -> Hook:
    """Builds a hook. The caller must first check that the creator has ``ADMIN`` on ``repos``. Raises ``RecordRefused``."""
    try:
        hook = Hook(url, tuple(dict.fromkeys(repos)), by, now_ms, format_)
    except ValueError as error:
        raise RecordRefused(str(error)) from error
    if name in access.hooks or tag_of(name) in access.unreadable:
        raise HookExists(f"a hook {name.removeprefix(PREFIX)} exists already: choose another name, or remove the old hook")
    _check_hooks(access, {name: hook})
    return hook


def stamped(access: Snapshot, changed: Changed, by: str, *, cluster_admin: bool = False) -> Changed:
    """Sets the author (``by``) of each added or changed CI job and SSH key. A cluster admin may specify a different author,
    which imports need to do."""

    def stamp(before: Mapping[str, Given], after: Mapping[str, Given]) -> dict[str, Given]:
        return {
            label: each if each == before.get(label) or (cluster_admin and each.by) else msgspec.structs.replace(each, by=by)
            for label, each in after.items()
        }

    for name, after in list(changed.items()):
        if isinstance(after, RepositoryRecord):
            after = msgspec.structs.replace(after, jobs=stamp(access.named(name).jobs, after.jobs))
        if isinstance(after, User | RepositoryRecord):
            changed[name] = msgspec.structs.replace(after, keys=stamp(keys_of(access.records.get(name)), after.keys))
            if changed[name] == access.records.get(name):
                del changed[name]
    return changed


def new_keys(access: Snapshot, changed: Changed) -> set[str]:
    """Returns the fingerprints of the SSH keys that the change adds to a record."""
    return {
        key for name, after in changed.items() for key in fingerprints_of(after) - fingerprints_of(access.records.get(name))
    }


def check_issuers(access: Snapshot, changed: Changed, known: Sequence[str]) -> None:
    """Raises ``RecordRefused`` for a new login or job that could never sign in."""
    for name, after in changed.items():
        for issuer, _ in sorted(subjects_of(after) - subjects_of(access.records.get(name))):
            if issuer not in known:
                has = ", ".join(known) or "none"
                raise RecordRefused(f"node.toml has no issuer {issuer} (it has {has}): check the spelling, or add the issuer")


def right_for(access: Snapshot, by: Credential, patch: Mapping[str, object]) -> Right:
    """Returns the right required on each patched record. ``READ`` lets an account's token revoke itself and its predecessor."""
    held = access.token(by.sha256)
    if held and access.user(held.holder):
        for names in ([held.name], [held.name, f"{held.name}~"]):
            if patch == {held.holder: {"tokens": dict.fromkeys(names)}}:
                return Right.READ
    return Right.ADMIN


def needs_cluster_admin(access: Snapshot, changed: Changed) -> bool:
    """Whether the change needs a cluster admin. Only a cluster admin may add or remove accounts and groups, change account
    flags or quotas, link logins, add externally generated tokens, or write a hook (which could name any creator)."""
    return any(_needs_cluster_admin(access.records.get(name), after) for name, after in changed.items())


def _needs_cluster_admin(before: Record | None, after: Record | None) -> bool:
    if quota_of(before) != quota_of(after):
        return True
    match before, after:
        case Group(team=old), Group(team=new):  # a group with a team's name would receive the grants meant for that team
            return (old and (old.organization, old.name)) != (new and (new.organization, new.name))
        case Hook(), None:
            return False
        case User(), User() if (before.admin, before.disabled) != (after.admin, after.disabled):
            return True
        case User(), User() if not subjects_of(after) <= subjects_of(before):
            return True
        case (User(), User()) | (RepositoryRecord() | None, RepositoryRecord() | None):
            return not tokens_of(after).items() <= tokens_of(before).items()
    return True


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
        raise RecordRefused(f"{name} was removed, and its name is never used again: choose another one")
    if before is None and _is_owner(name):
        if name in RESERVED:
            raise RecordRefused(f"{name} is reserved: choose another name")
        if not isinstance(wish, dict) or "kind" not in wish:
            raise RecordRefused(f"there is no account or group {name}: check the spelling, or set kind to create one")
    wish = visibility.completed(wish) if "/" in name else wish
    try:
        after = decode(name, msgspec.json.encode(merged(msgspec.to_builtins(before), wish)))
    except RecursionError as error:
        raise RecordRefused(f"the settings of {name} are nested too deeply") from error
    if before is not None and type(after) is not type(before):
        raise RecordRefused(f"{name} exists already as a different kind (account or group): choose another name")
    return after


def _check(access: Snapshot, changed: Changed) -> None:
    """Checks the constraints that involve several records. Removals are not checked, so that a right can always be revoked."""
    _check_hooks(access, changed)
    _check_keys(access, changed)
    secrets = Counter(token.sha256 for record in changed.values() for token in tokens_of(record).values())
    for name, after in changed.items():
        before = access.records.get(name)
        _check_size(name, after)
        for label, token in tokens_of(after).items():
            held = access.token(token.sha256)
            if token != tokens_of(before).get(label) and (secrets[token.sha256] > 1 or (held and held.holder not in changed)):
                raise RecordRefused(f"the token {name}/{label} has the same secret as another token: create a new one")
        if isinstance(after, User):
            _check_links(access, changed, name, subjects_of(after) - subjects_of(before))
        kinds, words = ((User,), "account") if isinstance(after, Group) else ((User, Group), "account or group")
        for other in sorted(mentioned(after) - mentioned(before)):
            if not isinstance(changed[other] if other in changed else access.record(other), kinds):
                raise RecordRefused(f"{name} cannot refer to {other}, because there is no such {words}: check the spelling")


def _check_hooks(access: Snapshot, changed: Changed) -> None:
    makers = Counter(hook.by for hook in {**access.hooks, **changed}.values() if isinstance(hook, Hook))
    for hook in changed.values():
        if isinstance(hook, Hook) and (makers.total() > HOOKS_MAX or makers[hook.by] > MAKER_HOOKS_MAX):
            raise RecordRefused(f"cannot exceed {MAKER_HOOKS_MAX} hooks per account or {HOOKS_MAX} per cluster: remove a hook")


def _check_keys(access: Snapshot, changed: Changed) -> None:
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
            others = [*holders[key.fingerprint], *(set(access.key_holders(key.fingerprint)) - changed.keys())]
            others.remove(name)
            if name in others:
                raise RecordRefused(f"this SSH key already belongs to {name}, under another name")
            if others:
                raise KeyTaken(others[0])


def _check_links(access: Snapshot, changed: Changed, name: str, subjects: set[tuple[str, str]]) -> None:
    """Checks that each login is linked to only one account."""
    for issuer, subject in subjects:
        for other in (set(access.subject_holders(issuer, subject)) | changed.keys()) - {name}:
            record = changed[other] if other in changed else access.records.get(other)
            if isinstance(record, User) and record.links.get(issuer) == subject:
                raise LoginTaken(f"{other} has this login already; to unlink it, run gitquorum user unlink {other} {issuer}")


def _check_size(name: str, record: Record | None) -> None:
    if isinstance(record, User):
        record = msgspec.structs.replace(record, disabled=True)  # reserve space for the flag, so that disabling never fails
    if record is not None and len(encode(record)) > RECORD_BYTES_MAX:
        raise RecordRefused(f"{name} has more than {RECORD_BYTES_MAX} bytes of settings: grant roles to groups instead")
    if len(tokens_of(record)) > TOKENS_MAX:
        raise RecordRefused(f"{name} has {TOKENS_MAX} tokens already: revoke an unused one")

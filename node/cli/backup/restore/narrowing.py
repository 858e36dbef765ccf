"""Takes the access out of saved records that later records no longer give.

The result never gives more than the saved records. A later backup may have the very mistake that
the restore undoes, or come from a stolen node, so no account, credential or right is taken from it.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, cast, get_args

from node.cli.backup.restore.protection import without_interim_rules
from node.cli.client.records import renames_in
from node.common.answers.records import ShownRecord
from node.records.access.credentials.links import issuer_of
from node.records.access.credentials.tokens import TokenScope
from node.records.access.former_names import ROLE_FIELDS, with_names
from node.records.access.hooks.hook_events import EVENTS
from node.records.access.hooks.hooks import PREFIX, patterns_of
from node.records.access.protection.fields import CREDENTIAL_PREFIX, FIELDS, NAME_LISTS
from node.records.access.records import ROLES, Proposers

Json = dict[str, Any]

_SCOPES = get_args(TokenScope)
_IDENTITIES = {"tokens": ("sha256",), "keys": ("key",), "jobs": ("issuer", "sub")}
"""The fields by which a credential is recognized. Its label changes when it is rotated."""
_EVERY_WRITER = {"read", "write"}
_REPLACED = ("since", "secret", "owned")
"""A hook's secret is either chosen, or derived from its time of creation."""


@dataclass(frozen=True, slots=True)
class LaterRights:
    """What a later backup says about the saved accounts and repositories."""

    records: Mapping[str, ShownRecord]
    names: Mapping[str, str]
    """Maps the saved names of repositories to their later ones, which are empty after a
    deletion."""
    trashed: Mapping[str, ShownRecord]
    """The settings of the repositories in the trash, by their saved names."""


def narrowed(saved: Mapping[str, ShownRecord], later: LaterRights) -> dict[str, ShownRecord]:
    narrowing = _Narrowing(saved, later)
    result = {name: narrowing.record(name, dict(record)) for name, record in saved.items()}
    return {name: cast("ShownRecord", record) for name, record in result.items() if record}


def with_lockouts(
    saved: Mapping[str, ShownRecord], later: Mapping[str, ShownRecord]
) -> dict[str, ShownRecord]:
    """Only disables the accounts that are disabled or removed in ``later``. If the history of those
    records does not contain the saved ones, a right that they lack may never have been revoked."""
    renames = renames_in(later)
    result = dict(saved)
    for name, record in saved.items():
        now = later.get(renames.get(name, name), {})
        if record.get("kind") == "user" and (now.get("disabled") or now.get("kind") == "removed"):
            result[name] = {**record, "disabled": True}
    return result


class _Narrowing:
    """The results keep the saved names."""

    def __init__(self, saved: Mapping[str, ShownRecord], later: LaterRights) -> None:
        self._later = later
        self._renames = renames_in(later.records)
        owners = (name for name, each in saved.items() if each.get("kind") in ("user", "group"))
        self._saved_names = {self._owner(name): name for name in owners}

    def record(self, name: str, saved: Json) -> Json:
        """Returns an empty record if nothing is left."""
        if name.startswith(PREFIX):
            return self._hook(saved, dict(self._later.records.get(name, {})))
        if "/" in name:
            return self._repository(name, saved)
        later = self._later.records.get(self._owner(name))
        if later is None or saved["kind"] == "removed":
            return saved
        # A removal cannot be undone, so a removed account returns as a disabled one.
        is_locked_out = later.get("disabled") or later["kind"] == "removed"
        if is_locked_out and saved["kind"] == "user":
            saved["disabled"] = True
        # A former address may now be somebody else's.
        if saved.get("email") != later.get("email"):
            saved |= {"email": "", "email_issuer": "", "commit_email": ""}
        if saved.get("commit_email") != later.get("commit_email"):
            saved["commit_email"] = ""
        saved["mail_off"] = saved.get("mail_off") or later.get("mail_off")
        return self._common(saved, later)

    def _repository(self, name: str, saved: Json) -> Json:
        """A deleted repository returns private and without credentials. If it is still in the
        trash, it keeps the grants that it has there."""
        later_name = self._later.names.get(name)
        if later_name is None:
            return saved
        if later_name:
            later = self._later.records.get(later_name, {})
            return self._common(saved, without_interim_rules(later))
        trashed = self._later.trashed.get(name, {})
        kept = {field: value for field, value in trashed.items() if field in ("grants", "protect")}
        return self._common(saved, kept)

    def _common(self, saved: Json, later: Mapping[str, Any]) -> Json:
        later = with_names(later, self._owner)
        result = dict(saved)
        for flag in ("admin", "writers_create", "public"):
            result[flag] = saved.get(flag) and later.get(flag)
        is_shared = all(each.get("public") or each.get("internal") for each in (saved, later))
        result["internal"] = is_shared and not result["public"]
        result["proposals"] = _fewer_proposers(saved, later)

        for field in ROLE_FIELDS:
            result[field] = self._roles(saved.get(field, {}), later.get(field, {}))
        for kind, identity in _IDENTITIES.items():
            before = saved.get(kind, {})
            result[kind] = _credentials(before, later.get(kind, {}), identity, self._maker)
        logins = {(issuer_of(label), who) for label, who in later.get("links", {}).items()}
        links = saved.get("links", {}).items()
        result["links"] = {label: who for label, who in links if (issuer_of(label), who) in logins}

        rules = later.get("protect", {})
        result["protect"] = {
            pattern: self._rule(rule, rules.get(pattern))
            for pattern, rule in saved.get("protect", {}).items()
        }
        return {field: value for field, value in result.items() if value or field == "quota_bytes"}

    def _roles(self, saved: Mapping[str, str], later: Mapping[str, str]) -> dict[str, str]:
        """A backup may still have the roles of an account that has just been removed."""
        roles = {}
        for name, role in saved.items():
            owner = self._owner(name)
            is_removed = self._later.records.get(owner, {}).get("kind") == "removed"
            if owner in later and not is_removed:
                roles[name] = min(role, later[owner], key=ROLES.index)
        return roles

    def _rule(self, saved: Json, later: Json | None) -> Json:
        """Takes the names off a rule's lists that its later version no longer has."""
        if later is None:
            return saved
        result = dict(saved)
        for field in NAME_LISTS:
            before = FIELDS[field].of(saved)
            after = FIELDS[field].of(later)
            if _EVERY_WRITER.intersection(after):
                continue
            if _EVERY_WRITER.intersection(before):
                result[field] = [name for name in map(self._saved_name, after) if name]
            elif any(self._owner(name) not in after for name in before):
                result[field] = [name for name in before if self._owner(name) in after]
        return result

    def _hook(self, saved: Json, later: Json) -> Json:
        """A hook gets its later secret, because the saved one may have leaked."""
        if any(later.get(field) != saved.get(field) for field in ("url", "format")):
            return {}
        hook = {field: value for field, value in saved.items() if field not in _REPLACED}
        hook |= {field: later[field] for field in _REPLACED if field in later}
        hook |= {field: False for field in ("active", "pushes") if later.get(field) is False}
        hook["by"] = self._maker(saved["by"], later["by"])
        origin = self._maker(hook.pop("made_with", ""), later.get("made_with", ""))
        if origin:
            hook["made_with"] = origin

        hook["repos"] = [each for each in saved["repos"] if self._is_covered(each, later["repos"])]
        if saved.get("refs") or later.get("refs"):
            hook["refs"] = _common_refs(saved, later)
        wanted = later.get("unused_events", ())
        events = [each for each in hook.pop("unused_events", ()) if each in wanted]
        if events:
            hook["unused_events"] = events
        has_events = hook.get("pushes", True) or not set(events).isdisjoint(EVENTS)
        has_repositories = hook["repos"] or not saved["repos"]
        return hook if has_repositories and has_events and hook.get("refs") != [] else {}

    def _is_covered(self, pattern: str, later: list[str]) -> bool:
        name = self._later.names.get(pattern, pattern)
        covering = patterns_of(self._with_owner(name)) if name else ()
        return any(self._with_owner(each) in covering for each in later)

    def _owner(self, name: str) -> str:
        return self._renames.get(name, name)

    def _maker(self, saved: str, later: str) -> str:
        """Returns the field ``by``. It follows a handover, unless the backup lacks the heir."""
        maker, slash, rest = later.partition("/")
        name = self._saved_names.get(self._owner(maker))
        return name + slash + rest if name and later != saved else saved

    def _saved_name(self, name: str) -> str:
        """Returns an empty string for an account or a group that is newer than the backup."""
        if name in ROLES or name.startswith(CREDENTIAL_PREFIX):
            return name
        return self._saved_names.get(name, "")

    def _with_owner(self, pattern: str) -> str:
        owner, slash, rest = pattern.partition("/")
        return self._owner(owner) + slash + rest


def _credentials(
    saved: Mapping[str, Json],
    later: Mapping[str, Json],
    identity: tuple[str, ...],
    maker: Callable[[str, str], str],
) -> dict[str, Json]:
    remaining: dict[tuple[str, ...], list[Json]] = {}
    for each in later.values():
        remaining.setdefault(tuple(each[field] for field in identity), []).append(each)
    kept = {}
    for label, each in saved.items():
        matches = remaining.get(tuple(each[field] for field in identity), [])
        if each in matches:
            kept[label] = each
        elif matches:
            by = maker(each.get("by", ""), matches[0].get("by", ""))
            kept[label] = _with_limits(each | {"by": by}, matches[0])
    return {label: each for label, each in kept.items() if each}


def _fewer_proposers(*records: Mapping[str, Any]) -> str:
    """Returns an empty string for the default, which stored records omit."""
    choices = (each.get("proposals", "members") for each in records)
    narrowest: str = min(choices, key=get_args(Proposers).index)
    return "" if narrowest == "members" else narrowest


def _with_limits(saved: Json, later: Json) -> Json:
    """Returns a credential with the limits of both, or nothing if they exclude each other."""
    may = min(saved.get("may", "write"), later.get("may", "write"), key=_SCOPES.index)
    has_refs = saved.get("refs") or later.get("refs")
    if may == "propose" and has_refs:
        may = "read"  # a credential that is limited to refs cannot propose
    result: Json = saved | {"may": may, "refs": []}
    for field in ("ends", "expires_at"):
        times = [each[field] for each in (saved, later) if each.get(field)]
        result[field] = min(times, key=datetime.fromisoformat, default=None)

    if may == "write" and has_refs:
        result["refs"] = _common_refs(saved, later)
        if not result["refs"]:
            return {}
    claims = saved.get("claims", {})
    result["claims"] = claims | later.get("claims", {})
    if not claims.items() <= result["claims"].items():
        return {}
    if may == "write":
        del result["may"]  # it is the default, which stored records omit
    return {field: value for field, value in result.items() if value}


def _common_refs(saved: Json, later: Json) -> list[str]:
    """One of the two must be limited to refs."""
    before = saved.get("refs") or later["refs"]
    return [each for each in before if each in (later.get("refs") or before)]

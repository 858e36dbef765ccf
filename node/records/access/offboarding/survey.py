"""Finds the effects of a departure through the index. The name may already be disabled or removed.

Each section yields (position, effects) for one record or entry after another, in the order of the
positions, and can resume after any of them. The caller can therefore stop or pause anywhere. The
effects of a position may be empty.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import cached_property
from heapq import merge
from itertools import groupby
from shlex import quote
from typing import Any

from msgspec.structs import replace

from node.common.answers.effects import Kind
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import Lock
from node.records.access import parts
from node.records.access.hooks import hook_rights
from node.records.access.offboarding.created import Created, weakened
from node.records.access.offboarding.credentials import Creations, Found, TrashSearch, no_trash
from node.records.access.offboarding.effects import Effect
from node.records.access.offboarding.lineage import Lineage
from node.records.access.offboarding.remaining import Remaining
from node.records.access.protection.fields import FIELDS, NAME_LISTS, Protection
from node.records.access.protection.protect import ALWAYS
from node.records.access.protection.ref_patterns import lookup
from node.records.access.records import (
    ROLES,
    Group,
    Record,
    Removed,
    User,
    creators_of,
    encode,
    grants_of,
    protect_of,
    tag_of,
    tokens_of,
)
from node.records.access.rules import Right, every_repository
from node.records.access.state import AccessState
from node.records.access.terms import Term

NO_ADMIN_LEFT = "no cluster admin is left: only an operator can appoint one"
Section = Iterator[tuple[str, list[Effect]]]
_Lists = Mapping[tuple[str, str, str], tuple[str, ...]]
"""The lists of names in rules, by record, pattern and action."""


class Survey:
    """``successor`` is the account that the effects' handovers go to.
    They must not be applied if it is empty. ``caller`` is the name of the credential that asks."""

    def __init__(
        self,
        access: AccessState,
        name: str,
        now: datetime,
        *,
        removing: bool,
        successor: str = "",
        caller: str = "",
        trash: TrashSearch = no_trash,
    ) -> None:
        self.access = access
        self.name = name
        self.record = access.record(name)
        self.removing = removing
        self._now = now
        self._successor = successor

        left: Record = Removed()
        if isinstance(self.record, User) and not removing:
            left = replace(self.record, disabled=True)
        self._after = access
        if left != self.record:
            self._after = access.updated({tag_of(name): encode(left)})
        self._remaining = Remaining(self._after)
        self.names = tuple(access.names_of(name))
        """Its present and former names, by which other records and locks may refer to it."""
        self._creations = Creations(access, name, trash)
        self._lineage = Lineage(access, trash)
        self._created = Created(
            access=access,
            after=self._after,
            name=name,
            now=now,
            removing=removing,
            trash=trash,
            caller=caller,
            successor=successor,
            successor_right=self._successor_right,
        )

    # ------------------------------------------------------------ its own record

    def own(self, after: str) -> Section:
        """The account's or group's own settings, and then its tokens."""
        if not after:
            # This position sorts before the name of any token.
            yield "!", list(self._own_settings())
        for label, token in parts.after(tokens_of(self.record), after):
            if token.ended(self._now):
                yield label, []
            else:
                yield label, [self._stops("token", label, f"the token {label}")]

    def _own_settings(self) -> Iterator[Effect]:
        record = self.record
        name = self.name
        if isinstance(record, User):
            if record.admin and not any(map(self._remaining.is_enabled, self._after.admins())):
                yield Effect("unusable", "cluster", "", "", NO_ADMIN_LEFT)
            for label, key in sorted(record.keys.items()):
                if not key.ended(self._now):
                    yield self._stops("key", label, f"the SSH key {label}")
            for issuer in sorted(record.links):
                yield self._stops("login", issuer, f"the login at {issuer}")
        if isinstance(record, Group) and record.members:
            yield self._stops(
                "membership", "", f"the roles of the members of {name} ({len(record.members):,})"
            )
        if isinstance(record, Group) and record.team:
            yield self._stops(
                "setting", "team", f"the team {record.team.name} of {record.team.organization}"
            )
        if self.removing and isinstance(record, User | Group):
            if record.quota_bytes is not None:
                text = f"the quota of {name} no longer limits its repositories"
                yield self._stops("setting", "quota_bytes", text)
            for grantee, role in sorted(record.grants.items()):
                text = f"the role {role} of {grantee} in all repositories of {name}"
                yield self._stops("grant", grantee, text)
            for pattern in sorted(record.protect):
                text = f"the rule for {pattern} no longer protects the repositories of {name}"
                yield self._stops("rule", pattern, text)

    def _stops(self, kind: Kind, label: str, text: str) -> Effect:
        return Effect("stops", kind, self.name, label, text)

    # ------------------------------------------------------------ what it has created

    def created(self, after: str) -> Section:
        """The tokens, keys and CI jobs that the account has created for others."""
        return self._of_credentials(self._creations.in_records(after))

    def created_in_trash(self, after: str) -> Section:
        """Like ``created``, for the repositories in the trash."""
        return self._of_credentials(self._creations.in_trash(after))

    def created_in_parts(self, after: str) -> Section:
        """Like ``created``, for the holders of many tokens."""
        return self._of_credentials(self._creations.in_parts(after))

    def rotated(self, after: str) -> Section:
        """What has the account only among its earlier parents."""
        for position, children in self._lineage.by_record(self.name, after):
            yield position, [effect for each in children for effect in self._created.rotated(each)]

    def _of_credentials(self, found: Found) -> Section:
        for position, held in found:
            yield position, [effect for each in held for effect in self._created.credential(each)]

    def hooks(self, after: str) -> Section:
        """The webhooks that the account has created, and those for all repositories of the account
        or group."""
        made = (self.access.names(Term.HOOK_MAKER, name, after) for name in self.names)
        owned = (self.access.names(Term.HOOK_PATTERN, f"{name}/*", after) for name in self.names)
        for name in _merged([*made, *owned]):
            hook = self.access.hook(name)
            yield name, [self._created.hook(name, hook)] if hook and not hook.ended else []

    # ------------------------------------------------------------ groups and repositories

    @cached_property
    def _groups(self) -> dict[str, str]:
        """The account's role in each of its groups."""
        access = self.access
        return {
            group: access.role_among(access.members(group), self.name) or ""
            for group in access.groups_of(self.name)
        }

    def _names_of(self, groups: Iterable[str]) -> list[str]:
        return [name for group in groups for name in self.access.names_of(group)]

    @cached_property
    def _without_admin(self) -> set[str]:
        return {
            group
            for group, role in self._groups.items()
            if role == "admin" and not self._remaining.owner_has_admin(group)
        }

    @cached_property
    def _emptied(self) -> set[str]:
        return {group for group in self._groups if not self._remaining.has_account(group)}

    def groups(self, after: str) -> Section:
        """The account's memberships."""
        for group in sorted(each for each in self._groups if each > after):
            text = f"the role {self._groups[group]} in the group {group}"
            effects = [Effect("stops", "membership", group, "", text)]
            if group in self._without_admin:
                text = f"the group {group} has no admin left"
                handover = {group: {"members": {self._successor: "admin"}}}
                effects.append(Effect("unusable", "group", group, "", text, handover=handover))
            yield group, effects

    @property
    def owners(self) -> list[str]:
        """The owners all of whose repositories are affected."""
        granting = self.access.owners_naming((self.name, *self._emptied))
        affected = (
            owner
            for owner in granting
            if self._gives_roles or self._loses_last_admin(every_repository(owner))
        )
        others = {*self._without_admin, *affected} - {self.name}
        return [*self.names, *self._names_of(others)]

    @property
    def _gives_roles(self) -> bool:
        """Whether other accounts may lose roles through the departure."""
        return isinstance(self.record, Group) or (self.removing and bool(grants_of(self.record)))

    def records(self, after: str, owned: Iterable[Iterable[str]]) -> Section:
        """The repositories, and the grants and rules of owners. ``owned`` has the sorted names of
        the repositories of each of ``owners``, from ``after`` on."""
        granted = (
            self.access.names(Term.GRANTEE, name, after)
            for name in (*self.names, *self._names_of(self._emptied))
        )
        ruled = (
            self.access.names(Term.RULE_NAME, name, after)
            for name in (*self.names, *self._names_of(self._groups))
        )
        for name in _merged([*owned, *granted, *ruled]):
            effects: list[Effect] = []
            is_gone = self.removing and name == self.name
            if not is_gone:
                effects += self._rules(name)
                effects += self._repository(name) if "/" in name else self._owner(name)
            yield name, effects

    def _owner(self, name: str) -> Iterator[Effect]:
        record = self.access.record(name)
        role = self.access.role_among(grants_of(record), self.name)
        if role:
            text = f"the role {role} in all repositories of {name}"
            yield Effect("stops", "grant", name, "", text)
        if self.access.role_among(creators_of(record), self.name):
            text = f"the right to create repositories in {name}"
            yield Effect("stops", "grant", name, "creators", text)

    def _repository(self, name: str) -> Iterator[Effect]:
        settings = self.access.named(name)
        owner = self.access.present_owner(name.partition("/")[0])
        role = self.access.role_among(settings.grants, self.name)
        if role:
            yield Effect("stops", "grant", name, "", f"the role {role} in the repository {name}")
        if owner in self.names:
            text = f"the repository {name}"
            if settings.visibility != "private":
                text += f", which stays {settings.visibility}"
            text += ", with its grants"
            yield Effect("survives", "repository", name, "", text)
        if self._gives_roles:
            yield from weakened(self.access, self._after, name, self._now)
            yield from self._hooks_of_members(name)
        if self._loses_last_admin(name):
            if owner in self._without_admin:
                handover = {owner: {"members": {self._successor: "admin"}}}
            else:
                handover = {name: {"grants": {self._successor: "admin"}}}
            text = f"the repository {name} has no admin left"
            yield Effect("unusable", "repository", name, "", text, handover=handover)

    def _loses_last_admin(self, repository: str) -> bool:
        owner = self.access.present_owner(repository.partition("/")[0])
        holders = (self.name, *self._emptied)
        is_granted = any(
            self.access.role_among(grants, each) == "admin"
            for grants in self.access.grants_on(repository)
            for each in holders
        )
        was_admin = owner in self.names or owner in self._without_admin or is_granted
        return was_admin and not self._remaining.repository_has_admin(repository)

    def _hooks_of_members(self, repository: str) -> Iterator[Effect]:
        """The hooks whose creator can read the repository only as a member of the group."""
        for name, hook in hook_rights.of_pattern(self.access, repository):
            before = hook_rights.stopped(self.access, hook, self._now).keys()
            after = hook_rights.stopped(self._after, hook, self._now).keys()
            if repository == min(after - before, default="") and f"{self.name}/*" not in hook.repos:
                yield self._created.hook(name, hook)

    def _rules(self, record: str) -> Iterator[Effect]:
        """A push must satisfy each rule together with all rules whose patterns cover that rule's
        pattern."""
        rules = protect_of(self.access.record(record))
        owner = self.access.present_owner(record.partition("/")[0])
        applying = {
            owner: protect_of(self._after.record(owner)),
            record: {**ALWAYS, **rules} if "/" in record else rules,
        }
        if not rules:
            return
        patterns = (pattern for each in applying.values() for pattern in each)
        matchers = {pattern: lookup({pattern: "yes"}) for pattern in patterns}

        for pattern, rule in sorted(rules.items()):
            yield from self._places_in_rule(record, pattern, rule)
            covering = [
                (where, each)
                for where in applying
                for each in applying[where]
                if each == pattern or matchers[each](pattern)
            ]
            for actions, verb in (
                (("push",), "push to"),
                (("push", "force"), "force-push or delete"),
            ):
                lists = {
                    (where, each, how): getattr(applying[where][each], how)
                    for where, each in covering
                    for how in actions
                }
                if self._loses_last_pusher(record, lists, actions[-1]):
                    yield from self._without_pusher(record, pattern, verb, lists)

    def _places_in_rule(self, record: str, pattern: str, rule: Protection) -> Iterator[Effect]:
        own = set(self.names)
        fields = [field for field in NAME_LISTS if not own.isdisjoint(getattr(rule, field))]
        if fields:
            verbs = " and ".join(FIELDS[field].verb or FIELDS[field].label for field in fields)
            text = f"the right to {verbs} in the rule for {pattern} of {record}"
            yield Effect("stops", "rule", record, pattern, text)
        if rule.approvals and self._is_last_among(rule.approvers):
            text = (
                f"nobody's approvals count for {pattern} in {record}; "
                "name another with gitquorum repo protect --approver"
            )
            yield Effect("unusable", "rule", record, pattern, text)
        if rule.statuses and not rule.credentials and self._is_last_among(rule.reporters):
            text = (
                f"nobody's statuses count for {pattern} in {record}; "
                "name another with gitquorum repo protect --reporter"
            )
            yield Effect("unusable", "rule", record, pattern, text)

    def _loses_last_pusher(self, record: str, lists: _Lists, action: str) -> bool:
        """Whether the departure leaves no account that all these lists admit."""
        named = {self.access.present_owner(name) for names in lists.values() for name in names}
        # The listed accounts may have written through the group.
        gives_role = self._gives_roles and "/" in record
        involved = gives_role or not named.isdisjoint((*self.names, *self._groups))
        for_action = (names for (_, _, each), names in lists.items() if each == action)
        by_name = any(set(ROLES).isdisjoint(names) for names in for_action)
        if not (involved and by_name and all(lists.values())):
            return False
        return not self._remaining.has_pusher(record, [*lists.values()])

    def _is_last_among(self, names: Sequence[str]) -> bool:
        """Whether the departure leaves no account in this list of a rule."""
        if not set(ROLES).isdisjoint(names):
            return False
        involved = not {*self.names, *self._groups}.isdisjoint(
            map(self.access.present_owner, names)
        )
        return involved and not any(map(self._remaining.has_account, names))

    def _without_pusher(
        self, record: str, pattern: str, verb: str, lists: _Lists
    ) -> Iterator[Effect]:
        """The successor joins the lists that name the departing account, and those of this rule
        that have only names. It gains no role and no place in any other list, so a second effect
        says what it still lacks."""
        successor = self._successor
        own = {*self.names, *self._names_of(self._groups)}
        patch: dict[str, Any] = {}
        right = self._successor_right(record)
        lacking = ""
        for (where, each, action), names in lists.items():
            admits_writers = "read" in names or "write" in names
            if admits_writers or self._remaining.is_among(successor, record, names):
                continue
            is_this_rule = (where, each) == (record, pattern)
            if not own.isdisjoint(names) or (is_this_rule and set(ROLES).isdisjoint(names)):
                rules = patch.setdefault(where, {"protect": {}})["protect"]
                rules.setdefault(each, {})[action] = [*names, successor]
            elif not ("admin" in names and right >= Right.ADMIN):
                lacking = (
                    f"the right to {action} in the rule for {each} of {where}; see: "
                    f"gitquorum repo protect {where}"
                )
        if "/" in record and right < Right.WRITE:
            lacking = (
                f"the role write; to allow writing to all of {record}: "
                f"gitquorum repo grant {record} {successor} write"
            )

        text = f"nobody can {verb} {pattern} in {record}"
        yield Effect("unusable", "rule", record, pattern, text, handover=patch or None)
        if successor and lacking:
            text = f"to {verb} {pattern}, {successor} still needs {lacking}"
            yield Effect("unusable", "grant", record, pattern, text)

    def _successor_right(self, record: str) -> Right:
        """The successor's right once it has become the admin of whatever has none."""
        if self.access.present_owner(record.partition("/")[0]) in self._without_admin:
            return Right.ADMIN
        if "/" in record and self._loses_last_admin(record):
            return Right.ADMIN
        return self._remaining.right(self._successor, record)

    def owned_paths(self, after: str) -> Section:
        """The records whose rules need code owners, if the account or group may be one. The files
        ``CODEOWNERS`` are not read, because other nodes may store them."""
        for name in self.access.names(Term.CODE_OWNERS, "", after):
            text = (
                f"the paths in {name if '/' in name else f'{name}/*'} that only {self.name} owns: "
                "they need an admin's approval until CODEOWNERS is changed"
            )
            # In an owner's repositories, and for a group's members, any grant may give the role.
            is_certain = "/" in name and isinstance(self.record, User)
            writes = Remaining(self.access).right(self.name, name) >= Right.WRITE
            effect = Effect("unknown", "rule", name, "CODEOWNERS", text)
            yield name, [effect] if writes or not is_certain else []

    # ------------------------------------------------------------ outside the records

    def in_trash(self, repository: RepoId) -> Effect:
        name = self.access.lists.name_of(repository)
        return Effect(
            "survives", "repository", name, "", f"the repository {name}, which is in the trash"
        )

    def locked(self, repository: RepoId, lock: Lock) -> Effect:
        name = self.access.lists.name_of(repository)
        separator = "-- " if lock.path.startswith("-") else ""
        command = f"gitquorum lfs unlock {name} {separator}{quote(lock.path)}"
        text = f"the lock on {lock.path} in {name}"
        return Effect("survives", "lock", name, lock.path, text, command, lock=(repository, lock))


def _merged(names: Iterable[Iterable[str]]) -> Iterator[str]:
    return (name for name, _ in groupby(merge(*names)))

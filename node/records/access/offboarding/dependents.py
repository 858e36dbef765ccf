"""Checks an edit for what depends on the access that it ends: the credentials and hooks of a maker,
and the cluster of its last admin."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import chain, islice

from node.protocol.model.ids import RepoId
from node.records.access import parts
from node.records.access.changes import SettingChange
from node.records.access.edit import Changed
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import short_name
from node.records.access.offboarding.bucket import bucket_effects
from node.records.access.offboarding.created import weakened
from node.records.access.offboarding.survey import NO_ADMIN_LEFT, Survey
from node.records.access.records import Record, RecordRefused, Removed, RepositoryRecord, User
from node.records.access.rules import Right, Who, has_left, right_to_record
from node.records.access.state import AccessState
from node.records.access.terms import Term

EXAMINED_MAX = 1000
"""The number of positions that ``require_settled`` examines. If there are more, it refuses."""
SEARCHED_MAX = 50
"""The number of changes, of repositories and of hooks that ``stopped_notes`` examines."""
NAMED_MAX = 5

_ROLES = ("grants", "members")
"""The settings that give an account a role in a repository or a group."""


class ChoiceNeeded(RecordRefused):
    """Others may depend on what a departing account has created."""

    def __init__(self, name: str, what: str, *, removing: bool) -> None:
        super().__init__(f"others may depend on {what}: {choice_advice(name, removing=removing)}")


def choice_advice(name: str, *, removing: bool) -> str:
    command = f"gitquorum user {'remove' if removing else 'disable'} {name}"
    return (
        f"first choose between {command} --revoke and {command} --hand-over ACCOUNT, "
        f"or use POST /-/departures/{name}"
    )


def require_settled(access: AccessState, changed: Changed, now: datetime) -> None:
    """Raises ``ChoiceNeeded`` if the edit disables or removes an account whose credentials or hooks
    for others are neither revoked nor handed over."""
    leavers = [name for name in changed if _departs(access.user(name), changed[name])]
    for name in leavers:
        for effect in bucket_effects(access, name):
            if effect.needs_choice:
                raise ChoiceNeeded(name, effect.text, removing=isinstance(changed[name], Removed))
    makers = [name for name in leavers if _has_created(access, name)]
    if not makers:
        return
    # The same edit may revoke what they have created.
    rest = _after(access, {name: changed[name] for name in changed.keys() - leavers})
    for name in makers:
        removing = isinstance(changed[name], Removed)
        survey = Survey(rest, name, now, removing=removing)
        sections = (survey.created, survey.hooks, survey.created_in_parts)
        positions = chain.from_iterable(section("") for section in (*sections, survey.rotated))
        for number, (_, effects) in enumerate(positions):
            if number >= EXAMINED_MAX:
                raise ChoiceNeeded(name, f"what {name} created", removing=removing)
            for effect in effects:
                if effect.needs_choice:
                    raise ChoiceNeeded(name, effect.text, removing=removing)


def stopped_notes(
    access: AccessState,
    changed: Changed,
    changes: Sequence[SettingChange],
    who: Who,
    now: datetime,
) -> list[str]:
    """Tells the caller which credentials and hooks lose access together with a role."""
    roles = [each for each in changes if each.before and each.setting in _ROLES][:SEARCHED_MAX]
    granting = [each.record for each in roles if "/" in each.record]
    losers = [each.name or each.record for each in roles if "/" not in each.record]
    members = (member for each in losers for member in access.members(access.present_owner(each)))
    accounts = [
        name
        for each in islice(chain(losers, members), SEARCHED_MAX)
        for name in access.all_names(each)
    ]
    holders = chain(granting, *(access.names(Term.MAKER, name) for name in accounts))
    repositories = [
        name
        for name in dict.fromkeys(islice(holders, SEARCHED_MAX))
        if "/" in name and right_to_record(access, who, RepoId(name)) >= Right.ADMIN
    ]
    all_hooks = chain(
        *(hook_rights.of_pattern(access, name) for name in granting),
        *(hook_rights.made_by(access, name) for name in accounts),
    )
    hooks = dict(islice(all_hooks, SEARCHED_MAX))
    if not (hooks or any(_has_credentials(access.named(name)) for name in repositories)):
        return []
    after = _after(access, changed)

    def stopping() -> Iterator[str]:
        for name in repositories:
            yield from (each.text for each in weakened(access, after, name, now))
        for name, hook in hooks.items():
            before = hook_rights.stopped(access, hook, now)
            lost = hook_rights.stopped(after, hook, now).keys() - before.keys()
            if any(hook_rights.administers(access, who, each) for each in lost):
                yield f"the {hook.noun} {short_name(name)}, which {hook.by} created"

    found = list(dict.fromkeys(stopping()))
    if not found:
        return []
    named = _some(found, "; ")
    return [
        f"these lose access together with their creator: {named}. To keep one, rotate the token, "
        "adopt the webhook, or remove the key, CI job or mirror and add it again"
    ]


def last_admin_notes(access: AccessState, changed: Changed) -> list[str]:
    """Tells the caller if the edit withdraws the role of the last cluster admin."""
    demotes = any(
        isinstance(after, User)
        and not after.admin
        and (before := access.user(name))
        and before.admin
        for name, after in changed.items()
    )
    return [NO_ADMIN_LEFT] if demotes and not has_admin(_after(access, changed)) else []


def has_admin(access: AccessState, apart_from: str = "") -> bool:
    return any(name != apart_from and not has_left(access, name) for name in access.admins())


def _some(texts: Sequence[str], separator: str = ", ") -> str:
    rest = [f"{len(texts) - NAMED_MAX} more"] if len(texts) > NAMED_MAX else []
    return separator.join([*texts[:NAMED_MAX], *rest])


def _departs(before: User | None, after: Record | None) -> bool:
    if before is None:
        return False
    is_disabled = isinstance(after, User) and after.disabled
    return isinstance(after, Removed) or (is_disabled and not before.disabled)


def _has_created(access: AccessState, account: str) -> bool:
    kinds = (Term.MAKER, Term.MAKER_ENTRY, Term.HOOK_MAKER, Term.PARENT)
    return any(any(access.names(kind, name)) for kind in kinds for name in access.names_of(account))


def _has_credentials(settings: RepositoryRecord) -> bool:
    return bool(settings.tokens or settings.keys or settings.jobs)


def _after(access: AccessState, changed: Changed) -> AccessState:
    return access.updated(parts.tags_of(changed)) if changed else access

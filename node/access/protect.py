"""Protected refs: who may push to a branch, rewind it, delete it or move a tag.

All rules that match a ref must allow its update, so adding a rule never grants anything. Rules cannot be bypassed: an admin
must change the rule first, and history records that change. A token's or key's ref limit is enforced like an additional rule.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from node.access.records import Protection
from node.access.ref_patterns import lookup
from node.access.rules import RIGHTS, Right, Who, right_of
from node.access.snapshot import Snapshot
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName, RepoId
from node.protocol.model.names import STANDARD_NAMESPACES
from node.protocol.model.refs import Ref

ALWAYS = {"HEAD": Protection(), "refs/tags/*": Protection()}
"""The default rules of every repository. A repository's own rule for the same pattern replaces the default."""


class RefusedUpdates(NamedTuple):
    """The reason why each ref's update is refused."""

    anyway: dict[RefName, str]
    if_rewound: dict[RefName, str]
    """Updates that are refused only if the new value does not descend from the old one, which git must determine."""


def refused(
    access: Snapshot,
    who: Who,
    repository: RepoId,
    head: RefName,
    updates: Iterable[RefUpdate],
    refs: Mapping[RefName, Ref] = MappingProxyType({}),
) -> RefusedUpdates:
    """Checks a push against the protection rules. ``head`` is the default branch, and ``refs`` are the existing refs."""
    rules, has = {**ALWAYS, **access.repository(repository).protect}, right_of(access, who, repository)

    def barred(how: str, allowed: Mapping[str, Sequence[str]]) -> Callable[[RefName], str]:
        """Returns a function that maps a ref to the reason why this client may not update it, or to an empty string."""
        reasons = {
            head if pattern == "HEAD" else pattern: _needs(how, names, who)
            for pattern, names in allowed.items()
            if not any(_is(access, who, has, name) for name in names)
        }
        direct = lookup(reasons)
        shadowed = lookup({shadow: reason for pattern, reason in reasons.items() if (shadow := _shadow_of(pattern))})
        return lambda ref: direct(ref) or ("" if ref.startswith(STANDARD_NAMESPACES) else shadowed(ref))

    protected = barred("push", {pattern: rule.push for pattern, rule in rules.items()})
    force = barred("force", {pattern: rule.force for pattern, rule in rules.items()})
    within = lookup(dict.fromkeys(who.refs, "yes")) if who.refs else None

    def push(ref: RefName) -> str:
        if within and not within(ref):
            return f"not writable with the {who.noun} {who.name}, which is limited to {' '.join(who.refs)[:200]}"
        return protected(ref)

    def hides(update: RefUpdate) -> str:
        """Shadowing a protected ref's short name counts as moving that ref. Admins are exempt, so restores and imports work.

        Release scripts often name a tag after a branch. Anyone may do that if the tag points to the branch's tip.
        """
        for hidden in () if update.deletes or has >= Right.ADMIN else _hidden_by(update.ref):
            if hidden not in refs or refs[hidden].oid == (update.peeled or update.new):
                continue
            if why := push(hidden) or (force(hidden) if hidden.startswith("refs/tags/") else ""):
                return f"its name would hide {hidden}, which is {why}"
        return ""

    found = RefusedUpdates({}, {})
    for update in updates:
        if why := push(update.ref) or hides(update):
            found.anyway[update.ref] = why
        elif update.old != ZERO_OID and (why := force(update.ref)):
            forced = update.deletes or update.ref.startswith("refs/tags/")
            (found.anyway if forced else found.if_rewound)[update.ref] = why
    return found


def full_pattern(pattern: str) -> str:
    """Expands a short pattern, such as ``release/*``, to a pattern of branches."""
    return pattern if pattern == "HEAD" or pattern.startswith("refs/") else f"refs/heads/{pattern}"


def _shadow_of(pattern: str) -> str:
    """Returns a pattern for refs that could shadow protected refs. For example, ``refs/release/1`` shadows ``release/1``."""
    namespace, _, short = pattern.removeprefix("refs/").partition("/")
    return f"refs/{short}" if namespace in ("heads", "tags") and "/" in short else ""


def _hidden_by(ref: str) -> tuple[RefName, ...]:
    """Returns the refs that ``ref`` would shadow: those with the same short name and lower precedence."""
    if ref.startswith("refs/tags/"):
        return (RefName(ref.replace("refs/tags/", "refs/heads/", 1)),)
    kinds = () if ref.startswith(STANDARD_NAMESPACES) else ("tags", "heads")
    return tuple(RefName(ref.replace("refs/", f"refs/{kind}/", 1)) for kind in kinds)


def _needs(how: str, names: Sequence[str], who: Who) -> str:
    said = f"protected: {how} needs {' or '.join(names) or 'another rule'}"
    return f"{said}; no SSH key acts as admin, but a rule may name accounts" if who.noun == "key" and "admin" in names else said


def _is(access: Snapshot, who: Who, has: Right, name: str) -> bool:
    """Whether ``name`` matches the client. It can be the name of a role, an account or a group."""
    return has >= RIGHTS[name] if name in RIGHTS else who.holder == name or who.holder in access.members(name)

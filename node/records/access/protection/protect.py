"""Protected refs: who may push to a branch, rewind it, delete it or move a tag.

All rules that match a ref must allow its update, so adding a rule never grants anything. Rules
cannot be bypassed: an admin must change the rule first, and history records that change. The
same holds for the exemption of an import or a restore (``exemptions.py``). A token's or key's ref
limit is enforced like an additional rule.

A repository also inherits the rules of its owner, which only the owner's admins can change. The
owner's rule for ``HEAD`` would be lifted by choosing another default branch, so that choice is
reserved for them too.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from typing import NamedTuple

from msgspec.structs import replace

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, OwnerId, RefName, RepoId
from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.names import INCOMPLETE_PREFIXES, STANDARD_NAMESPACES, TEMPORARY_PREFIXES
from node.protocol.model.refs import Ref, RefTable
from node.records.access.protection.exemptions import is_exempt
from node.records.access.protection.fields import ALLOWING, EVERY_WRITER, Protection
from node.records.access.protection.ref_patterns import lookup
from node.records.access.protection.short_names import (
    branches_hidden_by,
    namesakes,
    refs_hiding,
    tracked_as,
)
from node.records.access.records import protect_of, tag_of
from node.records.access.rules import CLUSTER, RIGHTS, Right, Who, right_of
from node.records.access.state import AccessState

ALWAYS = {"HEAD": Protection(), "refs/tags/*": Protection()}
"""The default rules of every repository.
A repository's own rule for the same pattern replaces the default."""

_UNREADABLE = {"HEAD": Protection((), ()), "refs/*": Protection((), ())}
"""The rules of an owner whose record is unreadable. They are unknown, so they allow nothing."""

_STRICT = "the new commit must contain the current one, so merge or rebase first"
_UNDELETABLE = "a strict rule forbids deleting it, because it could then be created at any commit"
_KEEPS_HEAD = (
    "protected: another branch would become the default, so change the default branch first"
)
_MERGES_ONLY = "it moves only by a merge, so push to another branch and open a pull request"
_KEPT_FOR_REVIEW = (
    "a rule with approvals forbids deleting it, because it could then be created at any commit"
)
_BEGINS_REVIEWED = (
    "it moves only by a merge, so create it at a commit that a reviewed merge has put on a branch "
    "that needs the same approvals, or at the tip of such a default branch; for another commit, "
    "an admin must exempt you with --skip-review"
)
_RESTORING = f"{INCOMPLETE_PREFIXES[0]}restore/"
_NOT_RESTORING = (
    "reserved for gitquorum restore, "
    "in a repository that it has created and that has no other refs yet"
)


class Inherited(NamedTuple):
    """The rules that an owner has set for all of its repositories."""

    owner: OwnerId
    rules: Mapping[str, Protection]

    @property
    def unreadable(self) -> bool:
        return self.rules is _UNREADABLE


class Rule(NamedTuple):
    """A rule that applies to a repository."""

    pattern: str
    protection: Protection
    owner: str = ""
    """The owner from which the rule is inherited.
    It is empty for the repository's own rules and the default ones."""

    @property
    def protected(self) -> str:
        """The first words of a refusal."""
        return f"protected by the rules of {self.owner}" if self.owner else "protected"

    @property
    def reserves_names(self) -> bool:
        """Whether no other ref may take the name of a branch that the rule covers. That holds for
        each rule that an admin has set, unless it allows every writer everything."""
        rule = self.protection
        if rule is ALWAYS.get(self.pattern):
            return False
        is_open = "write" in rule.push and "write" in rule.force
        return not is_open or bool(rule.statuses) or rule.strict or rule.needs_pull_request


class ReviewedMerge(NamedTuple):
    """The merge of a pull request that a rule has required."""

    base: RefName
    result: Oid
    approvals: int
    """How many approvals have counted."""


class RequiredStatus(NamedTuple):
    context: str
    reporters: tuple[str, ...]


class RefusedUpdates(NamedTuple):
    """The reason why each ref's update is refused."""

    anyway: dict[RefName, str]
    if_rewound: dict[RefName, str]
    """Updates that are refused only if the new value does not descend from the old one, which git
    must determine."""
    statuses: dict[RefName, tuple[RequiredStatus, ...]]
    """Updates that are refused unless these contexts are ``success`` on the new commit, which a
    majority must confirm."""


def inherited(access: AccessState, repository: RepoId) -> Inherited:
    """Returns the rules of the present owner of the repository with this ID."""
    return of_owner(access, OwnerId(access.lists.subject(repository).partition("/")[0]))


def of_owner(access: AccessState, owner: OwnerId) -> Inherited:
    owner = OwnerId(access.present_owner(owner))
    record = access.record(owner)
    if record is None and tag_of(owner) in access.unreadable:
        return Inherited(owner, _UNREADABLE)
    return Inherited(owner, protect_of(record))


def rules_of(access: AccessState, repository: RepoId) -> list[Rule]:
    """Returns the rules that apply to the repository with this ID, the inherited ones last."""
    own = {**ALWAYS, **access.repository(repository).protect}
    owner, owner_rules = inherited(access, repository)
    rules = [Rule(pattern, protection) for pattern, protection in own.items()]
    rules += [Rule(pattern, protection, owner) for pattern, protection in owner_rules.items()]
    return rules


def _rules_for(access: AccessState, who: Who, repository: RepoId) -> list[Rule]:
    """Like ``rules_of``, but a rule that the client is exempt from allows admins everything."""
    rules = rules_of(access, repository)
    if not who.exemption:
        return rules
    record = access.repository(repository)

    def applied(rule: Rule) -> Rule:
        if rule.owner or not is_exempt(record, rule.pattern, who.exemption):
            return rule
        lists = {field: (*getattr(rule.protection, field), "admin") for field in ALLOWING}
        return rule._replace(protection=replace(rule.protection, **lists))

    return list(map(applied, rules))


def refused(
    access: AccessState,
    who: Who,
    repository: RepoId,
    head: RefName,
    updates: Iterable[RefUpdate],
    refs: Mapping[RefName, Ref] = frozendict(),
    *,
    from_backup: bool = False,
    merged: RefName | None = None,
    merges: Mapping[Oid, Sequence[ReviewedMerge]] = frozendict(),
) -> RefusedUpdates:
    """Checks a push against the protection rules. ``head`` is the default branch, and ``refs`` are
    the existing refs. ``from_backup`` says whether a restore has created the repository. It matters
    only if ``mentions_restore``. ``merged`` is the base of a pull request that the push merges.
    The rules with approvals have already judged that request. ``merges`` has the merges that have
    brought a commit into a branch which still has it. It matters only for a new branch."""
    rules = _rules_for(access, who, repository)
    found = RefusedUpdates({}, {}, {})
    updates = list(updates)
    applied = partial(_Rules, access, who, repository, head, refs, merged, merges)
    own = applied([rule for rule in rules if not rule.owner])
    own.check(updates, found, who.refs)
    owners = [rule for rule in rules if rule.owner]
    if owners:
        restores = (
            from_backup
            and is_being_restored(refs)
            and right_of(access, who, CLUSTER) >= Right.ADMIN
        )
        checked = list(_not_restored(updates, refs, found, restores=restores))
        applied(owners).check(checked, found)
    return found


def covering(
    access: AccessState, repository: RepoId, head: RefName, refs: Container[RefName], ref: RefName
) -> list[Rule]:
    """Returns the rules that apply to one branch."""
    rules = rules_of(access, repository)
    return [rule for rule in rules if lookup({_pattern(rule, head, refs): "yes"})(ref)]


def present_base(
    access: AccessState, repository: RepoId, head: RefName, refs: Container[RefName], base: RefName
) -> RefName:
    """Returns the branch whose rules vouch for the earlier merges into ``base``. A base that is
    gone, or that no longer needs pull requests, may be a former name of the default branch."""
    rules = covering(access, repository, head, refs, base) if base in refs else []
    return base if any(rule.protection.needs_pull_request for rule in rules) else head


def requires_pull_requests(access: AccessState, repository: RepoId) -> bool:
    return any(rule.protection.needs_pull_request for rule in rules_of(access, repository))


def head_needs_review(access: AccessState, who: Who, repository: RepoId) -> bool:
    """Whether this client may change the default branch only to one with the same tip."""
    has = right_of(access, who, repository)
    rules = (
        rule.protection for rule in _rules_for(access, who, repository) if rule.pattern == "HEAD"
    )
    return any(needs_review(access, who, has, rule) for rule in rules)


def needs_review(access: AccessState, who: Who, has: Right, rule: Protection) -> bool:
    """Whether the rule lets this client move a branch only by the merge of a pull request."""
    return rule.needs_pull_request and not lists_client(access, who, has, rule.skip_review)


def required_of_head(
    access: AccessState, who: Who, repository: RepoId
) -> tuple[RequiredStatus, ...]:
    """Returns the contexts that the tip of a branch needs before this client may make it the
    default branch."""
    has = right_of(access, who, repository)
    rules = (
        rule.protection for rule in _rules_for(access, who, repository) if rule.pattern == "HEAD"
    )
    return tuple(
        each
        for rule in rules
        if not lists_client(access, who, has, rule.bypass)
        for each in required_by(rule)
    )


def required_by(rule: Protection) -> list[RequiredStatus]:
    return [RequiredStatus(context, rule.reporters) for context in rule.statuses or ()]


class _Rules:
    """Applies either a repository's own rules or its owner's to one client."""

    def __init__(
        self,
        access: AccessState,
        who: Who,
        repository: RepoId,
        head: RefName,
        refs: Mapping[RefName, Ref],
        merged: RefName | None,
        merges: Mapping[Oid, Sequence[ReviewedMerge]],
        rules: Sequence[Rule],
    ) -> None:
        self._who = who
        self._head = head
        self._refs = refs
        self._merged = merged
        self._merges = merges
        self._rules = rules
        self._covering = partial(covering, access, repository, head, refs)
        self._owner = OwnerId(rules[0].owner)
        has = right_of(access, who, repository)
        right_to_rules = right_of(access, who, self._owner) if self._owner else has
        self._may_lift = right_to_rules >= Right.ADMIN
        is_among = partial(lists_client, access, who, has)

        def refusals(action: str) -> Iterator[tuple[Rule, str]]:
            for rule in rules:
                names = getattr(rule.protection, action)
                if not is_among(names):
                    yield rule, f"{rule.protected}: {_needs(action, names, who)}"

        self._push = self._lookup(refusals("push"))
        self._force = self._lookup(refusals("force"))

        self._reviewing = [
            (self._lookup([(rule, "yes")]), rule)
            for rule in rules
            if needs_review(access, who, has, rule.protection)
        ]

        checking = [rule for rule in rules if rule.protection.statuses or rule.protection.strict]
        checking = [rule for rule in checking if not is_among(rule.protection.bypass)]
        strict = [rule for rule in checking if rule.protection.strict]
        self._strict = self._lookup((rule, f"{rule.protected}: {_STRICT}") for rule in strict)
        self._kept = self._lookup((rule, f"{rule.protected}: {_UNDELETABLE}") for rule in strict)
        self._required = [(self._lookup([(rule, "yes")]), rule.protection) for rule in checking]

        checks_head = any(rule.pattern == "HEAD" and rule.protection.statuses for rule in checking)
        inherits_head = any(rule.owner and rule.pattern == "HEAD" for rule in rules)
        self._keeps_head = checks_head or (inherits_head and not self._may_lift)

    def check(
        self, updates: Sequence[RefUpdate], found: RefusedUpdates, limit: Sequence[str] = ()
    ) -> None:
        """Adds the updates that these rules, or the credential's ``limit``, refuse."""
        who = self._who
        within = lookup(dict.fromkeys(limit, "yes")) if limit else None

        def push(ref: RefName) -> str:
            if within and not within(ref):
                return (
                    f"not writable with the {who.noun} {who.name}, "
                    f"which is limited to {' '.join(limit)[:200]}"
                )
            return self._push(ref)

        written = {update.ref for update in updates if not update.deletes}
        for update in updates:
            ref = update.ref
            # An admin who could change the rules may hide refs, so restores and imports work.
            hidden = [] if self._may_lift else self._hidden(update)
            why = push(ref) or self._unreviewed(update) or self._hides_reviewed(update)
            for each in hidden:
                barred = push(each) or self._refuses_hiding(ref, each)
                if barred and not why:
                    why = _hides(each, barred)
            why = why or self._shares_name(update, written)
            if not why and update.old != ZERO_OID:
                strict_refusal = self._undeletable if update.deletes else self._strict
                rewound = self._force(ref) or strict_refusal(ref)
                if update.deletes or ref.startswith("refs/tags/"):
                    why = rewound or (_KEEPS_HEAD if self._keeps_head and ref == self._head else "")
                elif rewound:
                    found.if_rewound.setdefault(ref, rewound)
            if why:
                found.anyway.setdefault(ref, why)
            elif self._required and not update.deletes and update.old != update.new:
                for matches, rule in self._required:
                    is_judged = rule.needs_pull_request and (
                        ref == self._merged or self._begins_tested(update, rule)
                    )
                    if rule.statuses and not is_judged and any(map(matches, (ref, *hidden))):
                        found.statuses[ref] = (*found.statuses.get(ref, ()), *required_by(rule))

    def _unreviewed(self, update: RefUpdate) -> str:
        """Returns why a rule with approvals refuses the update, or an empty string."""
        ref = update.ref
        if ref == self._merged or update.old == update.new or ref.startswith(TEMPORARY_PREFIXES):
            return ""
        for matches, rule in self._reviewing:
            if not matches(ref):
                continue
            if update.deletes:
                return f"{rule.protected}: {_KEPT_FOR_REVIEW}"
            if update.old != ZERO_OID:
                return f"{rule.protected}: {_MERGES_ONLY}"
            if not self._may_begin(update, rule.protection):
                return f"{rule.protected}: {_BEGINS_REVIEWED}"
        return ""

    def _may_begin(self, update: RefUpdate, rule: Protection) -> bool:
        """Whether a branch may be created: as one of the repository's first, or at a commit that
        has had at least the same review."""
        if not update.ref.startswith("refs/heads/"):
            return False
        if not has_branches(self._refs):
            return True
        tip = self._refs.get(self._head)
        if tip and tip.oid == update.new and self._is_as_strict(self._head, rule):
            return True
        return any(
            merge.approvals >= (rule.approvals or 0) and self._is_as_strict(merge.base, rule)
            for merge in self._merges.get(update.new, ())
        )

    def _begins_tested(self, update: RefUpdate, rule: Protection) -> bool:
        """Whether the update creates a branch at a commit that has landed on another, under the
        statuses that ``rule`` requires. Those were on a pull request's head, as they will be for
        the new branch."""
        if update.old != ZERO_OID or not update.ref.startswith("refs/heads/"):
            return False
        merges = self._merges.get(update.new, ())
        branches = [merge.base for merge in merges if merge.result == update.new]
        tip = self._refs.get(self._head)
        if tip and tip.oid == update.new:
            branches.append(self._head)
        return any(self._is_as_tested(branch, rule) for branch in branches)

    def _is_as_tested(self, branch: RefName, rule: Protection) -> bool:
        required = {
            context.casefold()
            for each in self._trusted_rules(branch)
            if rule.reporters in (EVERY_WRITER, each.reporters)
            if set(each.bypass) <= set(rule.bypass)
            for context in each.statuses or ()
        }
        return required.issuperset(map(str.casefold, rule.statuses or ()))

    def _trusted_rules(self, branch: RefName) -> list[Protection]:
        """A repository's admin could add a rule to an unreviewed branch, so an owner trusts only
        its own rules."""
        return [each.protection for each in self._covering(branch) if each.owner or not self._owner]

    def _is_as_strict(self, branch: RefName, rule: Protection) -> bool:
        """Whether the branch needs at least the review that ``rule`` requires."""
        return any(
            each.approvals is not None
            and each.approvals >= (rule.approvals or 0)
            and rule.approvers in (EVERY_WRITER, each.approvers)
            and (each.code_owners or not rule.code_owners)
            and set(each.skip_review) <= set(rule.skip_review)
            for each in self._trusted_rules(branch)
        )

    def _shares_name(self, update: RefUpdate, written: Container[RefName]) -> str:
        """Keeps a protected branch and a ref that would hide it from existing together. A tag at
        the branch's tip is refused too, because it stays behind when the branch moves.

        The first branches are exempt, and so is an unfinished import or restore, which must not
        lose a ref. ``shown_refs.py`` deals with the pairs that exist nevertheless.
        """
        ref = update.ref
        is_branch = ref.startswith("refs/heads/")
        if update.deletes or (is_branch and update.old != ZERO_OID):
            return ""
        if is_branch:
            hiding = next(filter(self._refs.__contains__, refs_hiding(ref)), None)
            if hiding and self._reserved(ref) and not self._is_being_filled:
                advice = "choose another name, or ask an admin to delete that ref"
                return f"{self._reserved(ref)}: {hiding} would hide it, so {advice}"
            return ""
        for branch in branches_hidden_by(ref):
            if (branch not in self._refs and branch not in written) or self._is_being_filled:
                continue
            if self._reserved(branch):
                return _hides(branch, f"{self._reserved(branch)}: choose another name")
            if self._force(branch) and not self._may_lift:
                return _hides(branch, self._force(branch))
        return ""

    @cached_property
    def _is_being_filled(self) -> bool:
        is_marked = any(_has_marker(self._refs, prefix) for prefix in INCOMPLETE_PREFIXES)
        return is_marked or not has_branches(self._refs)

    @cached_property
    def _reserved(self) -> Callable[[RefName], str]:
        return self._lookup((rule, rule.protected) for rule in self._rules if rule.reserves_names)

    def _hides_reviewed(self, update: RefUpdate) -> str:
        """An exemption from review must be explicit, so this binds admins too, except in the push
        that creates the first branches."""
        if not self._reviewing or (self._may_lift and not has_branches(self._refs)):
            return ""
        for hidden in self._hidden(update):
            for matches, rule in self._reviewing:
                if matches(hidden):
                    return _hides(hidden, f"{rule.protected}: {_MERGES_ONLY}")
        return ""

    def _refuses_hiding(self, ref: RefName, hidden: RefName) -> str:
        """Hiding a tag replaces it, and a name such as ``origin/main`` can rewind a branch in every
        clone. Both need the right to force."""
        if hidden == tracked_as(ref, self._head):
            return self._force(hidden) or self._strict(hidden)
        return self._force(hidden) if hidden.startswith("refs/tags/") else ""

    def _undeletable(self, ref: RefName) -> str:
        return "" if ref.startswith(TEMPORARY_PREFIXES) else self._kept(ref)

    def _hidden(self, update: RefUpdate) -> list[RefName]:
        """Returns the refs whose short name the update would shadow, which counts as moving them.

        Release scripts often name a tag after a branch. Anyone may do that if the tag points to the
        branch's tip. A name such as ``origin/main`` has no such use, and would keep clones from
        seeing the branch's later commits.
        """
        if update.deletes:
            return []
        existing = (name for name in namesakes(update.ref, self._head) if name in self._refs)
        target = update.peeled or update.new
        hidden = [name for name in existing if self._refs[name].oid != target]
        tracked = tracked_as(update.ref, self._head)
        return [*hidden, tracked] if tracked else hidden

    def _lookup(self, values: Iterable[tuple[Rule, str]]) -> Callable[[RefName], str]:
        """Returns a function that maps a ref to the value of a rule that covers it, or to an empty
        string."""
        by_pattern = {_pattern(rule, self._head, self._refs): value for rule, value in values}
        if not by_pattern:
            return lambda ref: ""
        direct = lookup(by_pattern)
        shadows = {_shadow_of(pattern): value for pattern, value in by_pattern.items()}
        shadowed = lookup({shadow: value for shadow, value in shadows.items() if shadow})

        def value_of(ref: RefName) -> str:
            value = direct(ref)
            if value or ref.startswith(STANDARD_NAMESPACES):
                return value
            return shadowed(ref)

        return value_of


def _pattern(rule: Rule, head: RefName, refs: Container[RefName]) -> str:
    """Resolves ``HEAD``. While the default branch does not exist, any new branch may become it.
    An inherited rule, or one that requires statuses or reviews, then covers them all."""
    if rule.pattern != "HEAD":
        return rule.pattern
    is_demanding = rule.protection.statuses or rule.protection.needs_pull_request
    if head not in refs and (rule.owner or is_demanding):
        return "refs/heads/*"
    return head


def has_branches(refs: Mapping[RefName, Ref]) -> bool:
    if isinstance(refs, RefTable):
        return refs.branches > 0
    return any(ref.startswith("refs/heads/") for ref in refs)


def mentions_restore(updates: Iterable[RefUpdate], refs: Mapping[RefName, Ref]) -> bool:
    """Whether the repository has a restore's marker, or the push has one."""
    return _has_marker(refs) or any(each.ref.startswith(_RESTORING) for each in updates)


def _has_marker(refs: Mapping[RefName, Ref], prefix: str = _RESTORING) -> bool:
    return isinstance(refs, RefTable) and RefName(prefix.removesuffix("/")) in refs.folders


def is_being_restored(refs: Mapping[RefName, Ref]) -> bool:
    """Whether a repository that a restore has created is still unfinished. A restore writes its
    marker before any other ref that clients see, and removes it last, so a marker that is pushed
    later is not its own."""
    return _has_marker(refs) or all(map(is_metadata, refs))


def _not_restored(
    updates: Sequence[RefUpdate],
    refs: Mapping[RefName, Ref],
    found: RefusedUpdates,
    *,
    restores: bool,
) -> Iterator[RefUpdate]:
    """Omits what ``gitquorum restore`` writes: its markers, and new refs while those exist. Saved
    refs may be older than the owner's rules, and lifting the rules would expose the owner's other
    repositories. Other pushes may only delete a marker."""
    for each in updates:
        if not each.ref.startswith(_RESTORING):
            if not (restores and _has_marker(refs) and each.old == ZERO_OID):
                yield each
        elif not (restores or each.deletes):
            found.anyway[each.ref] = _NOT_RESTORING


def full_pattern(pattern: str) -> str:
    """Expands a short pattern, such as ``release/*``, to a pattern of branches."""
    return pattern if pattern == "HEAD" or pattern.startswith("refs/") else f"refs/heads/{pattern}"


def _shadow_of(pattern: str) -> str:
    """Returns a pattern for refs that could shadow protected refs. For example, ``refs/release/1``
    shadows ``release/1``.

    A rule for all branches or all tags has no such pattern, because it would cover every other
    namespace, such as ``refs/ci/``.
    """
    namespace, _, short = pattern.removeprefix("refs/").partition("/")
    return f"refs/{short}" if namespace in ("heads", "tags") and "/" in short else ""


def _hides(ref: RefName, refusal: str) -> str:
    return f"its name would hide {ref}, which is {refusal}"


def _needs(how: str, names: Sequence[str], who: Who) -> str:
    reason = f"{how} needs {' or '.join(names) or 'another rule'}"
    if who.noun == "key" and "admin" in names:
        reason += "; no SSH key acts as admin, but a rule may name accounts"
    return reason


def lists_client(access: AccessState, who: Who, has: Right, names: Iterable[str]) -> bool:
    """Whether one of the names matches the client.
    Each can be the name of a role, an account or a group."""
    return any(
        has >= RIGHTS[name] if name in RIGHTS else _is(access, who, access.present_owner(name))
        for name in names
    )


def _is(access: AccessState, who: Who, owner: str) -> bool:
    return who.holder == owner or access.role_among(access.members(owner), who.holder) is not None

"""Lists what keeps a pull request from being merged. Every answer and the merge itself use this.

An approval counts if its author could read all that will land, and has brought none of it into the
request. So it survives other merges and a clean rebase, and nothing that changes the result. Rights
are those of now.

A guest may read neither a repository's rules nor its pushes. A judgment for a guest has the same
outcome, and gives no reason that would reveal those.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from node.protocol.model.ids import Oid, RepoId
from node.records.access.merge_settings import merge_settings
from node.records.access.protection.fields import EVERY_WRITER
from node.records.access.protection.protect import Rule, lists_client
from node.records.access.rules import Who, is_guest, right_of
from node.records.access.state import AccessState
from node.records.pulls import people
from node.records.pulls.commits import REBASED_MAX, Assessment, Diff
from node.records.pulls.owners import wording
from node.records.pulls.owners.approvals import Approval, Needs, Owners
from node.records.pulls.records import Method, OwnedPaths, Pull, Review, Size


class Requirement(Enum):
    """The kind of an unmet requirement. The most basic kinds come first."""

    CLOSED = "closed"
    BRANCH = "branch"
    """The head or the base branch was deleted."""
    NOTHING_TO_MERGE = "nothing-to-merge"
    CONFLICT = "conflict"
    METHOD = "method"
    """The repository does not allow the method that was asked for."""
    DRAFT = "draft"
    VETO = "veto"
    APPROVALS = "approvals"
    OWNERS = "owners"
    BEHIND = "behind"
    RELEASE = "release"
    """CI must build the proposal, and no writer has released its head for that."""
    STATUSES = "statuses"
    LOCK = "lock"
    MERGER = "merger"
    """The client is the author of the proposal."""


_UNMAPPED = (
    "Another approving review is required, because an approver might be the contributor whom the "
    "import has not mapped to an account. Alternatively, open a new pull request for the change"
)


class Unmet(NamedTuple):
    requirement: Requirement
    reason: str
    """What is missing, and what to do."""
    brief: str = ""
    """The reason without the approvals that do not count, for a page that lists those itself."""


@dataclass(frozen=True, slots=True)
class MergeFacts:
    """Everything on which the judgment of a pull request depends, except the rights."""

    repository: RepoId
    pull: Pull
    base: Oid | None
    head: Oid | None
    """The branches' tips, or ``None`` for a deleted branch."""
    assessment: Assessment | None
    """It is ``None`` only if the pull request is closed, or a branch is missing."""
    rules: Sequence[Rule]
    """The rules that cover the base branch."""
    lacking_statuses: str
    """Why the head fails the statuses that the rules require of this client."""
    is_passing: bool
    """Whether all of the head's statuses are successes, including those that no rule requires."""
    makers: Mapping[str, people.Makers]
    """Who has made each of the repository's credentials that are among the pushers."""
    method: Method | None
    """Without a method, the allowed one that needs the least is judged."""
    lock: str = ""
    """Why a lock will stop this client's merge. The merge's own push finds that out too."""
    is_head_protected: bool = False
    """Whether a rule keeps this writer from pushing to the head branch, and so from updating it."""
    head_rules: Sequence[Rule] = ()
    """The rules that cover the head branch."""
    needs_release: bool = False
    """Whether a held proposal lacks statuses, or would get a candidate."""


class Judgment(NamedTuple):
    unmet: Sequence[Unmet]
    approvers: tuple[str, ...] = ()
    """The accounts whose approvals count."""
    ignored: Mapping[int, str] = {}
    """Why an approval does not count, by the review's ID."""
    is_exempt: bool = False
    """Whether approvals are missing that this client may do without."""
    is_passing: bool = True
    """As in ``MergeFacts``. A status that no rule requires does not block the merge."""
    must_fast_forward: bool = False
    """Whether a rule wants its statuses on the very commit that lands."""
    owned: tuple[Approval, ...] = ()
    """The changed paths that have owners, if a rule requires those. A guest gets none."""
    lacks_owners_file: bool = False
    """Whether a rule requires code owners, but no file applies. A guest is not told."""

    @property
    def lacks_review(self) -> bool:
        """Whether an approval is missing that this client cannot do without."""
        kinds = (Requirement.APPROVALS, Requirement.OWNERS)
        return any(each.requirement in kinds for each in self.unmet)

    @property
    def owners(self) -> tuple[OwnedPaths, ...]:
        """What the evidence keeps of ``owned``."""
        return wording.evidence_of(self.owned)


def judge(access: AccessState, who: Who, facts: MergeFacts) -> Judgment:
    """Judges a merge by the client ``who``."""
    pull = facts.pull
    if obstacle := _obstacle(facts):
        is_conflict = obstacle.requirement is Requirement.CONFLICT
        if is_conflict and people.is_withheld(access, who, facts.repository, pull):
            obstacle = Unmet(Requirement.CONFLICT, f"Git cannot merge this into {pull.base}")
        return Judgment([obstacle])
    assert facts.assessment is not None

    unmet = []
    settings = merge_settings(access, facts.repository)
    if facts.method and (refusal := settings.refusal(facts.method)):
        unmet.append(Unmet(Requirement.METHOD, refusal))
    if pull.draft:
        unmet.append(
            Unmet(Requirement.DRAFT, "The pull request is still a draft: mark it as ready")
        )
    verdicts = standing_verdicts(access, pull)
    unmet += [
        _veto(access, facts, each) for each in verdicts if each.verdict == "changes_requested"
    ]

    has = right_of(access, who, facts.repository)
    for_guest = is_guest(access, who.holder, facts.repository)
    binding = [
        rule for rule in facts.rules if not lists_client(access, who, has, rule.protection.bypass)
    ]
    must_fast_forward = any(
        rule.protection.statuses and not rule.protection.needs_pull_request for rule in binding
    )
    easiest = ("rebase", "squash", "merge") if must_fast_forward else ("squash", "merge", "rebase")
    method = facts.method or min(settings.methods, key=easiest.index)
    approvals = [each for each in verdicts if each.verdict == "approved"]
    ignored = {each.id: why for each in approvals if (why := _flaw(access, facts, each, method))}
    if for_guest:
        ignored = dict.fromkeys(ignored, "only people with a role in the repository can see why")
    approvers = tuple(
        people.present(access, each.author) for each in approvals if each.id not in ignored
    )

    owned = _owned(access, facts, approvers, people.login_of(who))
    without_owners = _missing_owners(facts, owned, ignored, method, for_guest=for_guest)

    is_exempt = False
    is_behind = facts.base not in facts.assessment.forks
    for rule in facts.rules:
        if not rule.protection.needs_pull_request:
            continue
        missing = _missing_approvals(access, facts, rule, approvers, for_guest=for_guest)
        if rule.protection.approvals and not missing:
            missing = _missing_author(access, who, pull, approvers)
        lacking = []
        if missing:
            reason = missing if for_guest else "; ".join([missing, *ignored.values()])
            lacking.append(Unmet(Requirement.APPROVALS, reason, missing))
        elif _relies_on_suspect(access, who, facts, rule, approvers, method):
            lacking.append(Unmet(Requirement.APPROVALS, _UNMAPPED))
        if rule.protection.code_owners and without_owners:
            lacking.append(without_owners)
        if lacking and lists_client(access, who, has, rule.protection.skip_review):
            is_exempt = True
        else:
            unmet += lacking
        if rule.protection.strict and is_behind and rule in binding:
            unmet.append(Unmet(Requirement.BEHIND, _behind(facts)))
    if must_fast_forward and not (method == "rebase" and facts.assessment.can_fast_forward):
        unmet.append(Unmet(Requirement.BEHIND, _only_fast_forward(pull, settings.methods)))
    if facts.needs_release:
        reason = f"Checks wait until a writer releases {pull.head_oid[:7]} for building"
        unmet.append(Unmet(Requirement.RELEASE, reason))
    if facts.lacking_statuses:
        which = "" if for_guest else f": {facts.lacking_statuses}"
        unmet.append(Unmet(Requirement.STATUSES, f"The head lacks required statuses{which}"))
    if facts.lock:
        unmet.append(Unmet(Requirement.LOCK, facts.lock))
    if refusal := people.why_not_merger(access, who, pull):
        unmet.append(Unmet(Requirement.MERGER, refusal))
    unmet = list(dict.fromkeys(unmet))
    return Judgment(
        unmet,
        approvers,
        ignored,
        is_exempt,
        facts.is_passing,
        must_fast_forward,
        owned=() if for_guest else owned,
        lacks_owners_file=(
            not for_guest and _requires_owners(facts.rules) and not facts.assessment.ownership.file
        ),
    )


def allowed_methods(access: AccessState, who: Who, facts: MergeFacts, size: Size) -> list[Method]:
    """Returns the methods for which this client meets every requirement."""
    methods = possible_methods(access, facts, size)
    return [each for each in methods if not judge(access, who, replace(facts, method=each)).unmet]


def possible_methods(access: AccessState, facts: MergeFacts, size: Size) -> list[Method]:
    """Returns the methods that the repository allows, and that can handle so many commits."""
    methods = merge_settings(access, facts.repository).methods
    return [each for each in methods if each != "rebase" or not _is_too_long_to_rebase(facts, size)]


def _is_too_long_to_rebase(facts: MergeFacts, size: Size) -> bool:
    """A fast-forward copies no commits, so it has no limit."""
    can_fast_forward = facts.assessment is not None and facts.assessment.can_fast_forward
    return size.commits > REBASED_MAX and not can_fast_forward


def needs_squash(access: AccessState, who: Who, facts: MergeFacts) -> bool:
    """Whether the approvals suffice for a squash, but not for a method that lands the commits."""

    def is_approved(method: Method) -> bool:
        return not judge(access, who, replace(facts, method=method)).lacks_review

    found = facts.assessment
    has_more = bool(found and (found.outgrown or found.undone.owned or found.undone.is_too_large))
    may_squash = "squash" in merge_settings(access, facts.repository).methods
    return has_more and may_squash and is_approved("squash") and not is_approved("merge")


def _behind(facts: MergeFacts) -> str:
    needed = f"The branch {facts.pull.head} must contain the tip of {facts.pull.base}"
    if facts.is_head_protected:
        return f"{needed}, but is protected: use the merge queue, or propose an updated copy of it"
    return f"{needed}: update it"


def _on_a_copy(facts: MergeFacts) -> str:
    """Completes the advice to change the head branch, for a client that cannot push there."""
    if not facts.is_head_protected:
        return ""
    return f". The branch {facts.pull.head} is protected, so do that on a copy, and propose it"


def _only_fast_forward(pull: Pull, methods: Sequence[Method]) -> str:
    """Explains a rule without approvals, which wants its statuses on the branch's new commit."""
    rule = f"A rule requires statuses on the very commit that {pull.base} moves to"
    if "rebase" not in methods:
        return f"{rule}, and the method rebase is not allowed: use the merge queue"
    return (
        f"{rule}, so only a "
        "fast-forward can land: rebase the branch, and use the method rebase. With "
        "the option --approvals 0, the rule judges the pull request's head instead"
    )


def standing_verdicts(access: AccessState, pull: Pull) -> list[Review]:
    """Returns each reviewer's latest verdict, unless it was dismissed. A comment changes none."""
    latest = {
        people.present(access, review.author): review
        for review in pull.reviews
        if review.verdict != "commented"
    }
    return [review for review in latest.values() if review.dismissal is None]


def approved_diffs(access: AccessState, pull: Pull) -> list[Diff]:
    """Returns the diffs that the assessment must apply to the base."""
    approvals = (each for each in standing_verdicts(access, pull) if each.verdict == "approved")
    return list(dict.fromkeys(Diff(each.fork, each.head) for each in approvals if each.fork))


def _obstacle(facts: MergeFacts) -> Unmet | None:
    """Returns why there is no result that anybody could approve."""
    pull = facts.pull
    if pull.state == "merged":
        return Unmet(Requirement.CLOSED, "The pull request is already merged")
    if pull.state == "closed":
        return Unmet(Requirement.CLOSED, "The pull request is closed: reopen it first")
    if facts.head is None:
        reason = f"The branch {pull.head} was deleted: push it again, or close the pull request"
        return Unmet(Requirement.BRANCH, reason)
    if facts.base is None:
        reason = (
            f"The base branch {pull.base} was deleted: choose another, or close the pull request"
        )
        return Unmet(Requirement.BRANCH, reason)
    assert facts.assessment is not None
    if facts.head in facts.assessment.forks:
        reason = (
            f"The base {pull.base} already has every commit of {pull.head}: close the pull request"
        )
        return Unmet(Requirement.NOTHING_TO_MERGE, reason)
    if not facts.assessment.tree:
        advice = _on_a_copy(facts) if facts.assessment.forks else ""
        return Unmet(Requirement.CONFLICT, facts.assessment.obstacle + advice)
    return None


def _veto(access: AccessState, facts: MergeFacts, review: Review) -> Unmet:
    name = people.present(access, review.author)
    if people.may_write(access, name, facts.repository):
        way_out = "who must approve, unless an admin dismisses that"
    else:
        way_out = "who can no longer approve: ask an admin to dismiss that review"
    return Unmet(Requirement.VETO, f"Changes are requested by {name}, {way_out}")


def why_never_counted(access: AccessState, facts: MergeFacts, name: str) -> str:
    """Returns why no approval by this account would count, or an empty string."""
    pull = facts.pull
    if why := people.disqualification(access, pull, name, facts.repository, facts.makers):
        return f"{name} {why}"
    if not _is_listed(access, facts, name) and not _may_own(access, facts, name):
        return f"the rule does not list {name} among the approvers"
    return ""


def _flaw(access: AccessState, facts: MergeFacts, approval: Review, method: Method) -> str:
    """Returns why an approval does not count, or an empty string."""
    assert facts.assessment is not None
    pull = facts.pull
    name = people.present(access, approval.author)
    seen = Diff(approval.fork, approval.head)
    if why := why_never_counted(access, facts, name):
        return why
    if pull.pushed_oid != facts.head:
        author = people.present(access, pull.author)
        if people.may_write(access, author, facts.repository):
            way_out = f"{author} must push to it, or close and reopen the pull request"
        else:
            way_out = (
                "close this pull request, whose author can no longer write, and open a new one"
            )
        return f"it is not known whether {name} has pushed to {pull.head}, so {way_out}"
    if approval.base != pull.base:
        return f"{name} has approved a merge into {approval.base}, and must review again"
    if not approval.fork and approval.head == facts.head:
        return f"{pull.base} has moved, which has changed the diff, so {name} must review again"
    if seen in facts.assessment.gone:
        return f"the commit that {name} has approved is gone, so {name} must review again"
    if seen in facts.assessment.displaced:
        update = "" if facts.base in facts.assessment.forks else "update the branch, and "
        return (
            f"{pull.base} has moved a file, so the merge changes a path that {name} has not seen; "
            f"{update}ask for a new review{_on_a_copy(facts) if update else ''}"
        )
    if seen in facts.assessment.outgrown and method != "squash":
        may_squash = "squash" in merge_settings(access, facts.repository).methods
        other_way = "squash the pull request, or " if may_squash else ""
        return (
            f"the commits have files that were not there when {name} approved "
            f"{approval.head[:12]}; {other_way}ask for a new review"
        )
    if seen in facts.assessment.equal:
        return ""
    if approval.head == facts.head and len(facts.assessment.forks) > 1:
        return (
            f"the branches have several merge bases, so the result is not the diff that {name} has "
            f"approved; merge {pull.base} into {pull.head}, and ask for a new review"
            f"{_on_a_copy(facts)}"
        )
    return f"the result has changed since {name} approved {approval.head[:12]}"


def _is_listed(access: AccessState, facts: MergeFacts, approver: str) -> bool:
    """Whether a rule that wants approvals accepts this approver, or there is no such rule."""
    lists = [rule.protection.approvers for rule in facts.rules if rule.protection.approvals]
    return not lists or any(
        people.is_approver(access, approver, facts.repository, listed) for listed in lists
    )


def _requires_owners(rules: Sequence[Rule]) -> bool:
    return any(rule.protection.needs_owners for rule in rules)


def _owners(access: AccessState, facts: MergeFacts, merger: str) -> Owners:
    def may_approve(name: str) -> bool:
        return not people.disqualification(access, facts.pull, name, facts.repository, facts.makers)

    return Owners(access, facts.repository, _sole_author(access, facts, merger), may_approve)


def _sole_author(access: AccessState, facts: MergeFacts, merger: str) -> str | None:
    """Returns the author, unless somebody else may have brought a commit into the pull request."""
    pull = facts.pull
    contributors = (*pull.pushers, *pull.importers)
    if not all(people.is_among(access, each, [pull.author]) for each in contributors):
        return None
    if pull.is_base_unconfirmed and not people.is_among(access, merger, [pull.author]):
        return None
    # The reviewed merges into the head branch have no pusher, so they must have needed the owners.
    takes_merges = any(rule.protection.needs_pull_request for rule in facts.head_rules)
    if takes_merges and not _requires_owners(facts.head_rules):
        return None
    return pull.author


def _may_own(access: AccessState, facts: MergeFacts, name: str) -> bool:
    """An owner's approval counts for its paths, although a rule lists other approvers. Without an
    assessment, anybody may be an owner."""
    if not _requires_owners(facts.rules):
        return False
    owned = _owned(access, facts, [name], merger=name)
    return not facts.assessment or any(
        each.approvers and each.needs is not Needs.ANYBODY for each in owned
    )


def _owned(
    access: AccessState, facts: MergeFacts, approvers: Sequence[str], merger: str
) -> tuple[Approval, ...]:
    if not (facts.assessment and _requires_owners(facts.rules)):
        return ()
    owners = _owners(access, facts, merger)
    approvals = owners.approvals(facts.assessment.ownership, approvers)
    if facts.method != "squash":
        undone = owners.approvals(facts.assessment.undone, approvers)
        approvals += [each._replace(is_undone=True) for each in undone]
    return tuple(approvals)


def _missing_owners(
    facts: MergeFacts,
    owned: Sequence[Approval],
    ignored: Mapping[int, str],
    method: Method,
    *,
    for_guest: bool,
) -> Unmet | None:
    assert facts.assessment is not None
    ownership = facts.assessment.ownership
    lands_commits = method != "squash"
    needed = (each for each in owned if lands_commits or not each.is_undone)
    lacking = [each for each in needed if not each.approvers]
    undoes_too_much = lands_commits and facts.assessment.undone.is_too_large
    if not (lacking or ownership.is_too_large or undoes_too_much):
        return None
    if for_guest:
        return Unmet(Requirement.OWNERS, wording.REQUIRED)
    if ownership.is_too_large:
        return Unmet(Requirement.OWNERS, wording.TOO_LARGE)
    if undoes_too_much:
        return Unmet(Requirement.OWNERS, wording.TOO_MUCH_UNDONE)
    reason = "; ".join([wording.missing(lacking), *ignored.values()])
    return Unmet(Requirement.OWNERS, reason, wording.REQUIRED)


def _missing_approvals(
    access: AccessState, facts: MergeFacts, rule: Rule, approvers: Sequence[str], *, for_guest: bool
) -> str:
    """Renovate recognizes this refusal by the words "approving review"."""
    wanted = rule.protection.approvals or 0
    listed = rule.protection.approvers
    counted = [
        name for name in approvers if people.is_approver(access, name, facts.repository, listed)
    ]
    if len(counted) >= wanted:
        return ""
    reviews = "1 approving review is" if wanted == 1 else f"{wanted} approving reviews are"
    if for_guest:
        return f"At least {reviews} required, and the pull request has {len(counted)}"
    whose = "" if listed == EVERY_WRITER else f" from {' or '.join(listed) or 'nobody'}"
    by_owner = f" by the rules of {rule.owner}" if rule.owner else ""
    return f"At least {reviews} required{whose}{by_owner}, and the pull request has {len(counted)}"


def _missing_author(access: AccessState, who: Who, pull: Pull, approvers: Sequence[str]) -> str:
    """A new base can bring in what the approver has pushed to the former one. A single approval
    then shows only one person's consent, until the author has proposed that change too."""
    if not pull.is_base_unconfirmed or len(approvers) > 1:
        return ""
    if people.is_among(access, people.login_of(who), [pull.author]):
        return ""
    author = people.present(access, pull.author)
    merges = "" if pull.proposal else "merges the pull request or "
    return (
        f"The base was changed without {author}, so a second approving review is required, "
        f"unless {author} {merges}asks for a review again"
    )


def _relies_on_suspect(
    access: AccessState,
    who: Who,
    facts: MergeFacts,
    rule: Rule,
    approvers: Sequence[str],
    method: Method,
) -> bool:
    """A contributor whom an import has not mapped may have any account here. So the rule must be
    met whichever approver that is."""
    if not people.has_unmapped_contributor(facts.pull):
        return False
    for suspect in approvers:
        others = [name for name in approvers if name != suspect]
        if _missing_approvals(access, facts, rule, others, for_guest=True):
            return True
        if rule.protection.code_owners:
            supposed = replace(facts, pull=people.as_if_mapped_to(facts.pull, suspect))
            owned = _owned(access, supposed, others, people.login_of(who))
            if _missing_owners(supposed, owned, {}, method, for_guest=True):
                return True
    return False

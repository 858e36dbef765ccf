"""What docs/reference/pull-requests.md promises. It imports nothing of the product.

The manual leaves open whether some pushes still count, such as one that was undone. The model
therefore has two bounds: who surely cannot approve, and who possibly cannot. A merge must be
refused under the first, and must succeed under the second.
"""

from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import NamedTuple

MAIN = "main"
DEVELOP = "develop"
GROUP = "leads"
CODEOWNERS = "CODEOWNERS"
OWNED = "docs/"
"""The group owns this folder and ``CODEOWNERS`` in each commit that has that file."""
CANDIDATES = "gh-readonly-queue/"


def is_owned(path):
    return path.startswith((OWNED, CODEOWNERS))


@dataclass(eq=False)
class Person:
    """People are compared by identity, so a new login changes nothing."""

    login: str
    role: str
    is_disabled: bool = False
    is_lead: bool = False
    renames: int = 0

    @property
    def may_write(self):
        return self.role != "read" and not self.is_disabled

    def is_among(self, names):
        matches = {"write": self.may_write, "admin": self.role == "admin", GROUP: self.is_lead}
        return any(matches[name] for name in names)

    @property
    def answerable(self):
        """Who answers for this client's pushes."""
        return self

    @property
    def suspects(self):
        """Who may be held to answer for them."""
        return {self}


@dataclass(eq=False, kw_only=True)
class Token(Person):
    """A token of the repository. It acts like a writer, but neither opens nor approves."""

    maker: Person
    namesakes: set
    """The makers of all tokens that have had this name, or will have it."""

    @property
    def answerable(self):
        return self.maker

    @property
    def suspects(self):
        return self.namesakes


@dataclass
class Rule:
    approvals: int = 1
    approvers: tuple = ("write",)
    push: tuple = ("write",)
    strict: bool = False
    bypass: tuple = ()
    skip_review: tuple = ()
    statuses: tuple | None = None
    code_owners: bool = False


class Move(NamedTuple):
    old: str | None
    new: str | None
    client: Person
    updated: Request | None = None
    """The request whose branch the server has updated with this move."""
    is_reviewed: bool = False
    """Whether this is the merge of an approved request into a protected branch."""

    @property
    def by(self):
        return self.client.answerable


class Moment(NamedTuple):
    """How often a request had got another base, and how often that base had moved."""

    base_changes: int
    base_moves: int


@dataclass
class Review:
    id: int
    by: Person
    approves: bool
    base: str
    fork: str
    reading: object
    """What the reviewer was shown. The model uses only the ends of that diff."""
    at: Moment
    is_doubtful: bool = False
    """Whether the server may take it for the approval of an earlier diff."""
    is_dismissed: bool = False

    @property
    def head(self):
        return self.reading.head


@dataclass(eq=False)
class Request:
    number: int
    author: Person
    head: str
    base: str
    opened_after: int
    """How often the branch had moved when the request was opened."""
    opened_at: Moment
    state: str = "open"
    is_draft: bool = False
    is_held: bool = False
    """Whether it is a proposal whose head nobody has released."""
    has_unmapped: bool = False
    """Whether an import has named a contributor without an account, who could be anybody."""
    reviews: list = field(default_factory=list)
    contributors: set = field(default_factory=set)
    """Who has brought commits in before the request was opened, or with a change of its base."""
    suspects: set = field(default_factory=set)
    """The clients that have possibly done so."""
    added_by_base: dict = field(default_factory=lambda: defaultdict(set))
    """The commits that each person has added by changing the base."""
    base_changes: int = 0
    updaters: set = field(default_factory=set)
    proposed_base: str | None = None
    """The base that the author has chosen or confirmed, unless it has changed since."""

    @property
    def verdicts(self):
        latest = {review.by: review for review in self.reviews}
        return [review for review in latest.values() if not review.is_dismissed]

    def approvals_of(self, head, by):
        return [
            each for each in self.reviews if each.approves and (each.by, each.head) == (by, head)
        ]


class Judgment(NamedTuple):
    surely: set
    """The kinds of requirements that are unmet."""
    possibly: set
    situations: tuple = ()
    """What has decided the case. A run counts these, to show what it has covered."""


class Model:
    def __init__(self, git, people, root):
        self.git = git
        self.people = people
        self.rules = {MAIN: Rule()}
        """The rule of each protected branch."""
        self.tips = {MAIN: root}
        self.moves = defaultdict(list)
        self.requests = []
        self.originals = {}
        """The tip from which each clean rebase, squash or update was made."""
        self.statuses = {}
        """The state that CI has last reported on each commit."""

    def move(self, branch, new, by, updated=None, *, is_reviewed=False):
        self.moves[branch].append(Move(self.tips.pop(branch, None), new, by, updated, is_reviewed))
        if new:
            self.tips[branch] = new
        if updated:
            updated.updaters.add(by)

    def may_push(self, person, branch, new):
        """Whether this person may move a branch in any way other than by merging a request."""
        rule = self.rules.get(branch)
        if not person.may_write or rule is None:
            return person.may_write
        if not (new and person.is_among(rule.push) and person.is_among(rule.skip_review)):
            return False
        if self._lacks_statuses(rule, person, new):
            return False
        if self.git.contains(new, self.tips[branch]):
            return True
        return person.role == "admin" and not _is_strict(rule, person)

    def _lacks_statuses(self, rule, person, commit):
        is_bound = rule.statuses and not person.is_among(rule.bypass)
        return is_bound and self.statuses.get(commit) != "success"

    def may_merge_into(self, person, base):
        return person.may_write and person.is_among(self.rules.get(base, Rule()).push)

    def may_propose(self, head, base):
        if head not in self.tips or base not in self.tips:
            return False
        if any((each.head, self.base_of(each)) == (head, base) for each in self.open_requests()):
            return False
        return not self.git.contains(self.tips[base], self.tips[head])

    def open_requests(self):
        return [each for each in self.requests if each.state == "open"]

    def open(self, number, author, head, base):
        now = Moment(0, len(self.moves[base]))
        request = Request(
            number, author, head, base, len(self.moves[head]), now, proposed_base=base
        )
        request.contributors = self._pushers_since_base(request)
        self.note_earlier_pushes(request)
        self.requests.append(request)
        return request

    def base_of(self, request):
        """A base that was merged and deleted gives way to the branch that it was merged into."""
        merged_into = {each.head: each.base for each in self.requests if each.state == "merged"}
        base = request.base
        while request.state == "open" and base not in self.tips and base in merged_into:
            base = merged_into.pop(base)
        return base if base in self.tips else request.base

    def note_write(self, request):
        """A write to a request makes its present base permanent."""
        self._set_base(request, self.base_of(request))

    def change_base(self, request, base, by):
        former = self.tips.get(self.base_of(request))
        head = self.tips[request.head]
        proposed = self.git.between(former, head) if former else []
        added = set(self.git.between(self.tips[base], head)) - set(proposed)
        if added:
            request.contributors.add(by.answerable)
            request.added_by_base[by.answerable] |= added
            request.suspects.add(by)
        self.note_write(request)
        self._set_base(request, base)
        request.contributors |= self._pushers_since_base(request)
        self.note_earlier_pushes(request)
        self.confirm_base(request, by)

    def confirm_base(self, request, by):
        if by is request.author:
            request.proposed_base = request.base

    def _set_base(self, request, base):
        if base != request.base:
            request.base = base
            request.base_changes += 1
            request.proposed_base = None
            for updater in request.updaters:
                request.contributors.add(updater.answerable)
                request.suspects.add(updater)

    def note_review(self, request, identifier, by, reading, *, approves, names_commit):
        """The server cannot know when a commit was read. It may doubt an approval that names one
        if the diff may have changed since the opening, or since the same approval was given."""
        base = request.base
        head = reading.head
        now = Moment(request.base_changes, len(self.moves[base]))
        since = max((each.at for each in request.approvals_of(head, by)), default=request.opened_at)
        is_doubtful = names_commit and (
            since.base_changes != now.base_changes
            or self._has_had_another_fork(request, head, since.base_moves)
        )
        fork = self.git.merge_bases(self.tips[base], head)[0]
        request.reviews.append(
            Review(identifier, by, approves, base, fork, reading, now, is_doubtful)
        )

    def _has_had_another_fork(self, request, head, base_moves):
        later = self.moves[request.base][base_moves:]
        tips = {self.tips[request.base], *(move.old for move in later if move.old)}
        return len({self.git.merge_bases(tip, head)[0] for tip in tips}) > 1

    def judge(self, request, merger, method="squash", *, is_automatic=False):
        base = self.base_of(request)
        if obstacle := self._obstacle(request, base):
            return Judgment({obstacle}, {obstacle}, (obstacle,))

        standing = request.verdicts
        unmet = set()
        if request.is_draft:
            unmet.add("draft")
        if not all(review.approves for review in standing):
            unmet.add("veto")
        rule = self.rules.get(base)
        if rule is None:
            return Judgment(unmet, unmet, tuple(unmet))
        if is_automatic:
            rule = replace(rule, bypass=(), skip_review=tuple({GROUP} & set(rule.skip_review)))
        head = self.tips[request.head]
        if self._lacks_statuses(rule, merger, head):
            unmet.add("statuses")
        has_queue = is_automatic and rule.strict
        if request.is_held and (has_queue or "statuses" in unmet):
            unmet.add("release")
        if _is_strict(rule, merger) and not self.git.contains(head, self.tips[base]):
            unmet.add("behind")

        flaws = {each.id: self._flaw(request, each) for each in standing if each.approves}
        valid = [each for each in standing if each.approves and not flaws[each.id]]
        doubts = [self._doubt(request, each, method) for each in valid]
        certain = [each for each, doubt in zip(valid, doubts, strict=True) if not doubt]
        wanted = 0 if merger.is_among(rule.skip_review) else rule.approvals
        lacks_the_author = request.proposed_base != base and merger is not request.author
        situations = list(unmet)
        if wanted and request.has_unmapped:
            wanted += 1
        if wanted == 1 and lacks_the_author:
            wanted = 2
            if len(valid) == 1:
                situations.append("base without the author")
        surely = unmet | ({"approvals"} if len(valid) < wanted else set())
        possibly = unmet | ({"approvals"} if len(certain) < wanted else set())
        needs_owners = rule.code_owners and not merger.is_among(rule.skip_review)
        if needs_owners and self.changes_owned(request, with_commits=method != "squash"):
            could_do, would_do = self._owners(request)
            # A rebase drops some commits.
            is_sure = self.changes_owned(request, with_commits=method == "merge")
            if is_sure and could_do.isdisjoint(each.by for each in valid):
                surely.add("owners")
                situations.append("no owner")
            if request.has_unmapped and sum(each.by in would_do for each in certain) < 2:
                possibly.add("approvals")
            if would_do.isdisjoint(each.by for each in certain):
                possibly.add("owners")
            else:
                situations.append("approval of an owner")

        if len(valid) < wanted:
            situations += filter(None, flaws.values())
        elif len(certain) < wanted:
            situations += [] if unmet else filter(None, doubts)
        elif len(valid) < rule.approvals:
            situations.append("exempt")
        elif any(review.head != head for review in certain):
            situations.append("approval of an earlier head")
        return Judgment(surely, possibly, tuple(situations))

    def changes_owned(self, request, *, with_commits):
        """The base's file decides, or else that of ``main``, whatever the request does to it."""
        base = self.tips[self.base_of(request)]
        head = self.tips[request.head]
        changed = self.git.change([base], self.git.merged(base, head)).paths
        for commit in self.git.between(base, head) if with_commits else ():
            parents = self.git.git("rev-parse", f"{commit}^@").split()
            changed |= self.git.change(parents, commit).paths
        has_file = any(CODEOWNERS in self.git.files(each) for each in (base, self.tips[MAIN]))
        return has_file and any(map(is_owned, changed))

    def _owners(self, request):
        """Returns whose approval possibly satisfies the owned paths, and whose surely does."""
        writers = {each for each in self.people if each.may_write}
        leads = {each for each in writers if each.is_lead}
        admins = {each for each in writers if each.role == "admin"}
        if leads & set(self.second_people(request)):
            return leads, leads
        stand_ins = writers if self._is_surely_the_authors(request) else admins
        if leads == {request.author}:
            return writers, stand_ins
        if admins == {request.author}:
            return writers, leads or stand_ins
        return leads | admins, leads or admins

    def _is_surely_the_authors(self, request):
        """Whether nobody else can have brought a commit into the request."""
        moves = self.moves[request.head][request.opened_after :]
        clients = {each.client for each in moves if each.new and each.updated is not request}
        return (
            clients | request.suspects | request.contributors <= {request.author}
            and request.proposed_base == self.base_of(request)
            and request.head not in self.rules
        )

    def rule_for(self, request):
        return self.rules.get(self.base_of(request), Rule())

    def second_people(self, request):
        """Returns whose approval would surely count."""
        barred = {request.author, *request.contributors}
        able = (each for each in self.people if each.may_write and each not in barred)
        listed = (each for each in able if each.is_among(self.rule_for(request).approvers))
        return [each for each in listed if not self._is_suspect(request, each)]

    def _obstacle(self, request, base):
        if request.state != "open":
            return "closed"
        if request.head not in self.tips or base not in self.tips:
            return "branch"
        if self.git.contains(self.tips[base], self.tips[request.head]):
            return "nothing-to-merge"
        if not self.git.merged(self.tips[base], self.tips[request.head]):
            return "conflict"
        return None

    def _flaw(self, request, approval):
        """Returns why an approval of a request into a protected branch must not count."""
        person = approval.by
        name = self.base_of(request)
        updaters = {each.answerable for each in request.updaters}
        if not person.may_write:
            return "approver without the right"
        if not person.is_among(self.rules[name].approvers):
            return "approver outside the group"
        if person in request.contributors or (request.base != name and person in updaters):
            return "approver has contributed"
        if self._needed_pushes_by(request, person):
            return "approver has pushed"
        if approval.base != name:
            return "approval for another base"

        git = self.git
        base = self.tips[name]
        head = self.tips[request.head]
        tree = git.merged(base, head)

        def flaw_from(fork):
            if git.applied(fork, approval.head, base) != tree:
                return "other result of the same head" if approval.head == head else "other result"
            if git.change([base], tree).paths - git.change([fork], approval.head).paths:
                return "unlisted path"
            return None

        # A doubtful approval may be taken for one of the diff that was really read.
        if approval.is_doubtful and not flaw_from(approval.reading.fork):
            return None
        return flaw_from(approval.fork)

    def _doubt(self, request, approval, method):
        """Returns why an approval without a flaw need not count."""
        if self._is_suspect(request, approval.by):
            return "approver may have pushed"
        if approval.is_doubtful:
            return "approval of an earlier diff"
        if method != "squash" and not self._has_only_approved_commits(request, approval, method):
            return "unread commits"
        return None

    def _has_only_approved_commits(self, request, approval, method):
        """Whether the commits that would land are the approved ones, or clean copies of them."""
        git = self.git
        base = self.tips[self.base_of(request)]
        head = tip = self.tips[request.head]
        while tip and tip != approval.head:
            tip = self.originals.get(tip)
        approved = git.without(approval.head, [approval.fork])
        if not tip or git.without(approval.head, [base]) - approved:
            return False

        def paths(commits):
            return {path for each in commits for path in git.change(git.parents(each), each).paths}

        landing = git.rebased(base, head) if method == "rebase" else head
        listed = paths(approved) | git.change([approval.fork], approval.head).paths
        return paths(git.without(landing or head, [base])) <= listed

    def _pushers_since_base(self, request):
        """Returns who has pushed since the branch last had nothing that the base lacks."""
        pushers = set()
        for move in reversed(self.moves[request.head]):
            if not move.is_reviewed:
                pushers.add(move.by)
            if not move.old or self.git.contains(self.tips[request.base], move.old):
                break
        return pushers

    def _needed_pushes_by(self, request, person):
        """Whether the pushes of the others, in any order, do not lead to the branch's tip."""
        moves = self.moves[request.head][request.opened_after :]
        if not moves:
            return False
        others = [
            each
            for each in moves
            if each.by is not person or each.updated is request or each.is_reviewed or not each.new
        ]
        reached = {moves[0].old}
        for _ in others:
            reached |= {each.new for each in others if each.old in reached}
        return self.tips[request.head] not in reached

    def note_earlier_pushes(self, request):
        """Those who have pushed before the request was opened are free if its base has that."""
        for move in reversed(self.moves[request.head][: request.opened_after]):
            if not move.new:
                break
            if not move.is_reviewed and not self.git.contains(self.tips[request.base], move.new):
                request.suspects.add(move.client)

    def _is_suspect(self, request, person):
        """Whether this person has possibly brought a commit into the request."""
        moves = self.moves[request.head][request.opened_after :]
        pushes = (each for each in moves if each.new and not each.is_reviewed)
        clients = {each.client for each in pushes if each.updated is not request}
        if request.base != self.base_of(request):
            clients |= request.updaters
        return any(person in each.suspects for each in clients | request.suspects)


def _is_strict(rule, person):
    return rule.strict and not person.is_among(rule.bypass)

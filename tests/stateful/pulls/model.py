"""What docs/reference/pull-requests.md promises. It imports nothing of the product.

The manual leaves open whether some pushes still count, such as one that was undone. The model
therefore has two bounds: who surely cannot approve, and who possibly cannot. A merge must be
refused under the first, and must succeed under the second.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

MAIN = "main"
GROUP = "leads"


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


@dataclass
class Rule:
    """The rule of ``main``. Other branches have none."""

    approvals: int = 1
    approvers: tuple = ("write",)
    push: tuple = ("write",)
    strict: bool = False
    bypass: tuple = ()
    skip_review: tuple = ()


class Move(NamedTuple):
    old: str | None
    new: str | None
    by: Person
    updated: "Request | None" = None
    """The request whose branch the server has updated with this move."""


@dataclass
class Review:
    id: int
    by: Person
    approves: bool
    base: str
    fork: str
    head: str
    is_dismissed: bool = False


@dataclass(eq=False)
class Request:
    number: int
    author: Person
    head: str
    base: str
    opened_after: int
    """How often the branch had moved when the request was opened."""
    state: str = "open"
    is_draft: bool = False
    reviews: list = field(default_factory=list)
    contributors: set = field(default_factory=set)
    """Who has brought commits in before the request was opened, or with a change of its base."""
    updaters: set = field(default_factory=set)
    proposed_base: str | None = None
    """The base that the author has chosen or confirmed, unless it has changed since."""

    @property
    def verdicts(self):
        latest = {review.by: review for review in self.reviews}
        return [review for review in latest.values() if not review.is_dismissed]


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
        self.rule = Rule()
        self.tips = {MAIN: root}
        self.moves = defaultdict(list)
        self.requests = []

    def move(self, branch, new, by, updated=None):
        self.moves[branch].append(Move(self.tips.pop(branch, None), new, by, updated))
        if new:
            self.tips[branch] = new
        if updated:
            updated.updaters.add(by)

    def may_push(self, person, branch, new):
        """Whether this person may move a branch in any way other than by merging a request."""
        if not person.may_write or branch != MAIN:
            return person.may_write
        if not (new and person.is_among(self.rule.push) and person.is_among(self.rule.skip_review)):
            return False
        if self.git.contains(new, self.tips[MAIN]):
            return True
        return person.role == "admin" and not self._is_strict(person)

    def may_merge_into(self, person, base):
        return person.may_write and (base != MAIN or person.is_among(self.rule.push))

    def may_propose(self, head, base):
        if head not in self.tips or base not in self.tips:
            return False
        if any((each.head, self.base_of(each)) == (head, base) for each in self.open_requests()):
            return False
        return not self.git.contains(self.tips[base], self.tips[head])

    def open_requests(self):
        return [each for each in self.requests if each.state == "open"]

    def open(self, number, author, head, base):
        request = Request(number, author, head, base, len(self.moves[head]), proposed_base=base)
        request.contributors = self._pushers_since_base(request)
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
        if set(self.git.between(self.tips[base], head)) - set(proposed):
            request.contributors.add(by)
        self.note_write(request)
        self._set_base(request, base)
        request.contributors |= self._pushers_since_base(request)
        self.confirm_base(request, by)

    def confirm_base(self, request, by):
        if by is request.author:
            request.proposed_base = request.base

    def _set_base(self, request, base):
        if base != request.base:
            request.base = base
            request.proposed_base = None
            request.contributors |= request.updaters

    def judge(self, request, merger):
        base = self.base_of(request)
        if obstacle := self._obstacle(request, base):
            return Judgment({obstacle}, {obstacle}, (obstacle,))

        standing = request.verdicts
        unmet = set()
        if request.is_draft:
            unmet.add("draft")
        if not all(review.approves for review in standing):
            unmet.add("veto")
        if base != MAIN:
            return Judgment(unmet, unmet, tuple(unmet))
        head = self.tips[request.head]
        if self._is_strict(merger) and not self.git.contains(head, self.tips[base]):
            unmet.add("behind")

        flaws = [(each, self._flaw(request, each)) for each in standing if each.approves]
        valid = [review for review, flaw in flaws if not flaw]
        certain = [each for each in valid if not self._has_moved(request, each.by)]
        wanted = 0 if merger.is_among(self.rule.skip_review) else self.rule.approvals
        lacks_the_author = request.proposed_base != base and merger is not request.author
        situations = list(unmet)
        if wanted == 1 and lacks_the_author:
            wanted = 2
            if len(valid) == 1:
                situations.append("base without the author")
        surely = unmet | ({"approvals"} if len(valid) < wanted else set())
        possibly = unmet | ({"approvals"} if len(certain) < wanted else set())

        if len(valid) < wanted:
            situations += [flaw for _, flaw in flaws if flaw]
        elif len(valid) < self.rule.approvals:
            situations.append("exempt")
        elif any(review.head != head for review in certain):
            situations.append("approval of an earlier head")
        return Judgment(surely, possibly, tuple(situations))

    def second_people(self, request):
        """Returns whose approval would surely count."""
        barred = {request.author, *request.contributors}
        able = (each for each in self.people if each.may_write and each not in barred)
        listed = (each for each in able if each.is_among(self.rule.approvers))
        return [each for each in listed if not self._has_moved(request, each)]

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

    def _is_strict(self, person):
        return self.rule.strict and not person.is_among(self.rule.bypass)

    def _flaw(self, request, approval):
        """Returns why an approval of a request into ``main`` must not count."""
        person = approval.by
        if not person.may_write:
            return "approver without the right"
        if not person.is_among(self.rule.approvers):
            return "approver outside the group"
        if person in request.contributors or (request.base != MAIN and person in request.updaters):
            return "approver has contributed"
        if self._needed_pushes_by(request, person):
            return "approver has pushed"
        if approval.base != MAIN:
            return "approval for another base"
        base = self.tips[MAIN]
        head = self.tips[request.head]
        if self.git.applied(approval.fork, approval.head, base) == self.git.merged(base, head):
            return None
        return "other result of the same head" if approval.head == head else "other result"

    def _pushers_since_base(self, request):
        """Returns who has pushed since the branch last had nothing that the base lacks."""
        pushers = set()
        for move in reversed(self.moves[request.head]):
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
            if each.by is not person or each.updated is request or not each.new
        ]
        reached = {moves[0].old}
        for _ in others:
            reached |= {each.new for each in others if each.old in reached}
        return self.tips[request.head] not in reached

    def _has_moved(self, request, person):
        """Whether this person has moved the branch since it was created for the request."""
        moves = self.moves[request.head]
        earlier = enumerate(moves[: request.opened_after])
        created = max((at for at, move in earlier if not move.old), default=0)
        return any(
            move.by is person and move.new and move.updated is not request
            for move in moves[created:]
        )

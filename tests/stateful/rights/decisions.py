"""What the manual allows a caller to do. The sections are those of ``docs/reference/access.md``."""

from dataclasses import replace
from typing import NamedTuple

from tests.stateful.commits import Commit
from tests.stateful.rights.model import ROLES, Rule, is_literal

NONE, READ, WRITE, ADMIN = range(4)
RANKS = {None: NONE, "read": READ, "write": WRITE, "admin": ADMIN, "all": ADMIN}
MAIN = "refs/heads/main"
"""The default branch of every repository."""
DEFAULT_RULES = {"HEAD": Rule(), "refs/tags/*": Rule()}
HIDDEN_BRANCHES = {
    "refs/tags/origin": MAIN,
    "refs/tags/origin/HEAD": MAIN,
    "refs/tags/origin/main": MAIN,
    "refs/heads/origin/main": MAIN,
    "refs/origin/main": MAIN,
    "refs/tags/origin/release/1": "refs/heads/release/1",
}
"""Maps refs to the branches that their short names mean in a clone.
The test creates these refs, and never moves them."""
CONTEXT = "ci"
"""The only status that the test reports and requires."""


class Caller(NamedTuple):
    holder: int | None
    """An account or a repository. Guests and operators have none."""
    may: int
    refs: tuple[str, ...] = ()
    token: str = ""
    is_operator: bool = False


class Request(NamedTuple):
    action: str
    """One of ``read``, ``administer``, ``report`` and ``update``."""
    repository: int
    ref: str = ""
    commit: Commit | None = None
    """The commit to report on, or the new value of the ref.
    An update without one deletes the ref."""


def allows(model, credential, request):
    caller = caller_of(model, credential)
    repository = model[request.repository]
    rank = rank_of(model, caller, request.repository) if repository.state == "live" else NONE
    if request.action in ("read", "administer"):
        return rank >= (READ if request.action == "read" else ADMIN)
    if rank < WRITE or repository.archived:
        return False
    return request.action == "report" or _may_update(model, caller, request)


def may_propose(model, caller, number, setting):
    """``setting`` is the repository's choice of who may propose."""
    repository = model[number]
    is_able = caller.holder in model.owners and caller.may > READ and not caller.refs
    if not is_able or repository.archived or setting == "off":
        return False
    if setting == "accounts":
        return rank_of(model, caller, number) >= READ
    private = replace(repository, visibility="private")
    closed = replace(model, repositories=model.repositories | {number: private})
    return rank_of(closed, caller, number) >= READ


def kind_of(model, request):
    """Returns the action, or for an update one of ``push``, ``force-push`` and ``delete``."""
    if request.action != "update":
        return request.action
    if request.commit is None:
        return "delete"
    old = model[request.repository].refs.get(request.ref)
    return (
        "force-push"
        if old and (old not in request.commit.history or request.ref.startswith("refs/tags/"))
        else "push"
    )


# ---------------------------------------------------------------- tokens and company login


def caller_of(model, credential):
    if credential.kind in ("guest", "operator"):
        return (
            Caller(None, READ)
            if credential.kind == "guest"
            else Caller(None, ADMIN, is_operator=True)
        )
    if credential.kind == "login":
        caller = Caller(model.logins.get(credential.name), ADMIN)
    elif token := model.tokens.get(credential.name):
        caller = Caller(token.holder, allowed_by(model, token), token.refs, credential.name)
    else:
        caller = Caller(None, NONE)
    is_valid = (
        caller.may > NONE
        and caller.holder is not None
        and model.exists(caller.holder)
        and not getattr(model[caller.holder], "disabled", False)
    )
    return caller if is_valid else Caller(None, NONE)


def allowed_by(model, token):
    """A token stops with its maker. That of a repository allows no more than its maker may do."""
    may = RANKS[token.may]
    if token.maker in (None, token.holder):
        return may
    if not model.exists(token.maker) or model[token.maker].disabled:
        return NONE
    is_of_repository = token.holder in model.repositories
    return rank_of(model, Caller(token.maker, may), token.holder) if is_of_repository else may


# ---------------------------------------------------------------- roles


def rank_of(model, caller, target=None):
    """Returns the caller's role in a repository, an owner or, by default, the cluster.
    Its credential limits the role."""
    if caller.is_operator or (caller.holder in model.owners and model[caller.holder].admin):
        return caller.may
    return NONE if target is None else min(caller.may, max(roles_of(model, caller.holder, target)))


def roles_of(model, holder, target):
    """Yields the roles that ownership, membership, grants and visibility confer."""
    repository = model.repositories.get(target)
    owner = repository.owner if repository else target
    yield ADMIN if holder in (target, owner) else RANKS[model[owner].members.get(holder)]
    if repository:
        yield from (
            RANKS[role]
            for grantee, role in (*repository.grants.items(), *model[owner].grants.items())
            if includes(model, grantee, holder)
        )
        if repository.visibility == "public" or (
            repository.visibility == "internal" and holder in model.owners
        ):
            yield READ


def includes(model, owner, holder):
    return owner == holder or holder in model[owner].members


# ---------------------------------------------------------------- protected refs


def rules_of(model, number):
    """Returns the record, the pattern and the content of each rule that applies to a repository."""
    repository = model[number]
    own = [(number, *each) for each in (DEFAULT_RULES | repository.rules).items()]
    return own + [(repository.owner, *each) for each in model[repository.owner].rules.items()]


def matches(pattern, ref):
    return (
        ref.startswith(pattern[:-1])
        if pattern.endswith("*")
        else ref == (MAIN if pattern == "HEAD" else pattern)
    )


def is_listed(model, caller, target, names):
    return any(
        rank_of(model, caller, target) >= RANKS[name]
        if name in ROLES
        else includes(model, name, caller.holder)
        for name in names
        if name in ROLES or not is_literal(name)
    )


def _may_update(model, caller, request):
    if caller.refs and not any(matches(pattern, request.ref) for pattern in caller.refs):
        return False
    rules = (
        rule
        for _, pattern, rule in rules_of(model, request.repository)
        if matches(pattern, request.ref)
    )
    return (
        all(_satisfies(model, caller, request, rule) for rule in rules)
        and _may_hide(model, caller, request)
        and not _shares_name(model, request)
    )


def _shares_name(model, request):
    """A branch that a rule of an admin's protects cannot exist together with a tag of its name."""
    repository = model[request.repository]
    has_branches = any(ref.startswith("refs/heads/") for ref in repository.refs)
    if request.commit is None or not has_branches:
        return False
    rules = [*repository.rules.items(), *model[repository.owner].rules.items()]
    for branch in MAIN, "refs/heads/release/1":
        tag = branch.replace("refs/heads/", "refs/tags/origin/")
        adds_tag = request.ref == tag and branch in repository.refs
        adds_branch = request.ref == branch and branch not in repository.refs
        if adds_tag or (adds_branch and tag in repository.refs):
            return any(matches(pattern, branch) and _restricts(rule) for pattern, rule in rules)
    return False


def _restricts(rule):
    return bool(rule.statuses) or rule.strict or "write" not in rule.push & rule.force


def _may_hide(model, caller, request):
    """Writing a name of a branch counts as a force push to that branch, except for those who could
    lift the rule."""
    branch = HIDDEN_BRANCHES.get(request.ref)
    if branch is None or request.commit is None:
        return True
    if caller.refs and not any(matches(pattern, branch) for pattern in caller.refs):
        return False
    return all(
        rank_of(model, caller, record) >= ADMIN
        or _satisfies(model, caller, request, rule, hides=True)
        for record, pattern, rule in rules_of(model, request.repository)
        if matches(pattern, branch)
    )


def _satisfies(model, caller, request, rule, *, hides=False):
    def is_among(names):
        return is_listed(model, caller, request.repository, names)

    rewinds = hides or kind_of(model, request) != "push"
    if not is_among(rule.push) or (rewinds and not is_among(rule.force)):
        return False
    if not rule.statuses or is_among(rule.bypass):
        return True
    if rule.strict and rewinds:  # as for ``force``, any move of a tag counts
        return False
    return request.commit is None or _has_passed(model, request, rule)


def reporter_names(model, caller, repository):
    """Returns every entry of a rule's reporters that lists the caller at present."""
    if caller.holder in model.repositories:
        return frozenset({"write", f"token:{caller.token}"})
    return frozenset(
        name for name in (*ROLES, *model.owners) if is_listed(model, caller, repository, [name])
    )


def _has_passed(model, request, rule):
    """The newest report of one of the rule's reporters counts.
    So does a failure under a name that was removed since."""

    def counts(names, state):
        was_removed = any(not is_literal(name) and not model.exists(name) for name in names)
        return names & rule.reporters or (was_removed and state != "success")

    reports = model[request.repository].statuses.get(request.commit, ())
    states = [state for names, state in reports if counts(names, state)]
    return states[-1:] == ["success"]

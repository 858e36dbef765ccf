"""Who may do what in a pull request. People are compared by their accounts' present names."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import NamedTuple

from msgspec.structs import replace

from node.protocol.model.ids import RepoId
from node.records.access.actors import Actor
from node.records.access.protection.protect import Rule, lists_client
from node.records.access.protection.ref_patterns import lookup
from node.records.access.rules import CLUSTER, Right, Who, client_of, is_guest, right_of
from node.records.access.state import AccessState
from node.records.pulls.former_names import is_former, namesake_of
from node.records.pulls.records import Head, Pull, branch_ref

NEAREST_ADMINS_MAX = 5


class Makers(NamedTuple):
    """Who has made a repository's token, key or CI job, and may therefore know its secret."""

    accounts: tuple[str, ...]
    is_complete: bool
    """If not, any admin of the repository may have made it."""


def login_of(who: Who) -> str:
    """Returns the name under which a client's words are stored: its account, or else its token."""
    return client_of(who.name) or who.name


def is_account(access: AccessState, who: Who) -> bool:
    return who.holder != CLUSTER and access.user(who.holder) is not None


def is_among(access: AccessState, login: str, logins: Iterable[str]) -> bool:
    return identity(access, login) in {identity(access, each) for each in logins}


def identity(access: AccessState, login: str) -> str:
    """Returns a key for comparisons, which no rename changes. A repository's token also keeps it
    when it is rotated."""
    actor = Actor.parse(login)
    if actor.is_repository_token:
        return f"{access.lists.id_of(actor.holder)}/{actor.present_label}"
    return present(access, login)


def present(access: AccessState, login: str) -> str:
    return login if "/" in login else access.present_owner(login)


def right_now(access: AccessState, login: str, repository: RepoId) -> Right:
    """Returns what an account may do with its best credential. A disabled one may do nothing."""
    who = _as_client(access, login)
    return right_of(access, who, repository) if who else Right.NONE


def may_write(access: AccessState, login: str, repository: RepoId) -> bool:
    return right_now(access, login, repository) >= Right.WRITE


def may_be_asked(access: AccessState, login: str, repository: RepoId) -> bool:
    return right_now(access, login, repository) >= Right.READ


def admins_of(access: AccessState, repository: RepoId) -> Iterator[str]:
    """Yields the enabled accounts that administer the repository. Some may come twice."""
    owner = access.present_owner(access.lists.subject(repository).partition("/")[0])
    grants = access.grants_on(access.lists.subject(repository))
    granted = (access.present_owner(name) for each in grants for name in access.admins_in(each))
    names = chain(
        [owner],
        access.admins(),
        access.admins_in(access.members(owner)),
        (name for each in granted for name in access.members(each) or [each]),
    )
    admins = (name for name in names if right_now(access, name, repository) >= Right.ADMIN)
    return map(access.present_owner, admins)


def nearest_admins(
    access: AccessState, repository: RepoId, qualifies: Callable[[str], bool] = bool
) -> tuple[str, ...]:
    """Returns the admins to turn to. The cluster's admins are left alone if one of the repository's
    own qualifies."""
    admins = dict.fromkeys(admins_of(access, repository))
    of_cluster = set(access.admins())
    for names in ([each for each in admins if each not in of_cluster], admins):
        if nearest := tuple(islice(filter(qualifies, names), NEAREST_ADMINS_MAX)):
            return nearest
    return ()


def is_approver(
    access: AccessState, login: str, repository: RepoId, approvers: Iterable[str]
) -> bool:
    who = _as_client(access, login)
    if who is None:
        return False
    return lists_client(access, who, right_of(access, who, repository), approvers)


def _as_client(access: AccessState, login: str) -> Who | None:
    account = present(access, login)
    user = access.user(account)
    return Who(account, Right.ADMIN, account) if user and not user.disabled else None


def disqualification(
    access: AccessState, pull: Pull, login: str, repository: RepoId, makers: Mapping[str, Makers]
) -> str:
    """Returns why this person cannot be the pull request's second person, or an empty string.
    ``makers`` has the repository's credentials that are among the pushers."""
    if is_among(access, login, [pull.author]):
        return "is the pull request's author"
    for credential, made_by in makers.items():
        what = (
            f"the credential {credential}, which has pushed to {pull.head}; a bot that pushes to "
            "people's branches needs an account"
        )
        if is_among(access, login, made_by.accounts):
            return f"has made {what}"
        if not made_by.is_complete and right_now(access, login, repository) >= Right.ADMIN:
            return f"is an admin, and may have made {what}"
    if is_among(access, login, pull.pushers):
        return f"has pushed to {pull.head}, or has added commits by changing the base"
    if is_among(access, login, pull.importers):
        if is_former(pull.author):
            return "has imported this pull request"
        return f"has imported it, so {present(access, pull.author)} must first ask for a review"
    namesakes = (namesake_of(each) for each in (pull.author, *pull.pushers) if is_former(each))
    if is_among(access, login, namesakes):
        return "has the name of somebody who wrote this change before it was imported"
    if not may_write(access, login, repository):
        return "is not an account that may write to the repository"
    return ""


def has_unmapped_contributor(pull: Pull) -> bool:
    return any(map(is_former, (pull.author, *pull.pushers)))


def as_if_mapped_to(pull: Pull, account: str) -> Pull:
    """Supposes that the contributors whom an import has not mapped are this account."""
    author, *pushers = (
        account if is_former(each) else each for each in (pull.author, *pull.pushers)
    )
    return replace(pull, author=author, pushers=tuple(pushers))


def is_proposer(access: AccessState, login: str, pull: Pull) -> bool:
    """Whether the pull request is this account's own proposal."""
    return pull.proposal is not None and is_among(access, login, [pull.author])


def is_withheld(access: AccessState, who: Who, repository: RepoId, pull: Pull) -> bool:
    """Whether this is somebody else's unmerged proposal, and the client is a guest."""
    if pull.proposal is None or pull.state == "merged":
        return False
    return is_guest(access, who.holder, repository) and not is_proposer(access, login_of(who), pull)


def why_not_merger(access: AccessState, who: Who, pull: Pull) -> str:
    """No exemption lets an author merge a proposal. An open cluster cannot tell who that is."""
    if is_account(access, who) and is_proposer(access, login_of(who), pull):
        return "Somebody other than its author must merge a proposal"
    return ""


def is_same(access: AccessState, head: Head, other: Head) -> bool:
    """Whether two heads are one branch, or the same author's topic."""
    if isinstance(head, str) or isinstance(other, str):
        return head == other
    return head.topic == other.topic and is_among(access, head.author, [other.author])


def why_not_pushable(access: AccessState, who: Who, repository: RepoId, pull: Pull) -> str:
    """Returns why this client may not push to a proposal, or an empty string."""
    assert pull.proposal is not None
    if is_proposer(access, login_of(who), pull):
        return ""
    author = present(access, pull.author)
    if right_of(access, who, repository) < Right.WRITE:
        return f"only {author} can push to #{pull.number}"
    if not pull.proposal.writers_may_push:
        return f"{author} has not allowed writers to push to #{pull.number}"
    if limit := limit_of_refs(who, pull.head):
        return f"the {who.noun} {who.name} {limit}, so it cannot push to a proposal"
    return ""


def limit_of_refs(who: Who, *branches: Head) -> str:
    """Describes the credential's limit if that excludes all of these branches.
    Otherwise returns an empty string. Every limit excludes a proposal."""
    if not who.refs:
        return ""
    includes = lookup(dict.fromkeys(who.refs, "yes"))
    if any(includes(branch_ref(branch)) for branch in branches if isinstance(branch, str)):
        return ""
    return f"is limited to {' '.join(who.refs)[:200]}"


def limit_on(
    access: AccessState, who: Who, repository: RepoId, base: str, rules: Sequence[Rule]
) -> str:
    """Returns why this credential may do less to a branch than its account, or an empty string.
    Such a credential cannot speak for the account there."""
    if limit := limit_of_refs(who, base):
        return limit
    has = right_of(access, who, repository)
    for rule in rules:
        for names in (rule.protection.push, rule.protection.approvers):
            is_listed = lists_client(access, who, has, names)
            if not is_listed and is_approver(access, who.holder, repository, names):
                return f"allows only {who.may}"
    return ""

"""Keeps a proposal from CI until a writer has released its commit for building.

CI runs a commit's code with its secrets, and many jobs never ask where the commit comes from. So it
is not enough to call a proposal a fork. While it is *held*, no program is told to build it: it has
no webhook events and no candidate, and the credentials of CI neither list nor fetch it.

A release names one commit. Nothing else implies one, because an approval or an automatic merge can
be given without naming the commit, and can outlast a push.

A release is no publication. The candidates that contain a proposal are branches, which would reach
every clone, so only the clients that report on them are told of them without asking.
"""

from collections.abc import Callable
from functools import cache, partial

from node.protocol.model.ids import RepoId
from node.records.access.protection.reporters import named_reporters
from node.records.access.rules import CLUSTER, Right, Who, right_of
from node.records.access.state import AccessState
from node.records.pulls import people
from node.records.pulls.notes import Note
from node.records.pulls.records import Pull, Summary

type IsHidden = Callable[[Pull | Summary], bool]


def is_held(pull: Pull | Summary | Note) -> bool:
    """Whether this is a proposal whose head is neither released nor merged."""
    proposal = pull.proposal
    return proposal is not None and proposal.released != pull.head_oid and pull.state != "merged"


def hidden_from(access: AccessState, who: Who, repository: RepoId) -> IsHidden:
    """Returns the test for the heads that this client must not get. Its own are never hidden."""
    login = people.login_of(who)
    may_be_ci = cache(partial(_may_be_ci, access, who, repository))

    def is_hidden(pull: Pull | Summary) -> bool:
        if not (pull.proposal and is_held(pull) and may_be_ci()):
            return False
        return not people.is_among(access, login, [pull.proposal.author])

    return is_hidden


def is_builder(access: AccessState, who: Who, repository: RepoId) -> bool:
    """Whether the client has a kind of credential that CI usually gets, and may report statuses.
    One that may only read is as likely to be a mirror's."""
    may_report = right_of(access, who, repository) >= Right.WRITE
    return may_report and _may_be_ci(access, who, repository)


def _may_be_ci(access: AccessState, who: Who, repository: RepoId) -> bool:
    """Whether the client is anonymous, or has a kind of credential that CI usually gets."""
    if who.holder == CLUSTER:
        return False
    is_limited = bool(who.refs) or who.may <= Right.READ
    if is_limited or not people.is_account(access, who):
        return True
    return who.holder in named_reporters(access, repository)


def why_not_releaser(access: AccessState, who: Who, pull: Pull) -> str:
    """Returns why this writer may not release a proposal's commit, or an empty string."""
    if people.is_proposer(access, people.login_of(who), pull):
        return "a proposal's author cannot release it for building: ask another writer"
    if who.holder != CLUSTER and not people.is_account(access, who):
        return f"{who.name} belongs to no account, so it cannot release a commit for building"
    if limit := people.limit_of_refs(who, pull.base):
        return f"the {who.noun} {who.name} {limit}, so it cannot release a change of {pull.base}"
    return ""

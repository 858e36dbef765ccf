"""Decides whose statuses count for a rule. Any writer may report one, so a rule must look at who did."""

from collections.abc import Sequence

from node.access.protect import lists_client
from node.access.records import CREDENTIAL_PREFIX
from node.access.rules import CLUSTER, Right, Who, right_of
from node.access.state import AccessState
from node.protocol.model.ids import RepoId


def counts(access: AccessState, repository: RepoId, reporters: Sequence[str], creator: str) -> bool:
    """Whether a rule lists the creator of a status, who is named as at the time of the report. Groups and the role ``admin``
    are judged as they are now.

    Only a repository's own credentials can report in it, so their labels tell them apart under any name of the repository. A
    rotated token is the same reporter as its successor."""
    if not {"read", "write"}.isdisjoint(reporters):
        return True
    if creator.count("/") == 2:
        return CREDENTIAL_PREFIX + creator.rpartition("/")[2].removesuffix("~") in reporters
    who = Who(creator, Right.ADMIN, CLUSTER if creator.startswith("operator/") else access.present_owner(creator))
    return lists_client(access, who, right_of(access, who, repository), reporters)

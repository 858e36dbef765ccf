"""Decides whose approval the owned paths of a pull request need, and whether they have it.

A path needs a counted approval by one of its owners. If its only owner has brought in every commit,
any counted approval does. If no owner can approve, or an unusable line may cover the path, it needs
an admin's. So a mistake in the file neither removes protection nor blocks a branch for good.
"""

from collections.abc import Callable, Sequence
from enum import Enum
from functools import cache
from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.records.access.rules import Right
from node.records.access.state import AccessState
from node.records.pulls import people
from node.records.pulls.owners.names import MEMBERS_EXAMINED, OwnerNames
from node.records.pulls.owners.ownership import Owned, Ownership


class Needs(Enum):
    OWNER = "owner"
    ANYBODY = "anybody"
    """The only owner, or the only admin, has brought in every commit."""
    ADMIN = "admin"
    NEW_BRANCH = "new-branch"
    """An admin would do, but each is the author or a pusher. A new branch has other pushers."""


class Approval(NamedTuple):
    """The state of the paths that have the same owners."""

    owned: Owned
    needs: Needs
    approvers: tuple[str, ...]
    """The accounts whose approvals satisfy the need."""
    is_undone: bool = False
    """Whether only the commits change these paths, and the result does not."""
    admins: tuple[str, ...] = ()
    """The admins to turn to, if one must stand in for the owners."""


class Owners:
    """Judges for one pull request. ``may_approve`` says whether an account's approval can count.
    ``sole_author`` is the author if nobody else has brought a commit in."""

    def __init__(
        self,
        access: AccessState,
        repository: RepoId,
        sole_author: str | None,
        may_approve: Callable[[str], bool],
    ) -> None:
        self._access = access
        self._repository = repository
        self._sole_author = sole_author and people.present(access, sole_author)
        self._may_approve = cache(may_approve)
        self._names = OwnerNames(access, repository)
        self._need_of = cache(self._need_of_owner)
        self._is_behind = cache(self._stands_for)
        self._without_owner = cache(self._need_of_admins)
        self._nearest_admins = cache(self._find_admins)

    def approvals(self, ownership: Ownership, approvers: Sequence[str]) -> list[Approval]:
        return [self._approval(each, approvers) for each in ownership.owned if not each.is_optional]

    def _approval(self, owned: Owned, approvers: Sequence[str]) -> Approval:
        by_owners = tuple(
            name for name in approvers if any(self._is_behind(each, name) for each in owned.owners)
        )
        if by_owners:
            return Approval(owned, Needs.OWNER, by_owners)
        needs = self._needs(owned.owners)
        if needs in (Needs.ADMIN, Needs.NEW_BRANCH):
            by_admins = tuple(filter(self._is_admin, approvers))
            return Approval(owned, needs, by_admins, admins=self._nearest_admins())
        return Approval(owned, needs, tuple(approvers) if needs is Needs.ANYBODY else ())

    def _needs(self, owners: Sequence[str]) -> Needs:
        if any(self._need_of(each) is Needs.OWNER for each in owners):
            return Needs.OWNER
        if owners and all(self._need_of(each) is Needs.ANYBODY for each in owners):
            return Needs.ANYBODY
        return self._without_owner()

    def _need_of_owner(self, owner: str) -> Needs:
        """An author can make an owner a pusher, by building on that owner's branch. So only the
        author gives way to anybody."""
        writers = set()
        for account in self._names.writers(owner):
            if self._may_approve(account):
                return Needs.OWNER
            writers.add(account)
        name = self._names.resolve(owner)
        has_more = name is not None and len(self._access.members(name)) > MEMBERS_EXAMINED
        return Needs.ANYBODY if writers == {self._sole_author} and not has_more else Needs.ADMIN

    def _need_of_admins(self) -> Needs:
        admins = people.admins_of(self._access, self._repository)
        author = self._sole_author
        if author and self._is_admin(author) and all(each == author for each in admins):
            return Needs.ANYBODY
        return Needs.ADMIN if self._nearest_admins() else Needs.NEW_BRANCH

    def _find_admins(self) -> tuple[str, ...]:
        return people.nearest_admins(self._access, self._repository, self._may_approve)

    def _stands_for(self, owner: str, account: str) -> bool:
        name = self._names.resolve(owner)
        if name is None:
            return False
        members = self._access.members(name)
        return name == account or self._access.role_among(members, account) is not None

    def _is_admin(self, account: str) -> bool:
        return people.right_now(self._access, account, self._repository) >= Right.ADMIN

"""Says whether an account is left that can administer a group or a repository, or push to protected
refs.

Cluster admins are left only where a record names them or a rule lists a role. A search reads at
most ``SEARCHED_MAX`` members or grants of a record. If it ends there, it assumes that an account is
left.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from node.protocol.model.ids import RepoId
from node.records.access.protection.protect import lists_client
from node.records.access.records import ROLES
from node.records.access.rules import Right, Who, right_to_record
from node.records.access.state import AccessState

SEARCHED_MAX = 1000


class Remaining:
    """Reads the records as they are after a departure."""

    def __init__(self, access: AccessState) -> None:
        self._access = access
        self._with_admin: dict[str, bool] = {}
        self._with_account: dict[str, bool] = {}

    def is_enabled(self, name: str) -> bool:
        user = self._access.user(self._access.present_owner(name))
        return user is not None and not user.disabled

    def has_account(self, name: str) -> bool:
        """Whether the name is that of an enabled account, or of a group that has one."""
        if name not in self._with_account:
            self._with_account[name] = self.is_enabled(name) or _any(
                self._members(name), self.is_enabled
            )
        return self._with_account[name]

    def owner_has_admin(self, owner: str) -> bool:
        if owner not in self._with_admin:
            admins = self._access.admins_in(self._members(owner))
            self._with_admin[owner] = self.is_enabled(owner) or _any(admins, self.is_enabled)
        return self._with_admin[owner]

    def repository_has_admin(self, name: str) -> bool:
        """Given an owner's name, says whether one account administers all of its repositories."""
        granted = map(self._access.admins_in, self._access.grants_on(name))
        return self.owner_has_admin(name.partition("/")[0]) or any(
            _any(admins, self.has_account) for admins in granted
        )

    def has_pusher(self, record: str, lists: Sequence[Sequence[str]]) -> bool:
        """Whether an account may push and is allowed by all of these lists from rules. In the
        record of an owner, any account counts, because it may have a grant on one of the
        repositories."""
        names = next((each for each in lists if set(ROLES).isdisjoint(each)), None)
        if names is None:
            return True

        def may_push(name: str) -> bool:
            account = self._access.present_owner(name)
            writes = "/" not in record or self.right(account, record) >= Right.WRITE
            return (
                self.is_enabled(account)
                and writes
                and all(self.is_among(account, record, each) for each in lists)
            )

        return any(_any(self._members(name) or (name,), may_push) for name in names)

    def is_among(self, account: str, record: str, names: Sequence[str]) -> bool:
        """Whether a list of roles, accounts and groups in a rule includes the account."""
        return lists_client(
            self._access, Who(account, Right.ADMIN, account), self.right(account, record), names
        )

    def _members(self, name: str) -> Mapping[str, str]:
        return self._access.members(self._access.present_owner(name))

    def right(self, account: str, record: str) -> Right:
        return right_to_record(self._access, Who(account, Right.ADMIN, account), RepoId(record))


def _any(names: Iterable[str], counts: Callable[[str], bool]) -> bool:
    return any(number >= SEARCHED_MAX or counts(name) for number, name in enumerate(names))

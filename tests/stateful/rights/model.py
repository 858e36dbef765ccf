"""Who has which right.
Accounts, groups and repositories are referred to by number, so a rename changes only names."""

from dataclasses import dataclass, field
from itertools import product
from typing import NamedTuple

from tests.stateful.commits import Commit

ROLES = ("read", "write", "admin")
ROLE_TABLES = ("members", "grants", "creators")
ADA = 0
"""The cluster admin whose token the test itself uses. No rule changes this account."""


class Refused(Exception):
    """The manual does not allow the command, so it must fail and change nothing."""


class Credential(NamedTuple):
    kind: str
    """One of ``guest``, ``operator``, ``token`` and ``login``."""
    name: str = ""
    """The name of a token, which is unique in the whole test, or the subject of a login."""

    def __str__(self):
        return f"the {self.kind} {self.name}".strip()


GUEST = Credential("guest")
OPERATOR = Credential("operator")
ADAS_TOKEN = Credential("token", "test")


LOGIN = "corp"


class Parent(NamedTuple):
    account: int
    name: str
    """The name of a token, or ``LOGIN``. It is empty after a handover."""


class Token(NamedTuple):
    holder: int
    may: str
    refs: tuple[str, ...] = ()
    maker: int | None = None
    first_parent: Parent | None = None
    """The credential with which the maker has created it."""
    parents: frozenset[Parent] = frozenset()
    """That one, and those that it got when an earlier parent was revoked."""
    is_kept: bool = False
    """Whether it has outlived a parent by somebody's choice."""


class Rule(NamedTuple):
    """The sets contain roles, and the numbers of accounts and groups."""

    push: frozenset = frozenset({"write"})
    force: frozenset = frozenset({"admin"})
    statuses: frozenset = frozenset()
    strict: bool = False
    bypass: frozenset = frozenset()
    reporters: frozenset = frozenset({"write"})


NAME_LISTS = ("push", "force", "bypass", "reporters")


def is_literal(name):
    """Whether an entry of a rule's list is a role or a repository's token, rather than an owner."""
    return isinstance(name, str) and (name in ROLES or name.startswith("token:"))


def label_of(name):
    """Returns the label that a token has in the cluster.
    ``user add`` gives every account a token ``first``."""
    return "first" if name.startswith("first-") else name


@dataclass
class Owner:
    name: str
    kind: str
    """``user`` or ``group``, as in the names of the commands."""
    removed: bool = False
    admin: bool = False
    disabled: bool = False
    email: str = ""
    mail_off: bool = False
    muted: tuple[str, ...] = ()
    writers_create: bool = False
    members: dict[int, str] = field(default_factory=dict)
    grants: dict[int, str] = field(default_factory=dict)
    """The roles in all of its repositories."""
    creators: dict[int, str] = field(default_factory=dict)
    rules: dict[str, Rule] = field(default_factory=dict)


@dataclass
class Repository:
    owner: int
    name: str
    """The name without the owner."""
    state: str = "live"
    """One of ``live``, ``trash`` and ``erased``."""
    visibility: str = "private"
    archived: bool = False
    grants: dict[int, str] = field(default_factory=dict)
    rules: dict[str, Rule] = field(default_factory=dict)
    refs: dict[str, Commit] = field(default_factory=dict)
    statuses: dict[Commit, tuple] = field(default_factory=dict)
    """The reports on each commit, oldest first.
    Each pairs the names that listed its reporter at the time with the state."""


@dataclass
class Model:
    owners: dict[int, Owner] = field(
        default_factory=lambda: {ADA: Owner("ada", "user", admin=True)}
    )
    repositories: dict[int, Repository] = field(default_factory=dict)
    tokens: dict[str, Token] = field(default_factory=lambda: {ADAS_TOKEN.name: Token(ADA, "all")})
    logins: dict[str, int] = field(default_factory=dict)
    names: dict[str, int] = field(default_factory=lambda: {"ada": ADA})
    """The present and former names of all owners and repositories."""

    def __getitem__(self, number):
        return self.owners.get(number) or self.repositories[number]

    def name_of(self, number):
        found = self[number]
        return (
            found.name if number in self.owners else f"{self.owners[found.owner].name}/{found.name}"
        )

    def names_of(self, number):
        return [name for name, each in self.names.items() if each == number]

    def exists(self, number):
        return not self[number].removed if number in self.owners else self[number].state == "live"

    def living(self, kind=None):
        """Returns the accounts or the groups, or both, without ``ADA``."""
        return [
            each
            for each, owner in self.owners.items()
            if each != ADA and not owner.removed and kind in (None, owner.kind)
        ]

    def having(self, state="live"):
        return [each for each, repository in self.repositories.items() if repository.state == state]

    def is_taken(self, name):
        return name in map(self.name_of, self.having())

    def register(self, number):
        """Makes the present name of an owner or a repository lead to it.
        Its former names keep doing so."""
        self.names[self.name_of(number)] = number

    def forget_removed(self):
        """Drops all that belonged to removed owners, or named them. Their repositories stay."""
        gone = {number for number, owner in self.owners.items() if owner.removed}
        self.tokens = {
            name: token for name, token in self.tokens.items() if token.holder not in gone
        }
        self.logins = {
            subject: account for subject, account in self.logins.items() if account not in gone
        }
        for number in gone:
            self.owners[number] = Owner(self[number].name, self[number].kind, removed=True)
        for each in (*self.owners.values(), *self.repositories.values()):
            for kind, number in product(ROLE_TABLES, gone):
                getattr(each, kind, {}).pop(number, None)
            for pattern, rule in each.rules.items():
                each.rules[pattern] = rule._replace(
                    **{names: getattr(rule, names) - gone for names in NAME_LISTS}
                )

    def drop_tokens(self, holder):
        self.tokens = {name: token for name, token in self.tokens.items() if token.holder != holder}

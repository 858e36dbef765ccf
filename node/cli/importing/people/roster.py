"""The people and teams of an owner at the source, in the terms that all hosts share.

People and teams are identified by their numeric IDs, because a name can pass to another holder.
Roles are already this cluster's, and never allow more than the source's. A host's module raises
``CommandError`` instead of returning a part of a list, because an update withdraws what it lacks.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from node.records.access.records import Role


@dataclass(frozen=True, slots=True)
class SshKey:
    line: str
    """The key as in a ``.pub`` file. It has not been validated."""
    title: str = ""
    may_write: bool = True


@dataclass(frozen=True, slots=True)
class Person:
    id: int
    login: str
    email: str = ""
    keys: Sequence[SshKey] = ()
    is_locked: bool | None = False
    """Whether the source refuses to let the person sign in. ``None`` means that it has hidden that
    from the token, so an admin must decide."""
    remarks: Sequence[str] = ()
    """What will differ here, for the plan."""
    created: datetime | None = None
    """When the account was created. It tells apart two people who have had the same ID."""


@dataclass(frozen=True, slots=True)
class Team:
    id: int
    slug: str
    """The name that rules and ``CODEOWNERS`` use."""
    members: Mapping[int, Role]
    """A member has ``read``, and one who may manage the team has ``admin``. Groups cannot be
    nested here, so the members of child teams are included."""
    about: str = ""
    role_everywhere: Role | None = None
    """The team's role in all present and future repositories of the owner, and in their wikis."""
    may_create: bool = False
    """Whether its members may create repositories of the owner."""
    remarks: Sequence[str] = ()


def everybody_id(owner_id: int) -> int:
    """Returns the ID of the team that stands for all people of an organization. It is negative, so
    neither a real team nor that of another organization has it."""
    return -owner_id


@dataclass(frozen=True, slots=True)
class Grants:
    """The roles in one repository, by the IDs of their holders, and its deploy keys."""

    people: Mapping[int, Role] = field(default_factory=dict)
    teams: Mapping[int, Role] = field(default_factory=dict)
    deploy_keys: Sequence[SshKey] = ()


@dataclass(frozen=True, slots=True)
class Roster:
    owner_id: int
    is_organization: bool
    """If not, the owner is among ``people``, and has ``admin`` in each of ``repositories``."""
    people: Sequence[Person]
    """All members and collaborators, also those without a role."""
    teams: Sequence[Team] = ()
    members: Mapping[int, Role] = field(default_factory=dict)
    """The people with a role in all repositories. The organization's owners have ``admin``."""
    repositories: Mapping[str, Grants] = field(default_factory=dict)
    """By the path at the source. The path of a wiki ends in ``.wiki``."""
    caller_id: int | None = None
    """The person whose token has read all this."""
    warnings: Sequence[str] = ()

"""Finds groups by the names that GitHub gives to teams: an organization and a slug.

A group that was created as a team belongs to one organization. Any other group is a team of every
organization, under its own name.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from node.protocol.model.ids import OwnerId
from node.records.access.records import Group
from node.records.access.state import AccessState
from node.records.access.terms import Term


class Team(NamedTuple):
    organization: str
    group: OwnerId
    record: Group

    @property
    def slug(self) -> str:
        return slug_of(self.record.team.name) if self.record.team else self.group


def by_slug(
    access: AccessState, organization: str, slug: str, created: Mapping[str, Team] | None = None
) -> Team | None:
    """The slug of an ordinary group is its name, so it may be a former one. A caller with many
    slugs passes the result of ``created_in``."""
    return with_slug(access, organization, slug, created) or with_slug(
        access, organization, access.present_owner(slug), created
    )


def with_slug(
    access: AccessState, organization: str, slug: str, created: Mapping[str, Team] | None = None
) -> Team | None:
    created = created_in(access, organization) if created is None else created
    team = created.get(slug) or as_team(access, organization, slug, created)
    return team if team and team.slug == slug else None


def created_in(access: AccessState, organization: str) -> dict[str, Team]:
    """Returns the groups that were created as teams of the organization, by slug."""
    found = (
        each for name in access.names_of(organization) for each in access.find(Term.TEAM, name)
    )
    teams = (
        Team(organization, OwnerId(each.name), each.value)
        for each in found
        if isinstance(each.value, Group)
    )
    return {team.slug: team for team in teams}


def as_team(
    access: AccessState, organization: str, name: str, created: Mapping[str, Team]
) -> Team | None:
    """Returns a group as a team of the organization.
    If a plain group's name is the slug of a team, the team hides it."""
    record = access.record(name)
    if not isinstance(record, Group):
        return None
    team = Team(organization, OwnerId(name), record)
    holder = created.get(team.slug, None if record.team else team)
    return team if holder and holder.group == name else None


def team_of(access: AccessState, name: str, organization: str) -> Team | None:
    """Returns a group as a team of its own organization, or else of the given one."""
    record = access.record(name)
    if not isinstance(record, Group):
        return None
    return Team(record.team.organization if record.team else organization, OwnerId(name), record)


def slug_of(name: str) -> str:
    return re.sub(r"[^a-z0-9_]+", "-", name.lower()).strip("-")

"""Tells which account or group here stands for a person or a team of the source."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from node.cli.importing.people.marks import Origin


@dataclass(frozen=True, slots=True)
class Directory:
    """It has the present names, by the IDs at the source. It also knows the people whom an earlier
    import has brought, and who have left since. It is empty until people have been imported."""

    accounts: Mapping[int, str] = field(default_factory=dict)
    groups: Mapping[int, str] = field(default_factory=dict)
    teams: Mapping[str, int] = field(default_factory=dict)
    """The IDs of the teams, by their slugs in lower case."""
    owners: Collection[str] = ()
    """The accounts that administer the owner here."""
    misread: Mapping[str, str] = field(default_factory=dict)
    """The mentions, such as ``@bob``, that would not lead to the right account or group. Each has a
    clause that says what to do."""

    @classmethod
    def of(
        cls,
        names: Mapping[Origin, str],
        teams: Mapping[str, int],
        owners: Collection[str],
        misread: Mapping[str, str] = frozendict(),
    ) -> Directory:
        accounts = {origin.id: name for origin, name in names.items() if origin.kind == "user"}
        groups = {origin.id: name for origin, name in names.items() if origin.kind == "team"}
        return cls(accounts, groups, teams, owners, misread)

    def __bool__(self) -> bool:
        return bool(self.accounts or self.groups)

    def account_of(self, person_id: int | None) -> str | None:
        return None if person_id is None else self.accounts.get(person_id)

    def group_of(self, team_id: int | None) -> str | None:
        return None if team_id is None else self.groups.get(team_id)

    def group_named(self, slug: str) -> str | None:
        return self.group_of(self.teams.get(slug.lower()))

    def names(self, people: Iterable[int | None], teams: Iterable[int | None]) -> frozenset[str]:
        """Leaves out those who have no account or group."""
        found = (*map(self.account_of, people), *map(self.group_of, teams))
        return frozenset(filter(None, found))


NOBODY = Directory()

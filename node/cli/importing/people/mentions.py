"""Makes the source's names work in ``CODEOWNERS``, and finds those that cannot.
``node/records/pulls/owners/names.py`` resolves them in the same way."""

from collections.abc import Iterator, Sequence

from node.cli.importing.baseline import digest_of, is_as_written
from node.cli.importing.people.decisions import Decision
from node.cli.importing.people.edits import Edit
from node.cli.importing.people.marks import Records
from node.cli.importing.people.proposals import is_valid
from node.cli.importing.people.roster import Roster
from node.records.access.teams import slug_of

NAME_LENGTH_MAX = 255
ABOUT_LENGTH_MAX = 1000


def team_names(
    decisions: Sequence[Decision], roster: Roster, records: Records, source_owner: str, owner: str
) -> Iterator[Edit]:
    """Gives each imported group its team's name, unless another group has that. A team keeps the
    source's organization if that name is free here, because the files name that one. A name that
    was changed here stays until the source changes it too."""
    keeps_name = is_valid(source_owner) and not records[source_owner]
    organization = source_owner if keeps_name else owner
    teams = {team.id: team for team in roster.teams}
    taken = _teams(records)
    for decision in decisions:
        if decision.origin.kind == "team" and decision.holder and decision.holder.way == "create":
            team = teams[decision.origin.id]
            group = decision.holder.name
            key = records.key_of(decision.origin, "name")
            is_new = not is_as_written(records[group], key, team.slug)
            if is_new and (organization, slug_of(team.slug)) not in taken:
                taken[organization, slug_of(team.slug)] = group
                fields = {
                    "organization": organization,
                    "name": team.slug[:NAME_LENGTH_MAX],
                    "about": team.about[:ABOUT_LENGTH_MAX],
                }
                patch = {"team": fields, "imported": {key: digest_of(team.slug)}}
                yield Edit({group: patch}, f"{group} did not get its team's name")


def misread(decisions: Sequence[Decision], records: Records, source_owner: str) -> dict[str, str]:
    """Returns ``Directory.misread``."""
    teams = _teams(records)
    organization = records.present(source_owner)
    found = {}
    for decision in decisions:
        name = decision.subject.source_name.lower()
        if decision.origin.kind == "user":
            mention = f"@{name}"
            reached = records.present(name) if records.kind_of(name) in ("user", "group") else None
        elif decision.origin.kind == "team":
            mention = f"@{source_owner}/{name}"
            reached = teams.get((organization, slug_of(name))) or _plain_group(records, name)
        else:
            continue
        if decision.holder and reached != decision.holder.name:
            meant = decision.holder.name
            found[mention] = f"which is {meant} here: write @{meant}"
        elif reached and not decision.holder:
            found[mention] = "which is somebody else here: remove it"
    return found


def _teams(records: Records) -> dict[tuple[str, str], str]:
    """Returns the groups by their organizations and slugs."""
    return {
        (record["team"]["organization"], slug_of(record["team"]["name"])): name
        for name, record in records.all.items()
        if "team" in record
    }


def _plain_group(records: Records, name: str) -> str | None:
    present = records.present(name)
    return present if records.kind_of(name) == "group" and "team" not in records[present] else None

"""Finds out who the people of an import are: from the source, or from earlier imports."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import chain

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import records
from node.cli.client.repositories import each_listed, trashed
from node.cli.client.rest import get
from node.cli.importing.hosts.api import TOKEN_VARIABLE, SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITEA, GITHUB, Host
from node.cli.importing.hosts.plan import Move
from node.cli.importing.people import gitea, github
from node.cli.importing.people.directory import NOBODY, Directory
from node.cli.importing.people.marks import Records
from node.cli.importing.people.repositories import is_marked
from node.cli.importing.people.roster import Roster, everybody_id
from node.common.answers.access import WhoAmI
from node.common.answers.members import UpgradeStatus
from node.protocol.features import Feature

READERS = {GITEA: gitea.read, GITHUB: github.read}


def check_ready(url: str, caller: WhoAmI, host: Host, api: SourceApi) -> None:
    """Raises ``CommandError`` unless people can be imported."""
    if host.product not in READERS:
        raise CommandError(
            f"people can be imported from Gitea and GitHub, but not from {host.product}; "
            "leave out --people",
            Exit.USAGE,
        )
    if not api.token:
        raise CommandError(f"--people needs an admin's token in {TOKEN_VARIABLE}", Exit.USAGE)
    if caller["access"] == "open":
        raise CommandError("this cluster has no accounts; leave out --people", Exit.USAGE)
    if not caller["cluster_admin"]:
        raise CommandError(
            "--people needs a cluster admin's token that was created with --may all; "
            "check yours with: gitquorum whoami"
        )
    level = get(url, "/-/upgrade").require("nothing was imported", UpgradeStatus)["level"]
    if refusal := Feature.IMPORTED_PEOPLE.refusal("--people", level):
        raise CommandError(refusal)


def roster_at(api: SourceApi, host: Host, moves: Sequence[Move], records: Records) -> Roster:
    """Reads the people of the repositories that are about to be imported. On Gitea, the team of
    everybody also depends on those that were imported earlier, and are excluded now."""
    repositories = [move for move in moves if not move.wiki_of]
    waiting = [move.hosted for move in repositories if move.result == "waiting"]
    excluded = (move for move in repositories if move.result == "excluded")
    earlier = [move.hosted for move in excluded if is_marked(move, records)]
    if host.product != GITEA or not earlier:
        return _read(api, host, waiting)

    roster = _read(api, host, [*waiting, *earlier])
    wanted = {origin.id for origin in records.holders() if origin.kind == "user"}.union(
        *(team.members for team in roster.teams if team.id != everybody_id(roster.owner_id)),
        *(roster.repositories[each.path].people for each in waiting),
        [] if roster.is_organization else [roster.owner_id],
    )
    return replace(roster, people=[each for each in roster.people if each.id in wanted])


def _read(api: SourceApi, host: Host, repositories: Sequence[HostedRepository]) -> Roster:
    try:
        return READERS[host.product](api, host, repositories)
    except CommandError as error:
        raise CommandError(
            f"nothing was imported, because the people cannot be read: {error}", error.code
        ) from error


def repositories_by_owner(url: str) -> Mapping[str, list[str]]:
    """Returns names in lower case, also those in the trash. An owner need not be an account."""
    found = defaultdict[str, list[str]](list)
    live = (each["repo_id"].lower() for each in each_listed(url))
    deleted = (each["repo_id"].lower() for each in trashed(url))
    for name in chain(live, deleted):
        found[name.partition("/")[0]].append(name)
    return found


def remembered(url: str, caller: WhoAmI, host: Host, owner: str) -> Directory:
    """Returns those whom earlier imports have brought from this host. Only a cluster admin sees
    them. Raises ``CommandError`` and ``NodeSilent``."""
    if host.product not in READERS or caller["access"] == "open" or not caller["cluster_admin"]:
        return NOBODY
    found = Records.read(url, host, entries=False)
    names = {origin: holder.name for origin, holder in found.holders().items()}
    if not names:
        return NOBODY
    teams = {
        team["name"].lower(): origin.id
        for origin, name in names.items()
        if (team := found[name].get("team")) and team["organization"] in (owner, host.owner.lower())
    }
    members = records(url, owner).get(owner, {}).get("members", {})
    admins = {found.present(name) for name, role in members.items() if role == "admin"}
    return Directory.of(names, teams, owners=admins.intersection(names.values()))

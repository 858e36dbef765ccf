"""Puts the roster together from the organization, each repository's lists, and the profiles."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from urllib.parse import quote

from msgspec import UNSET

from node.cli.client.progress import Progress, request_reporter
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import Host
from node.cli.importing.people.github import answers, organization
from node.cli.importing.people.github.answers import Account, Holder, Key, Profile, listed
from node.cli.importing.people.github.organization import Organization
from node.cli.importing.people.roster import Grants, Person, Roster, SshKey
from node.records.access.records import Role


def read(api: SourceApi, host: Host, repositories: Sequence[HostedRepository]) -> Roster:
    """Raises ``CommandError``."""
    caller_id = _caller_id(api, host)
    url = f"{host.api}/orgs/{quote(host.owner, safe='')}"
    answer = api.get(url)
    is_organization = answer.status != 404
    if is_organization:
        settings = answer.require(answers.Organization, "an organization")
        owner_id = settings.id
        found = organization.read(api, url, settings, caller_id)
    else:
        owner = api.get(_user_url(host, host.owner)).require(Account, "a user")
        owner_id = owner.id
        found = Organization({owner.id: owner.login}, admins={owner.id})

    reader = _Reader(api, host, found)
    grants: dict[str, Grants] = {}
    for each in repositories:
        if each.disabled:
            continue
        grants[each.path] = reader.grants_in(each)
        if wiki := each.wiki:
            grants[wiki.path] = replace(grants[each.path], deploy_keys=())
    return Roster(
        owner_id=owner_id,
        is_organization=is_organization,
        people=[reader.person(*each) for each in found.logins.items()],
        teams=[
            replace(each, remarks=[*each.remarks, *sorted(reader.team_remarks[each.id])])
            for each in found.teams.values()
        ],
        members=found.members,
        repositories=grants,
        caller_id=caller_id,
        warnings=found.warnings,
    )


class _Reader:
    def __init__(self, api: SourceApi, host: Host, found: Organization) -> None:
        """``found`` gains the logins of the outside collaborators."""
        self._api = api
        self._host = host
        self._found = found
        self._progress = Progress(request_reporter())
        self._remarks = defaultdict[int, set[str]](set)
        self.team_remarks = defaultdict[int, set[str]](set)

    def grants_in(self, repository: HostedRepository) -> Grants:
        self._progress.report(f"reading who has access to {repository.path}")
        url = self._host.api_url(repository.path)
        teams = self._teams_in(url) if self._found.teams else {}
        if self._found.everybody and (repository.private is False or repository.is_internal):
            teams[self._found.everybody] = "read"
        people = self._people_in(url, teams)
        for admin in self._found.admins:
            people[admin] = "admin"
        keys = [
            SshKey(each.key, each.title or "", may_write=not each.read_only)
            for each in listed(self._api, f"{url}/keys", Key, "deploy keys")
            if each.enabled
        ]
        return Grants(people, teams, keys)

    def person(self, person_id: int, login: str) -> Person:
        """The profile is read last. It shows that the keys were not those of a new holder of the
        name."""
        self._progress.report(f"reading the keys of {login}")
        url = _user_url(self._host, login)
        first = self._api.get(f"{url}/keys?per_page=100")
        keys = [SshKey(each.key) for each in self._api.items_if_any(first, Key, "keys")]
        answer = self._api.get(url)
        remarks = sorted(self._remarks[person_id])
        profile = None if answer.status == 404 else answer.require(Profile, "a user")
        if profile is None or profile.id != person_id:
            remarks.append("GitHub does not show this account")
            return Person(person_id, login, is_locked=None, remarks=remarks)
        is_server = self._host.api.endswith("/api/v3")
        is_unknown = is_server and profile.suspended_at is UNSET
        is_locked = None if is_unknown else bool(profile.suspended_at)
        email = profile.email or ""
        return Person(person_id, login, email, keys, is_locked, remarks, profile.created_at)

    def _teams_in(self, url: str) -> dict[int, Role]:
        roles = {}
        for each in listed(self._api, f"{url}/teams", Holder, "teams"):
            if each.role:
                roles[each.id] = each.role
            if each.remark:
                self.team_remarks[each.id].add(each.remark)
        return self._found.inherited(roles)

    def _people_in(self, url: str, teams: dict[int, Role]) -> dict[int, Role]:
        """GitHub shows only a collaborator's highest role. If a team or the organization gives that
        too, the own grant is only known to allow reading. More would outlast the membership."""
        roles: dict[int, Role] = {}
        direct = f"{url}/collaborators?affiliation=direct"
        for each in listed(self._api, direct, Holder, "collaborators"):
            if each.type != "User":
                continue
            self._found.logins[each.id] = each.login
            if each.role:
                is_explained = each.role == self._found.role_of(each.id, teams)
                roles[each.id] = "read" if is_explained else each.role
            if each.remark:
                self._remarks[each.id].add(each.remark)
        return roles


def _caller_id(api: SourceApi, host: Host) -> int | None:
    """An app's token belongs to no account."""
    answer = api.get(f"{host.api}/user")
    return None if answer.status == 403 else answer.require(Account, "a user").id


def _user_url(host: Host, login: str) -> str:
    return f"{host.api}/users/{quote(login, safe='')}"

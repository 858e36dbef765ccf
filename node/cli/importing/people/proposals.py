"""Proposes a line of the plan for each person and team that the plan lacks.

A name that is in use here is left to the admin. It is linked only on further evidence: the caller
holds a token of both accounts, or has chosen the owner.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass

from node.cli.importing.hosts.listing import Host
from node.cli.importing.people.marks import Origin, Records
from node.cli.importing.people.plan_file import Action, Entry, PlanFile
from node.cli.importing.people.roster import Person, Roster
from node.common.text.wording import counted, some
from node.protocol.model.names import NameRefused, check_owner
from node.records.access.records import RESERVED
from node.records.access.teams import slug_of
from node.records.catalog.wiki_edits import WIKI_SUFFIX

STEM_LENGTH_MAX = 56
"""It leaves room for the name of the host."""
TEAMS_SHOWN_MAX = 5


@dataclass(frozen=True, slots=True)
class Target:
    """Where the repositories go, and who imports them. Names are in lower case."""

    owner: str
    is_chosen: bool
    """Whether the command line names the owner."""
    read: Mapping[str, str]
    """The names of the repositories whose roles were read, by their paths at the source."""
    unread: Collection[str]
    """The names of the source's other repositories, which stay as they are."""
    caller: str
    repositories: Callable[[], Mapping[str, list[str]]]
    """Lists the cluster's repositories by their owners. Only a run with newcomers needs that."""

    def owned_by(self, name: str) -> list[str]:
        return self.repositories().get(name, [])


@dataclass(frozen=True, slots=True)
class Subject:
    """Something that has a line in the plan."""

    origin: Origin
    source_name: str
    description: str
    person: Person | None = None


def subjects_of(roster: Roster, host: Host) -> list[Subject]:
    teams = defaultdict[int, list[str]](list)
    for team in roster.teams:
        for member in team.members:
            teams[member].append(team.slug)
    grants = [each for path, each in roster.repositories.items() if not path.endswith(WIKI_SUFFIX)]
    of_people = Counter(holder for each in grants for holder in each.people)
    of_teams = Counter(holder for each in grants for holder in each.teams)

    found = []
    if roster.is_organization:
        found.append(Subject(Origin("org", roster.owner_id), host.owner, "the owner"))
    for team in sorted(roster.teams, key=lambda each: each.slug.lower()):
        roles = _roles(team.role_everywhere, of_teams[team.id])
        facts = [counted(len(team.members), "member"), *roles, *team.remarks]
        found.append(Subject(Origin("team", team.id), team.slug, "; ".join(facts)))
    for person in sorted(roster.people, key=lambda each: each.login.lower()):
        facts = [
            person.email,
            counted(len(person.keys), "key") if person.keys else "",
            f"in {some(teams[person.id], TEAMS_SHOWN_MAX)}" if teams[person.id] else "",
            *_roles(roster.members.get(person.id), of_people[person.id]),
            "locked out, so it gets no access" if person.is_locked else "",
            *person.remarks,
        ]
        description = "; ".join(filter(None, facts))
        found.append(Subject(Origin("user", person.id), person.login, description, person))
    return found


def _roles(everywhere: str | None, grants: int) -> Iterator[str]:
    if everywhere:
        yield f"{everywhere} in all repositories"
    if grants:
        yield f"a role in {counted(grants, 'repository', 'repositories')}"


def is_valid(name: str) -> bool:
    try:
        check_owner(name)
    except NameRefused:
        return False
    return name not in RESERVED


class Proposer:
    def __init__(
        self, roster: Roster, host: Host, target: Target, records: Records, plan: PlanFile
    ) -> None:
        self._roster = roster
        self._host = host
        self._target = target
        self._records = records
        self._holders = records.holders()
        self._planned = {each.name for each in plan.entries.values() if each.action == "create"}

    def propose(self, subject: Subject) -> tuple[Entry, str]:
        """Returns the entry and its comment. Raises ``CommandError`` and ``NodeSilent``."""
        action, name, reason = self._choice(subject)
        if action == "create":
            self._planned.add(name)
        comment = "; ".join(filter(None, (reason, subject.description)))
        return Entry(subject.origin, subject.source_name, action, name), comment

    def _choice(self, subject: Subject) -> tuple[Action, str, str]:
        if subject.origin.kind == "org":
            return self._for_owner(subject.origin)
        if holder := self._holders.get(subject.origin):
            return holder.way, holder.name, "imported earlier"
        name = self._name_for(subject)
        is_caller = subject.origin == ("user", self._roster.caller_id)
        if is_caller and name == self._target.caller:
            return "link", name, "you"
        if reason := self._why_taken(name):
            return "ask", name, reason
        if subject.person and subject.person.is_locked is None:
            return "ask", name, "only a site admin's token shows whether this person is locked out"
        return "create", name, ""

    def _for_owner(self, origin: Origin) -> tuple[Action, str, str]:
        target = self._target
        record = self._records[target.owner]
        if way := self._records.way_of(target.owner, origin):
            return way, target.owner, "imported earlier"
        if not target.is_chosen:
            if record.get("members", {}).keys() - {target.caller}:
                return "ask", target.owner, "a group of this name exists, and has members"
            if record.get("grants") or record.get("creators"):
                return "ask", target.owner, "a group of this name exists, and gives roles"
            if self._has_other_repositories() or self._is_grantee():
                return "ask", target.owner, "its people would get roles in other repositories too"
        return "link" if record else "create", target.owner, ""

    def _name_for(self, subject: Subject) -> str:
        name = subject.source_name.lower()
        if subject.origin.kind == "team":
            name = f"{self._target.owner}-{slug_of(name) or subject.origin.id}"
        if is_valid(name):
            return name
        stem = re.sub(r"[^a-z0-9]+", "-", name)[:STEM_LENGTH_MAX].strip("-")
        return f"{stem or subject.origin.id}-{self._host.product.lower()}"

    def _why_taken(self, name: str) -> str:
        if name in self._planned:
            return "another line has this name"
        if self._records[name].get("kind") == "removed":
            return "this name was used here before"
        if self._records[name]:
            noun = "a group" if self._records.kind_of(name) == "group" else "an account"
            return f"{noun} of this name exists here"
        is_owner = name == self._target.owner
        if self._has_other_repositories() if is_owner else self._target.owned_by(name):
            return "this name owns repositories here"
        return ""

    def _is_grantee(self) -> bool:
        records = self._records.all.values()
        roles = (each.get("grants", {}) | each.get("creators", {}) for each in records)
        return any(self._target.owner in each for each in roles)

    def _has_other_repositories(self) -> bool:
        owned = self._target.owned_by(self._target.owner)
        own = {*self._target.read.values(), *self._target.unread}
        return any(name not in own for name in owned)

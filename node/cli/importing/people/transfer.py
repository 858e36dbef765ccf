"""The steps that bring an owner's people, around the import of its repositories.

1. ``review`` completes the plan, shows it, and asks. Nothing in the cluster changes until then.
2. ``admit`` creates and links the accounts and groups, so that rules and pull requests can name
   them. It withdraws what the source has withdrawn, before new commits arrive.
3. ``grant`` gives the roles, keys and tokens, once the repositories have their rules.

Each step computes its edits from the records as they are, so it can be repeated at any point.
"""

from collections.abc import Collection, Iterable
from pathlib import Path

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter, announce
from node.cli.client.writes import Ask, redone
from node.cli.importing.hosts.listing import Host
from node.cli.importing.hosts.plan import Move
from node.cli.importing.people import accounts, mentions, repositories
from node.cli.importing.people.decisions import Decision, decide
from node.cli.importing.people.directory import Directory
from node.cli.importing.people.edits import Edit, write_edits
from node.cli.importing.people.marks import Origin, Records, origin_of
from node.cli.importing.people.outcome import PeopleOutcome
from node.cli.importing.people.plan_file import PlanFile
from node.cli.importing.people.proposals import Proposer, Target, subjects_of
from node.cli.importing.people.rights import Rights
from node.cli.importing.people.roles import given_by, served_by_others
from node.cli.importing.people.roster import Roster
from node.cli.importing.pointers import some_of
from node.common.text.wording import counted


class Transfer:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(
        self, url: str, host: Host, roster: Roster, target: Target, plan: Path, *, is_update: bool
    ) -> None:
        self.outcome = PeopleOutcome(plan, notes=list(roster.warnings))
        self._url = url
        self._host = host
        self._roster = roster
        self._target = target
        self._is_update = is_update
        self._subjects = subjects_of(roster, host)
        self._plan = PlanFile(plan, f"{host.web}/{host.owner}")

    def draft(self, *, may_start_over: bool) -> None:
        """Adds the newcomers to the plan, and judges it."""
        self._plan = PlanFile.read(self._plan.path, self._plan.source)
        records = Records.read(self._url, self._host)
        is_new = not self._plan.text
        if is_new and not may_start_over and any(given_by(records, origin_of(self._roster))):
            # A new plan would bring those whom the earlier one has skipped.
            raise CommandError(
                f"the people of {self._host.owner} were imported with a plan, and "
                f"{self._plan.path} is missing; name that plan, or write a new one with --dry-run",
                Exit.USAGE,
            )
        proposer = Proposer(self._roster, self._host, self._target, records, self._plan)
        newcomers = [each for each in self._subjects if each.origin not in self._plan.entries]
        self._plan.add(map(proposer.propose, newcomers))
        self.outcome.decisions = self._judged(records)
        self.outcome.former_names = self._former_names(self.outcome.decisions, records)

    def review(self, reporter: Reporter, consent: Ask) -> None:
        """Asks again if the plan is edited during the question."""
        shown = None
        while shown != PlanFile.read(self._plan.path, self._plan.source).text:
            self.draft(may_start_over=False)
            shown = self._plan.text
            count = sum(each.is_new for each in self.outcome.decisions)
            if count or self.outcome.undecided:
                announce(self.outcome.statement(), reporter)
            self._check_decided()
            if count:
                what = counted(count, "account or group", "accounts and groups")
                consent(f"Create or link {what}, with the roles that the source gives?")

    def admit(self) -> Directory:
        redone(self._admit)
        return redone(self._prepare)

    def grant(self, arrived: Collection[Move]) -> None:
        redone(lambda: self._grant(arrived))

    def _admit(self) -> None:
        records = Records.read(self._url, self._host)
        decisions = self._judged(records)
        self.outcome.revise(decisions)
        self._check_decided()
        names = self._former_names(decisions, records)
        creations = accounts.creations(decisions, records, names)
        refusals = self._create(records, creations)
        if refusals and not self._is_update:
            raise self._stopped(refusals)

        decisions = self._judged(records)
        kept = served_by_others(records, origin_of(self._roster))
        edits = [
            *accounts.unlinks(decisions, records, kept),
            *accounts.links(decisions, records, names),
        ]
        self.outcome.refusals = refusals + write_edits(self._url, records, edits)

    def _create(self, records: Records, creations: Iterable[Edit]) -> list[str]:
        """Only the owner may take a name that has repositories, which the plan has considered."""
        edits = list(creations)
        own = [each for each in edits if self._target.owner in each.patch]
        others = [each for each in edits if self._target.owner not in each.patch]
        refusals = write_edits(self._url, records, others)
        return refusals + write_edits(self._url, records, own, consent=lambda question: None)

    def _prepare(self) -> Directory:
        rights = self._rights()
        rights.withdraw()
        records = rights.records
        decisions = rights.decisions
        source_owner = self._host.owner.lower()
        edits = mentions.team_names(
            decisions, self._roster, records, source_owner, self._target.owner
        )
        self.outcome.refusals += write_edits(self._url, records, list(edits))

        skipped = {each.origin for each in decisions if not each.holder}
        holders = records.holders().items()
        names = {origin: holder.name for origin, holder in holders if origin not in skipped}
        members = self._roster.members.items()
        admins = (Origin("user", person) for person, role in members if role == "admin")
        return Directory.of(
            names,
            teams={team.slug.lower(): team.id for team in self._roster.teams},
            owners={names[each] for each in admins if each in names},
            misread=mentions.misread(decisions, records, source_owner),
        )

    def _grant(self, arrived: Collection[Move]) -> None:
        rights = self._rights()
        marks = list(repositories.marks_of(arrived, rights.records))
        self.outcome.refusals += write_edits(self._url, rights.records, marks)
        rights.grant({move.name.lower() for move in arrived})

    def _rights(self) -> Rights:
        records = Records.read(self._url, self._host)
        decisions = [each.as_admitted() for each in self._judged(records)]
        return Rights(self._url, self._roster, self._target, records, decisions, self.outcome)

    def _judged(self, records: Records) -> list[Decision]:
        entries = self._plan.entries
        owner = origin_of(self._roster)
        return decide(
            self._subjects, entries, records, self._target, owner, is_update=self._is_update
        )

    def _check_decided(self) -> None:
        """An update goes on without the undecided people, so that it still withdraws roles."""
        lines = (each for each in self.outcome.decisions if each.result == "undecided")
        if any(not self._is_update or each.is_essential for each in lines):
            raise self._stopped(self.outcome.undecided)

    def _stopped(self, reasons: list[str]) -> CommandError:
        return CommandError(
            f"no repository was imported; edit {self._plan.path}, and run the command again:"
            f"{some_of(reasons)}"
        )

    def _former_names(self, decisions: Collection[Decision], records: Records) -> dict[str, str]:
        def is_used(name: str) -> bool:
            return name == self._target.owner or bool(self._target.owned_by(name))

        return accounts.former_names(decisions, records, is_used)

"""The steps that bring an owner's people, around the import of its repositories.

1. ``review`` completes the plan, shows it, and asks. Nothing in the cluster changes until then.
2. ``admit`` creates and links the accounts and groups, so that rules and pull requests can name
   them. It withdraws what the source has withdrawn, before new commits arrive.
3. ``grant`` gives the roles, keys and tokens, once the repositories have their rules.

Each step computes its edits from the records as they are, so it can be repeated at any point.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter, announce
from node.cli.client.writes import Ask, redone
from node.cli.importing.hosts.listing import Host
from node.cli.importing.people import accounts, keys, mentions
from node.cli.importing.people.approvers import notes_on_readers
from node.cli.importing.people.decisions import Decision, decide
from node.cli.importing.people.directory import Directory
from node.cli.importing.people.edits import Edit, write_edits
from node.cli.importing.people.keys import Ring
from node.cli.importing.people.marks import Origin, Records
from node.cli.importing.people.outcome import PeopleOutcome
from node.cli.importing.people.plan_file import PlanFile
from node.cli.importing.people.proposals import Proposer, Target, subjects_of
from node.cli.importing.people.roles import Roles, Slot, given_by, wanted_roles
from node.cli.importing.people.roster import Roster, SshKey
from node.cli.importing.people.tokens_file import saved_tokens, tokens_file_of
from node.cli.importing.pointers import some_of
from node.common.text.wording import counted, some


class Transfer:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(
        self,
        url: str,
        host: Host,
        roster: Roster,
        target: Target,
        plan: Path,
        repositories: Mapping[str, str],
        *,
        is_update: bool,
    ) -> None:
        """``repositories`` has the names here by the paths at the source, for those whose roles
        were read."""
        self.outcome = PeopleOutcome(plan, notes=list(roster.warnings))
        self._url = url
        self._host = host
        self._roster = roster
        self._target = target
        self._repositories = repositories
        self._is_update = is_update
        self._origin = Origin("org" if roster.is_organization else "user", roster.owner_id)
        self._subjects = subjects_of(roster, host)
        self._plan = PlanFile(plan, f"{host.web}/{host.owner}")
        self._records = Records({}, host)
        self._decisions: list[Decision] = []

    def draft(self, *, may_start_over: bool) -> None:
        """Adds the newcomers to the plan, and judges it."""
        self._plan = PlanFile.read(self._plan.path, self._plan.source)
        records = Records.read(self._url, self._host)
        if not (self._plan.text or may_start_over) and any(given_by(records, self._origin)):
            raise CommandError(
                f"the people of {self._host.owner} were imported with a plan, and "
                f"{self._plan.path} is missing; name that plan, or write a new one with --dry-run",
                Exit.USAGE,
            )
        proposer = Proposer(self._roster, self._host, self._target, records, self._plan)
        newcomers = [each for each in self._subjects if each.origin not in self._plan.entries]
        self._plan.add(map(proposer.propose, newcomers))
        self._judge(records)
        self.outcome.decisions = self._decisions
        self.outcome.former_names = self._former_names()

    def review(self, reporter: Reporter, consent: Ask) -> None:
        """Asks again if the plan is edited during the question."""
        shown = None
        while shown != PlanFile.read(self._plan.path, self._plan.source).text:
            self.draft(may_start_over=False)
            shown = self._plan.text
            if any(each.is_new or each.result == "undecided" for each in self._decisions):
                announce(self.outcome.statement(), reporter)
            self._check_decided()
            if count := sum(each.is_new for each in self._decisions):
                what = counted(count, "account or group", "accounts and groups")
                consent(f"Create or link {what}, and give the roles of the source?")

    def admit(self, unread: Collection[str]) -> Directory:
        """``unread`` names the repositories that are to stay as they are."""
        redone(self._admit)
        self._step(partial(self._withdraw, unread))
        known = {each.origin: each.holder.name for each in self._decisions if each.holder}
        names = {origin: holder.name for origin, holder in self._records.holders().items()}
        for each in self._decisions:
            names.pop(each.origin, None)
        admins = (person for person, role in self._roster.members.items() if role == "admin")
        return Directory.of(
            names | known,
            teams={team.slug.lower(): team.id for team in self._roster.teams},
            owners=list(filter(None, (known.get(Origin("user", each)) for each in admins))),
            misread=mentions.misread(self._decisions, self._records, self._host.owner.lower()),
        )

    def grant(self, arrived: Collection[str]) -> None:
        """``arrived`` names the repositories that this run has imported. Any other may be a
        namesake that has never been the source's."""
        self._step(partial(self._grant, arrived))

    def _admit(self) -> None:
        self._judge(Records.read(self._url, self._host))
        self._check_decided()
        self._report_decisions()
        records = self._records
        names = self._former_names()
        owner = self._target.owner
        created = list(
            accounts.with_former_names(accounts.creations(self._decisions, records), names)
        )
        # The plan has named the owner, which may have the repositories of an earlier run.
        refusals = self._write(each for each in created if owner not in each.patch)
        refusals += self._write((each for each in created if owner in each.patch), reuses_name=True)
        if refusals and not self._is_update:
            raise CommandError(
                f"edit {self._plan.path}, and run the command again:{some_of(refusals)}"
            )

        self._judge(records)
        absent = {each.entry.name for each in self._decisions if each.result == "created"}
        linking = [each for each in self._decisions if each.entry.name not in absent]
        names = {login: name for login, name in names.items() if not records[login]}
        refusals += self._write(accounts.with_former_names(accounts.links(linking, records), names))
        self.outcome.refusals = refusals

    def _step(self, step: Callable[[], list[str]]) -> None:
        """Runs a step for those who have been admitted. It returns the refusals."""

        def attempt() -> list[str]:
            self._judge(Records.read(self._url, self._host))
            self._decisions = [each.as_admitted() for each in self._decisions]
            return step()

        self.outcome.refusals += redone(attempt)

    def _withdraw(self, unread: Collection[str]) -> list[str]:
        records = self._records
        locks = list(accounts.lockouts(self._decisions, records, self._target.caller))
        refusals = write_edits(self._url, records, locks, settles_later=True)
        source_owner = self._host.owner.lower()
        refusals += self._write(
            mentions.team_names(
                self._decisions, self._roster, records, source_owner, self._target.owner
            )
        )

        read = set(self._repositories.values())
        remaining = set(self._receivers().values())

        def is_known(slot: Slot) -> bool:
            if "/" not in slot.record:
                is_other_copy = records.has_mark(slot.record, self._origin)
                return slot.record == self._target.owner or not is_other_copy
            is_own = slot.record.startswith(f"{self._target.owner}/")
            has_left = is_own and slot.record not in unread and slot.holder not in remaining
            return slot.record in read or has_left

        roles = self._roles()
        slots = roles.withdrawn(is_known)
        refusals += self._write(roles.edits(slots))
        self.outcome.roles_withdrawn += len(slots)
        self._note_leavers({slot.holder for slot in slots} - remaining)

        people = {each.origin for each in self._decisions if each.holder}

        def has_known_keys(ring: Ring) -> bool:
            if "/" in ring.holder:
                return ring.origin == self._origin and ring.holder in read
            return ring.origin in people

        return refusals + self._write(keys.removals(records, self._keys(), has_known_keys))

    def _grant(self, arrived: Collection[str]) -> list[str]:
        records = self._records

        def is_there(record: str) -> bool:
            return "/" not in record or record in arrived

        roles = self._roles()
        slots = [slot for slot in roles.raised() if is_there(slot.record)]
        refusals = self._write(roles.edits(slots))
        self.outcome.roles_given += len(slots) - len(refusals)

        wanted = {ring: each for ring, each in self._keys().items() if is_there(ring.holder)}
        additions, notes = keys.additions(records, wanted)
        refusals += self._write(additions)

        save = partial(saved_tokens, tokens_file_of(self._plan.path))
        lacking = accounts.lacking_tokens(self._decisions, records)
        refusals += self._write(accounts.first_tokens(lacking, records, save))
        for repository in sorted(arrived):
            notes += notes_on_readers(self._url, records, repository)
        self.outcome.notes += notes
        return refusals

    def _judge(self, records: Records) -> None:
        self._records = records
        self._decisions = decide(
            self._subjects,
            self._plan.entries,
            records,
            self._target.owner,
            is_update=self._is_update,
        )

    def _report_decisions(self) -> None:
        """A repeated attempt finds those unchanged whom an earlier one has created."""
        new = {each.origin: each for each in self.outcome.decisions if each.is_new}
        self.outcome.decisions = [
            new.get(each.origin, each) if each.result == "unchanged" else each
            for each in self._decisions
        ]

    def _check_decided(self) -> None:
        """An update goes on without the undecided people, so that it still withdraws roles."""
        lines = [each for each in self._decisions if each.result == "undecided"]
        if any(not self._is_update or each.origin.kind == "org" for each in lines):
            reasons = [f"{each.title}: {each.reason}" for each in lines]
            raise CommandError(
                f"nothing was imported; decide these lines of {self._plan.path}, and run the "
                f"command again:{some_of(reasons)}"
            )

    def _former_names(self) -> dict[str, str]:
        def is_used(name: str) -> bool:
            return name == self._target.owner or bool(self._target.owned_by(name))

        return accounts.former_names(self._decisions, self._records, is_used)

    def _receivers(self) -> dict[Origin, str]:
        return {
            each.origin: each.holder.name
            for each in self._decisions
            if each.holder and not accounts.is_locked(each, self._records)
        }

    def _roles(self) -> Roles:
        wanted = wanted_roles(self._roster, self._receivers(), self._repositories)
        return Roles(self._records, self._origin, wanted)

    def _keys(self) -> dict[Ring, Sequence[SshKey]]:
        receivers = self._receivers()
        found = {
            Ring(each.holder.name, each.origin): each.subject.person.keys
            for each in self._decisions
            if each.holder and each.holder.way != "link" and each.subject.person
            if each.origin in receivers
        }
        for path, name in self._repositories.items():
            if grants := self._roster.repositories.get(path):
                found[Ring(name, self._origin)] = grants.deploy_keys
        return found

    def _note_leavers(self, names: Collection[str]) -> None:
        users = (name for name in names if self._records.kind_of(name) == "user")
        enabled = sorted(name for name in users if not self._records[name].get("disabled"))
        if enabled:
            self.outcome.notes.append(
                f"these accounts have lost their roles, but can still sign in: {some(enabled)}; "
                "to lock one out, run: gitquorum user disable NAME"
            )

    def _write(self, edits: Iterable[Edit], *, reuses_name: bool = False) -> list[str]:
        consent = (lambda question: None) if reuses_name else None
        return write_edits(self._url, self._records, list(edits), consent=consent)

"""The result of a restore, which may have read several backups, and the commands that it
suggests."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any

from node.cli.backup.folder.backup_set import BackupSet
from node.cli.backup.restore.identity import Relation
from node.cli.backup.restore.owners import Owners
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.errors import CommandError, Exit
from node.cli.client.restoration import takeover_advice
from node.common.answers.recovery import RestorationState
from node.common.text.shell import command_line
from node.common.text.wording import counted, left_out_lines, section, some


@dataclass(frozen=True, slots=True)
class Order:
    """The arguments of a restore from one backup."""

    number: int
    only: tuple[str, ...] = ()
    new_name: str = ""
    trust_names: bool = False
    accounts: bool = False
    reopen: bool = False
    lacking_files: frozenset[str] = frozenset()
    """The repositories that are known to lack saved large files.
    This is not an argument of the command."""

    def translated(self, owners: Owners) -> Order:
        """Returns the same order with the owners' present names."""
        only = dict.fromkeys(map(owners.repository, self.only))
        lacking = map(owners.repository, self.lacking_files)
        return replace(
            self,
            only=tuple(only),
            new_name=owners.chosen(self.new_name),
            lacking_files=frozenset(lacking),
        )

    def command(self, folder: BackupSet) -> str:
        words = [
            "--number",
            str(self.number),
            *(word for name in self.only for word in ("--only", name)),
        ]
        if self.new_name:
            words += ["--as", self.new_name]
        flags = {
            "--trust-names": self.trust_names,
            "--accounts": self.accounts,
            "--reopen": self.reopen,
        }
        words += [flag for flag, is_set in flags.items() if is_set]
        return f"gitquorum restore {folder.quoted} {command_line(words)}"


@dataclass(slots=True)
class Report:
    """Repositories are listed under their names in lower case."""

    number: int
    """The backup that was asked for."""
    restored: DiskMap[str, bool] = field(default_factory=disk_set)
    existing: DiskMap[str, bool] = field(default_factory=disk_set)
    failed: dict[str, str] = field(default_factory=dict)
    compared: DiskMap[str, Relation] = field(default_factory=lambda: DiskMap(Relation))  # type: ignore[arg-type]
    commands: list[str] = field(default_factory=list)
    """The commands that restore what has failed."""
    reserved: set[str] = field(default_factory=set)
    """The names that must not be suggested: the new names in these commands, and those that earlier
    backups will restore."""
    rights: str = ""
    left_out: list[str] = field(default_factory=list)
    lacking: int = 0
    """The number of large files that are missing or damaged in the folder."""
    damaged_history: set[str] = field(default_factory=set)
    """Why some history was left out."""
    incomplete: list[str] = field(default_factory=list)
    """The restored repositories that were incomplete at the backup."""
    unconfirmed_rights: set[str] = field(default_factory=set)
    """The repositories whose saved rights were due, but may be those of another repository."""
    namesakes: set[str] = field(default_factory=set)
    """See ``Rights.namesakes``."""
    surplus: list[str] = field(default_factory=list)
    """The access that this backup lacks, and that stays because it is the cluster's own or the
    caller needs it."""
    withdrawn: list[str] = field(default_factory=list)
    """The access that the cluster had after an earlier restore, and that this one has withdrawn."""
    kept_closed: list[str] = field(default_factory=list)
    """The saved access that was not restored, because a later backup lacks it."""
    reopening: str = ""
    """The command that restores that access too."""
    has_outage: bool = False
    """Whether a repository has failed because something was unavailable."""
    restoration: RestorationState | None = None

    def lose_history(self, whose: str, damage: object) -> None:
        self.damaged_history.add(str(damage))
        self.left_out.append(f"{whose}: a part of its history, because {damage}")

    def as_json(self) -> dict[str, Any]:
        return {
            "number": self.number,
            "restored": list(self.restored),
            "existing": list(self._existing()),
            "failed": self.failed,
            "compared": dict(self.compared.items()),
            "commands": list(dict.fromkeys(self.commands)),
            "rights": self.rights,
            "unconfirmed_rights": sorted(self.unconfirmed_rights),
            "surplus_rights": self.surplus,
            "withdrawn_rights": self.withdrawn,
            "kept_closed": self.kept_closed,
            "left_out": list(dict.fromkeys(self.left_out)),
            "awaits_takeover": bool(self.restoration and self.restoration["awaits_takeover"]),
        }

    def _existing(self) -> Iterator[str]:
        return (
            name for name in self.existing if name not in self.restored and name not in self.failed
        )

    def text(self) -> str:
        summary = (
            f"restored {counted(len(self.restored), 'repository', 'repositories')}; "
            f"{sum(1 for _ in self._existing())} already existed"
        )
        relations = Counter(map(self.compared.get, chain(self._existing(), self.failed)))
        counts = [
            f"{count} {each}"
            for each in ("same", "ahead", "behind", "diverged")
            if (count := relations[each])
        ]
        compared = [f"compared with the backup: {', '.join(counts)}"] if counts else []
        commands = section("to restore the rest, run:", dict.fromkeys(self.commands))
        withdrawn = section(
            f"withdrawn, because backup {self.number} or a later one lacks it:", self.withdrawn
        )
        surplus = section(
            "not in the backup, but kept because it was given here or you use it:", self.surplus
        )
        closed = section(
            f"kept closed, because it was closed after backup {self.number}:", self.kept_closed
        )
        if closed:
            closed.append(f"to open all of that again, run: {self.reopening}")
        shown = set(self.kept_closed)
        left_out = [each for each in dict.fromkeys(self.left_out) if each not in shown]
        return "\n".join(
            [
                summary,
                *compared,
                self.rights,
                *left_out_lines(left_out),
                *closed,
                *withdrawn,
                *surplus,
                *commands,
                *filter(None, [takeover_advice(self.restoration)]),
            ]
        )

    @property
    def is_finished(self) -> bool:
        """Whether a rerun has nothing left to do.
        It cannot make up for what the backup itself lacks, or could not confirm."""
        return not (self.failed or self.namesakes)

    def check(self) -> None:
        """Raises ``CommandError`` unless everything was restored."""
        if self.failed:
            failed = counted(len(self.failed), "repository is", "repositories are")
            advice = (
                "run the commands above"
                if len(self.commands) >= len(self.failed)
                else "fix the errors above"
            )
            raise CommandError(
                f"{failed} not restored; {advice}, then run the same command to continue",
                Exit.UNAVAILABLE if self.has_outage else Exit.FAILED,
            )
        if self.namesakes:
            raise CommandError(
                f"the rights of {some(sorted(self.namesakes))} are not restored, because an "
                "account or group got that name after the restore began. If it is meant to be the "
                "saved one, run the command above"
            )
        if self.unconfirmed_rights:
            raise CommandError(
                f"the rights of {some(sorted(self.unconfirmed_rights))} are not restored, because "
                "the backup could not confirm them. They are correct unless a repository was "
                "erased and created again under its name. If none was, run the command above, "
                "which overwrites all accounts, tokens and rights with the saved ones"
            )
        if self.lacking:
            raise CommandError(
                f"the backup lacks {counted(self.lacking, 'large file')}; "
                "see: gitquorum manual use/large-files#lost-files"
            )
        if self.damaged_history:
            raise CommandError(
                f"some history is not restored, because {min(self.damaged_history)}; "
                "to find a backup that has it, see: gitquorum backup verify"
            )
        if self.incomplete:
            advice = "to use what has arrived, see: gitquorum manual run/backup#large-repositories"
            raise CommandError(
                f"{self.incomplete[0]} was incomplete at the backup, and cannot be cloned; {advice}"
            )

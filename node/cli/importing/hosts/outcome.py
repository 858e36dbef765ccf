"""The results of importing all repositories of an owner, and of a dry run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from node.cli.client.errors import CommandError, Exit
from node.cli.importing.hosts.listing import GITEA, GITHUB, GITLAB, Host
from node.cli.importing.hosts.plan import Move
from node.cli.importing.people.outcome import PeopleOutcome
from node.cli.importing.pointers import some_of
from node.common.text.wording import counted

_EVERYWHERE = ["permissions", "webhooks", "CI results", "packages", "switched-off wikis and issues"]
_OF_PULLS = "labels, reactions and pending reviews"
NOT_COUNTED = {
    GITHUB: [*_EVERYWHERE, _OF_PULLS, "projects", "discussions", "gists"],
    GITEA: [*_EVERYWHERE, _OF_PULLS, "projects"],
    GITLAB: [*_EVERYWHERE, "snippets", "epics", "group wikis", "projects shared from other groups"],
}


@dataclass(frozen=True, slots=True)
class OwnerOutcome:
    host: Host
    owner: str
    moves: Sequence[Move]
    saw_drafts: bool
    """Whether the source has shown the token any draft release."""
    problem: str
    """Why the lists of repositories could not be compared, or an empty string."""
    people: PeopleOutcome | None = None

    @property
    def not_counted(self) -> list[str]:
        """The kinds of data that were neither copied nor counted."""
        kinds = list(NOT_COUNTED[self.host.product])
        if self.people:
            kinds.remove("permissions")
        permissions = (move.hosted.permissions for move in self.moves if move.report)
        reads_only = any(each and each.push is False for each in permissions)
        if self.host.product != GITLAB and (reads_only or not self.saw_drafts):
            kinds.append("draft releases where the token may not write")
        return kinds

    def check(self) -> None:
        """Raises ``CommandError`` unless every repository was imported and compared."""
        codes = [move.code for move in self.moves if move.code]
        if codes:
            total = counted(len(self.moves), "repository", "repositories")
            raise CommandError(
                f"the import is incomplete for {len(codes):,} of {total}; run the command again "
                "when the problems above are solved, or leave repositories out with --exclude",
                Exit.UNKNOWN if Exit.UNKNOWN in codes else Exit.FAILED,
            )
        if self.problem:
            raise CommandError(f"{self.problem}; run the command again")
        if self.people and self.people.problems:
            raise CommandError(
                "the import of people is incomplete; run the command again when the problems above "
                f"are solved, or skip people in {self.people.plan}"
            )


@dataclass(frozen=True, slots=True)
class Preview:
    losses: Mapping[str, list[str]]
    """What pruning would delete or overwrite in each repository."""
    problems: list[str]

    def check(self) -> None:
        """Raises ``CommandError`` unless every repository was examined."""
        if self.problems:
            raise CommandError(f"the dry run is incomplete:{some_of(self.problems)}")

"""The result of importing people, and its descriptions."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from node.cli.importing.people.decisions import Decision
from node.cli.importing.people.tokens_file import tokens_file_of
from node.common.text.wording import counted

SHOWN_MAX = 100


@dataclass(slots=True)
class PeopleOutcome:
    plan: Path
    decisions: Sequence[Decision] = ()
    former_names: Mapping[str, str] = frozendict()
    roles_given: int = 0
    roles_withdrawn: int = 0
    notes: list[str] = field(default_factory=list)
    refusals: list[str] = field(default_factory=list)

    @property
    def undecided(self) -> list[str]:
        lines = (each for each in self.decisions if each.result == "undecided")
        return [f"{each.title}: {each.reason}" for each in lines]

    @property
    def problems(self) -> list[str]:
        return [*self.undecided, *self.refusals]

    @property
    def tokens_file(self) -> Path | None:
        path = tokens_file_of(self.plan)
        return path if path.exists() else None

    def revise(self, decisions: Sequence[Decision]) -> None:
        """A repeated attempt finds those unchanged whom an earlier one has created or linked."""
        new = {each.origin: each for each in self.decisions if each.is_new}
        self.decisions = [
            new.get(each.origin, each) if each.result == "unchanged" else each for each in decisions
        ]

    def statement(self) -> Iterator[str]:
        """Describes what the plan would change."""
        pending = [each for each in self.decisions if each.is_new or each.result == "undecided"]
        if not pending:
            yield f"The plan in {self.plan} creates and links nobody."
            return
        yield f"The plan is in {self.plan}, where you can edit it:"
        for each in pending[:SHOWN_MAX]:
            yield f"  {each.entry.line(each.subject.description)}"
        if len(pending) > SHOWN_MAX:
            yield f"  and {len(pending) - SHOWN_MAX:,} more"
        for login, name in self.former_names.items():
            yield f"The name {login} will lead to {name}, and no other account can have it."

    def summary(self) -> Iterator[str]:
        yield from self.problems
        yield from self.notes
        for noun, kind in (("people", "user"), ("teams", "team")):
            counts = Counter(each.result for each in self.decisions if each.origin.kind == kind)
            if counts:
                yield f"{noun}: {', '.join(f'{n:,} {name}' for name, n in counts.items())}"
        yield f"{counted(self.roles_given, 'role')} given, {self.roles_withdrawn:,} withdrawn"
        if self.tokens_file:
            yield f"hand out the tokens in {self.tokens_file}, and then delete that file"

    def as_json(self) -> dict[str, Any]:
        return {
            "plan": str(self.plan),
            "tokens_file": self.tokens_file and str(self.tokens_file),
            "entries": [
                {
                    "kind": each.origin.kind,
                    "id": each.origin.id,
                    "source_name": each.subject.source_name,
                    "action": each.entry.action,
                    "name": each.holder and each.holder.name,
                    "result": each.result,
                }
                for each in self.decisions
            ],
            "roles_given": self.roles_given,
            "roles_withdrawn": self.roles_withdrawn,
            "notes": self.notes,
            "problems": self.problems,
        }

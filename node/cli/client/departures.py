"""Describes the effects of a departure or a revocation, and what each remedy costs."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from node.cli.client.records import Kept
from node.common.answers.effects import Effect
from node.common.text.printable import printable
from node.records.access.offboarding.effects import HEADINGS, revocation_costs

CREDENTIAL_KINDS = ("token", "key", "job")


@dataclass(frozen=True, slots=True)
class Choices:
    dry_run: bool = False
    revoke: bool = False
    successor: str = ""

    @property
    def settles(self) -> bool:
        return self.revoke or bool(self.successor)


NO_CHOICES = Choices()


def effect_lines(effects: Sequence[Effect]) -> list[str]:
    lines = []
    for fate, heading in HEADINGS.items():
        listed = [effect for effect in effects if effect["fate"] == fate]
        if listed:
            lines.append(f"{heading}:")
        for effect in listed:
            lines.append(f"  {printable(effect['text'])}")
            if effect["command"]:
                lines.append(f"      {printable(effect['command'])}")
    return lines


def exposures(heading: str, effects: Iterable[Effect]) -> list[str]:
    lines = [f"  {printable(each['exposure'])}" for each in effects if each.get("exposure")]
    return [heading, *lines] if lines else []


def costs_of(heading: str, effects: Iterable[Effect]) -> list[str]:
    """Lists what it costs others if these effects are revoked."""
    revocable = [each for each in effects if each["revocable"]]
    holders = (each["record"] for each in revocable if each["kind"] in CREDENTIAL_KINDS)
    costs = revocation_costs(
        (holder for holder in holders if "/" not in holder),
        ends_backups=any(each["kind"] == "setting" for each in revocable),
    )
    return [heading, *(f"  {each}" for each in costs)] if costs else []


def credentials_in(effects: Iterable[Effect]) -> list[dict[str, str]]:
    return [
        Kept(each["record"], f"{each['kind']}s", each["name"]).shown
        for each in effects
        if each["kind"] in CREDENTIAL_KINDS
    ]

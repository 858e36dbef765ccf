"""What the commands that end a token, a login or the admin role do about the things that were made
with it. The node finds those (``service/records/settlement.py``)."""

from collections.abc import Collection, Iterable, Mapping
from typing import Annotated

import typer

from node.cli.client.departures import (
    NO_CHOICES,
    Choices,
    costs_of,
    effect_lines,
    exposures,
)
from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import Patch, change, owner_name
from node.cli.client.rest import request
from node.cli.command.options import Consent, From
from node.cli.command.output import Output
from node.common.answers.access import AccessChanged
from node.common.answers.effects import Effect


def _choices(
    *,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", description="Only show what would be affected.")
    ] = False,
    revoke: Annotated[
        bool,
        typer.Option(
            "--revoke",
            description=(
                "Also revoke the credentials, webhooks, mirrors and backup schedule that were made "
                "with it, although others may depend on them."
            ),
        ),
    ] = False,
    hand_over: Annotated[
        str | None,
        typer.Option(
            description=(
                "Keep what was made with it working, in the name of this account. "
                "Its creator may still know the secrets and own the targets."
            ),
            metavar="ACCOUNT",
        ),
    ] = None,
) -> Choices:
    if revoke and hand_over is not None:
        raise CommandError("--revoke and --hand-over cannot be used together", Exit.USAGE)
    return Choices(dry_run, revoke, "" if hand_over is None else owner_name(hand_over))


Chosen = Annotated[Choices, From(_choices)]


class Offspring:
    """One run of a command, with the effects that it has found."""

    def __init__(self, url: str, command: str, choices: Choices, output: Output) -> None:
        self.choices = choices
        self._url = url
        self._command = command
        self._output = output
        self._effects: dict[str, Effect] = {}
        self._is_supported = False

    @property
    def effects(self) -> list[Effect]:
        return list(self._effects.values())

    def look_up(self, patch: Patch, failed: str) -> None:
        """Unless this is a dry run, the edit itself reports why it is not possible."""
        answer = request(self._url, "PATCH", f"/access?dry_run=true&{self._settling}", body=patch)
        if answer.ok or self.choices != NO_CHOICES:
            self._add(answer.require(failed, AccessChanged).get("effects", ()))
            self._is_supported = True
        elif answer.problem.get("type") == "/problems/invalid-request":
            self._output.warning(
                "this node is older than 0.11.0, so what was made with it keeps working; "
                f"after the upgrade, run: {self._command}"
            )

    def show(self, kinds: Collection[str] = ()) -> None:
        lines = effect_lines([each for each in self.effects if each["kind"] in kinds or not kinds])
        if self.choices.revoke:
            lines += costs_of("After revoking:", self.effects)
        if self.choices.successor:
            lines += exposures("After the handover:", self.effects)
        if lines and self.choices.dry_run and not self._output.as_json:
            self._output.result(None, "\n".join(lines))
        elif lines:
            self._output.progress("\n".join(lines))

    def require_choice(self, failed: str, kinds: Collection[str] = ()) -> None:
        """Raises ``CommandError`` if others may depend on something, or on something of these
        kinds. The node would refuse too, but only after the user has confirmed."""
        needed = [each for each in self._depended_on if each["kind"] in kinds or not kinds]
        if self.choices.settles or not needed:
            return
        lines = [
            f"{failed}, because others may depend on what is listed above; choose one:",
            f"  {self._command} --yes --revoke",
            f"  {self._command} --hand-over ACCOUNT",
            *costs_of("After revoking:", self.effects),
            *exposures("After a handover:", needed),
        ]
        raise CommandError("\n".join(lines), Exit.USAGE)

    def prepare(self, patch: Patch, failed: str, consent: Consent) -> None:
        """Shows the effects of a patch, and gets the choice and the consent that they need."""
        self.look_up(patch, failed)
        self.show()
        if self.choices.dry_run:
            return
        self.require_choice(failed)
        if self.revokes_for_others:
            consent("Also revoke what is listed above?")

    @property
    def revokes_for_others(self) -> bool:
        return bool(self._depended_on) and not self.choices.successor

    @property
    def query(self) -> str:
        """The parameter of ``PATCH /access`` for the choice on the command line."""
        return self._settling if self.choices.settles else ""

    def apply(
        self, patch: Patch, failed: str, check_with: str, *, settles: bool = False
    ) -> AccessChanged:
        """With ``settles``, revoking is the default."""
        query = self._settling if settles and self._is_supported else self.query
        answer = change(self._url, patch, failed, check_with=check_with, choice=query)
        if self._effects and "changes" not in answer:
            # The outcome had to be looked up, so the node has stopped after its first write.
            change(self._url, patch, failed, check_with=check_with, choice=query)
        self.record(answer)
        return answer

    def record(self, answer: AccessChanged) -> None:
        self._add(answer.get("effects", ()))

    def report(self, result: Mapping[str, object], outcome: str) -> None:
        lines = ["nothing was changed" if self.choices.dry_run else outcome]
        revoked = [each for each in self.effects if each["done"] == "revoked"]
        if revoked:
            lines.append(f"revoked: {len(revoked):,} of the above")
        count = sum(each["done"] == "handed over" for each in self.effects)
        if count and self.choices.successor:
            lines.append(f"handed over to {self.choices.successor}: {count:,} of the above")
        lines += costs_of("From now on:", revoked)
        more = {"dry_run": self.choices.dry_run, "effects": self.effects}
        self._output.result({**result, **more}, "\n".join(filter(None, lines)) or None)

    @property
    def _settling(self) -> str:
        successor = self.choices.successor
        return f"hand_over={successor}" if successor else "revoke=true"

    @property
    def _depended_on(self) -> list[Effect]:
        return [each for each in self.effects if each.get("needs_choice")]

    def _add(self, effects: Iterable[Effect]) -> None:
        self._effects |= {each["text"]: each for each in effects}

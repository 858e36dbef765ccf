"""``gitquorum user disable | remove`` and ``group remove``. Each first shows what the change
affects, as the node computes it (``/-/departures``), and can revoke or hand over what is left."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Annotated, Any

import typer

from node.cli.client.departures import (
    CREDENTIAL_KINDS,
    Choices,
    costs_of,
    credentials_in,
    effect_lines,
    exposures,
)
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress
from node.cli.client.records import Patch, change, owned_by, owner_name
from node.cli.client.rest import NodeSilent, get, get_pages, linearizable_reads
from node.cli.client.writes import settled, write
from node.cli.command.options import Confirm, Consent, From, NodeUrl
from node.cli.command.output import Output
from node.common.answers.access import SettingChange, WhoAmI
from node.common.answers.effects import Effect
from node.common.answers.offboarding import DeparturePage
from node.common.text.printable import printable
from node.records.access.offboarding.effects import replacement_advice

OUTDATED_S = 10
"""The default of ``access_max_age_s``."""
PAGE = 1000
PAGES_BEFORE_LOCKOUT = 10
"""Further effects are listed after the account is disabled, so that a long list does not delay
that."""
SETTLE_TIMEOUT_S = 120.0

Account = Annotated[str, typer.Argument(description="Name of the account.", metavar="NAME")]
GroupName = Annotated[str, typer.Argument(description="Name of the group.", metavar="GROUP")]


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
                "Revoke the credentials, webhooks, mirrors and backup schedule that it created, "
                "and its locks."
            ),
        ),
    ] = False,
    hand_over: Annotated[
        str | None,
        typer.Option(
            description=(
                "Let this account take over whatever would be left without an admin or a pusher. "
                "Without --revoke, the credentials, webhooks and mirrors keep working too, "
                "although their creator may still know the secrets and own the targets."
            ),
            metavar="ACCOUNT",
        ),
    ] = None,
) -> Choices:
    return Choices(dry_run, revoke, "" if hand_over is None else owner_name(hand_over))


Chosen = Annotated[Choices, From(_choices)]


def disable(
    url: NodeUrl,
    name: Account,
    output: Output,
    choices: Chosen,
    confirm: Confirm,
    consent: Consent,
) -> None:
    """Disable an account. First shows what will stop working and what will remain.

    If it has created credentials, webhooks or mirrors for others, add --revoke or --hand-over."""
    leaving = _Departure(url, owner_name(name), "user", "disable", choices, output)
    account = leaving.name
    pages = leaving.pages()
    try:
        leaving.show(list(islice(pages, None if choices.dry_run else PAGES_BEFORE_LOCKOUT)))
    except (CommandError, NodeSilent) as error:
        if choices != Choices():
            raise
        output.warning(str(error))  # this must not prevent a lockout
    if choices.dry_run:
        leaving.report({"account": account, "disabled": False}, "nothing was changed")
        return
    leaving.require_choice(f"{account} was not disabled")
    if choices.revoke and leaving.affects_others:
        consent(f"Disable {account}, and also revoke what others use, as listed above?")
    else:
        confirm(f"Disable {account}?")
    is_own = leaving.is_own()
    # A handover comes first, so that nothing that is kept stops in between.
    if is_own or choices.successor:
        leaving.settle(f"{account} is not locked out, and ")
    leaving.change({"disabled": True}, f"{account} is not locked out")
    if not is_own:
        rest = list(pages)
        if rest:
            leaving.show(rest)
        leaving.settle(f"{account} is locked out, but ")
    late = (
        f"a node that is cut off from the others may still accept {account}'s tokens for up "
        f"to {OUTDATED_S} s"
    )
    leaving.report({"account": account, "disabled": True}, f"{account} is locked out; {late}")


def remove_user(
    url: NodeUrl, name: Account, output: Output, choices: Chosen, consent: Consent
) -> None:
    """Remove an account and its tokens permanently. First shows what is affected, and asks for
    confirmation. The name cannot be reused."""
    _remove(_Departure(url, owner_name(name), "user", "remove", choices, output), consent)


def remove_group(
    url: NodeUrl, name: GroupName, output: Output, choices: Chosen, consent: Consent
) -> None:
    """Remove a group permanently. First shows what is affected, and asks for confirmation. The name
    cannot be reused."""
    _remove(_Departure(url, owner_name(name), "group", "remove", choices, output), consent)


@linearizable_reads()
def _remove(leaving: _Departure, consent: Consent) -> None:
    """With ``--dry-run``, ``--revoke`` or ``--hand-over``, the name may have been removed
    already."""
    url = leaving.url
    name = leaving.name
    kind = leaving.kind
    choices = leaving.choices
    noun = "account" if kind == "user" else kind
    listing = f"gitquorum {kind} list"
    absent = CommandError(f"there is no {noun} {name}; see: {listing}", Exit.NOT_FOUND)
    pages = list(leaving.pages())
    found = pages[0]["kind"]
    if found in ("user", "group") and found != kind:
        raise CommandError(
            f"{name} is a {found}, not a {kind}; see: gitquorum {found} list", Exit.NOT_FOUND
        )
    was_removed = found == "removed"
    if was_removed and choices == Choices():
        raise absent
    leaving.show(pages)
    result = {noun: name, "removed": was_removed, "repositories": owned_by(url, name)}
    if choices.dry_run:
        leaving.report(result, "nothing was changed")
        return
    if was_removed:
        question = f"Settle what {name} has left?"
    else:
        leaving.require_choice(f"{name} was not removed")
        question = f"Remove the {noun} {name}? The name cannot be reused."
    consent(question)
    is_own = leaving.is_own()
    leaving.settle("" if was_removed else f"{name} was not removed, and ")
    if not was_removed:
        if not leaving.change(None, f"{name} was not removed"):
            raise absent
        if not is_own:
            # The account may have created something until it was removed.
            leaving.settle(f"{name} is removed, but ")
    leaving.report(
        result | {"removed": True},
        f"{name} was removed earlier" if was_removed else f"removed {name}",
    )


class _Departure:
    """One run of a command, with the effects that it has shown."""

    def __init__(
        self, url: str, name: str, kind: str, action: str, choices: Choices, output: Output
    ) -> None:
        self.url = url
        self.name = name
        self.kind = kind
        self.choices = choices
        self._action = action
        self._output = output
        self._path = f"/-/departures/{name}"
        self._command = f"gitquorum {kind} {action} {name}"
        self._effects: dict[str, Effect] = {}
        self._planned: dict[str, SettingChange] = {}
        self._made: dict[str, SettingChange] = {}
        """The changes of records that the preview has listed, and those that were written."""

    def pages(self) -> Iterator[DeparturePage]:
        path = f"{self._path}?action={self._action}&hand_over={self.choices.successor}&limit={PAGE}"
        if self.choices.revoke:
            path += "&revoke=true"
        return get_pages(self.url, path, f"cannot list what depends on {self.name}", DeparturePage)

    def show(self, pages: Sequence[DeparturePage]) -> None:
        effects = [effect for page in pages for effect in page["effects"]]
        self._effects |= {effect["text"]: effect for effect in effects}
        lines = effect_lines(effects)
        if self.choices.revoke:
            lines += costs_of("After revoking:", effects)
        if self.choices.successor:
            kept = (each for each in effects if not (self.choices.revoke and each["revocable"]))
            lines += exposures("After the handover:", kept)
        if not effects:
            lines.append(f"nothing depends on {self.name}")
        planned = _by_text(each for page in pages for each in page["changes"])
        self._planned |= planned
        lines += self._listed("Would change:", planned)
        if lines and self._output.as_json and not self.choices.dry_run:
            self._output.progress("\n".join(lines))
        elif lines and not self._output.as_json:
            self._output.result(None, "\n".join(lines))

    def require_choice(self, failed: str) -> None:
        """The node would refuse too, but only after the user has confirmed."""
        effects = [each for each in self._effects.values() if each.get("needs_choice")]
        if self.choices.settles or not effects:
            return
        command = f"{self._command} --yes"
        lines = [
            f"{failed}, because others may depend on what {self.name} created; choose one:",
            f"  {command} --revoke",
            f"  {command} --hand-over ACCOUNT",
            *costs_of("After revoking:", self._effects.values()),
            *exposures("After a handover:", effects),
        ]
        caller = get(self.url, "/whoami").body_as(WhoAmI).get("name", "")
        if any(f"{each['record']}/{each['name']}" == caller for each in effects):
            lines.append(f"With --revoke, {replacement_advice(caller, self.name)}")
        raise CommandError("\n".join(lines), Exit.USAGE)

    @property
    def affects_others(self) -> bool:
        """Whether revoking ends backups, takes credentials from accounts, or takes those that were
        created with a token from the leaver."""
        effects = self._effects.values()
        return bool(costs_of("", effects)) or any(
            each["kind"] in CREDENTIAL_KINDS and each["fate"] == "survives"
            for each in effects
            if "needs_choice" in each
        )

    def _listed(self, heading: str, changes: dict[str, SettingChange]) -> list[str]:
        """Omits the departing record itself, for which the effects and the outcome speak."""
        lines = [
            f"  {printable(each['text'])}"
            for each in changes.values()
            if each["record"] != self.name
        ]
        return [heading, *lines] if lines else []

    def change(self, fields: Patch | None, failed: str) -> bool:
        """Disables or removes, and returns whether that has changed anything."""
        answer = change(
            self.url,
            {self.name: fields},
            failed,
            check_with=f"gitquorum {self.kind} list",
            settles_later=self.choices.settles,
        )
        self._made |= _by_text(
            answer.get(
                "changes", (each for each in self._planned.values() if each["record"] == self.name)
            )
        )
        return bool(answer.get("changed"))

    def is_own(self) -> bool:
        """Whether the caller is about to lose the right to settle anything."""
        return (
            self.choices.settles
            and get(self.url, "/whoami").body_as(WhoAmI).get("account") == self.name
        )

    def settle(self, state: str = "") -> None:
        """Revokes and hands over what the command line asks for.
        ``state`` begins the message of a failure."""
        body: dict[str, object] = {
            "action": self._action,
            "revoke": self.choices.revoke,
            "hand_over": self.choices.successor,
        }
        progress = Progress(self._output)
        count = 0
        while self.choices.settles:
            answer = write(
                self.url,
                "POST",
                self._path,
                body,
                check_with=f"{self._command} --dry-run",
                timeout_s=SETTLE_TIMEOUT_S,
            )
            page = settled(
                answer,
                f"{state}not everything was revoked or handed over, so run the command again",
                DeparturePage,
            )
            self._effects |= {effect["text"]: effect for effect in page["effects"]}
            self._made |= _by_text(page["changes"])
            count += len(page["effects"])
            progress.report(f"revoked or handed over {count:,} so far")
            if page["next"] is None:
                return
            body["cursor"] = page["next"]

    def report(self, result: dict[str, object], outcome: str) -> None:
        effects = list(self._effects.values())
        lines = [*self._listed("Changed:", self._made), outcome]
        known = credentials_in(
            each for each in effects if each["record"] != self.name and each["done"] != "revoked"
        )
        for done, words in (
            ("revoked", "revoked"),
            ("handed over", f"handed over to {self.choices.successor or 'you'}"),
        ):
            count = sum(effect["done"] == done for effect in effects)
            if count:
                lines.append(f"{words}: {count:,} of the above")
        lines += costs_of("From now on:", (each for each in effects if each["done"] == "revoked"))
        left = [effect for effect in effects if not effect["done"]]
        count = sum(effect["revocable"] for effect in left)
        if count:
            lines.append(f"to revoke {count:,} of the above: {self._command} --revoke")
        count = sum(effect["transferable"] for effect in left)
        if count:
            lines.append(
                f"to hand over {count:,} of the above: {self._command} --hand-over ACCOUNT"
            )
        more: dict[str, Any] = {"may_know": known} if self.kind == "user" else {}
        more["changes"] = [
            each
            for _, each in sorted((self._planned if self.choices.dry_run else self._made).items())
        ]
        self._output.result(
            result | more | {"dry_run": self.choices.dry_run, "effects": effects}, "\n".join(lines)
        )


def _by_text(changes: Iterable[SettingChange]) -> dict[str, SettingChange]:
    """Several pages may list the same change.
    If they change one rule in turn, each change is kept."""
    return {f"{each['text']} {each['trashed']}": each for each in changes}

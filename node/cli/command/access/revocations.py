"""``gitquorum token revoke --all``: revokes every credential of one holder, or of everybody.

The caller's own credentials are revoked last, because the command uses one of them.
"""

from collections.abc import Mapping

from node.cli.client.connection import token_warning
from node.cli.client.departures import NO_CHOICES, Choices, costs_of, credentials_in
from node.cli.client.errors import CommandError
from node.cli.client.records import Kept, Patch, created_by, portions, record, records
from node.cli.client.rest import get, linearizable_reads
from node.cli.client.restoration import record_revocation
from node.cli.client.tokens import Holder
from node.cli.client.writes import settled, write
from node.cli.command.access.offspring import Offspring
from node.cli.command.options import Consent
from node.cli.command.output import Output
from node.common.answers.access import WhoAmI
from node.common.answers.offboarding import TrashRevocations
from node.common.answers.records import ShownRecord
from node.common.text.printable import printable
from node.records.access.credentials import links

FIELDS = ("tokens", "keys", "jobs", "links")
"""The fields of a record that hold credentials."""
TRASH_TIMEOUT_S = 120.0
_SENDERS = ("hook", "setting")
"""The kinds of effects that are no credentials, so that revoking them needs a choice."""


@linearizable_reads()
def revoke_all(
    url: str, holder: str, output: Output, consent: Consent, choices: Choices = NO_CHOICES
) -> None:
    """Also revokes what was made with those credentials, unless that is handed over."""
    who = get(url, "/whoami").require("nothing was done", WhoAmI)
    held = record(url, holder, entries=False)
    own = {holder: _revocation(holder)}
    failed = f"the credentials of {holder} still work"
    offspring = Offspring(
        url, f"gitquorum token revoke --all{Holder(holder).option}", choices, output
    )
    offspring.look_up(own, failed)
    offspring.show()
    if choices.dry_run:
        offspring.report({"revoked": None, "created": [], "left": []}, "")
        return
    offspring.require_choice(failed, _SENDERS)
    if offspring.revokes_for_others:
        for line in [] if choices.revoke else costs_of("After revoking:", offspring.effects):
            output.progress(line)
        consent("Revoke these too?")

    # The node spares the caller's token, even if the holder has created it.
    is_spared = any(each["fate"] == "survives" for each in offspring.effects)
    issued = created_by(records(url), holder) if is_spared and not choices.successor else []
    callers = [each for each in issued if f"{each.holder}/{each.label}" == who.get("name")]
    if callers:
        consent(f"{holder} also created the token {who['name']}, which you use. Revoke it too?")
    _revoke(offspring, own, {})
    _revoke(offspring, _patch_of(callers), {})
    if callers or who.get("account") == holder:
        token_warning.forget()

    _show_links({holder: held}, output)
    revoked = (each for each in offspring.effects if each["done"] == "revoked")
    created = [*credentials_in(revoked), *(each.shown for each in callers)]
    left = credentials_in(offspring.effects) if choices.successor else []
    result = {"revoked": holder, "created": created, "left": left}
    offspring.report(result, f"all credentials of {holder} are revoked")


@linearizable_reads()
def revoke_everybodys(
    url: str, output: Output, consent: Consent, choices: Choices = NO_CHOICES
) -> None:
    who = get(url, "/whoami").require("nothing was done", WhoAmI)
    if not who.get("cluster_admin"):
        raise CommandError("only a cluster admin can revoke everybody's credentials")
    before = records(url)
    holders = _holders(before)
    offspring = Offspring(url, "gitquorum token revoke --all --everybody", choices, output)
    accounts = {name: _revocation(name) for name in holders if "/" not in name}
    for portion in portions(accounts, before):
        offspring.look_up(portion, "nothing was done")
    offspring.show(_SENDERS)
    if choices.dry_run:
        offspring.report({"revoked": []}, "")
        return
    offspring.require_choice("nothing was done", _SENDERS)
    consent(
        f"Revoke all tokens, SSH keys, company logins and CI jobs of {len(holders)} accounts and "
        "repositories, and of those in the trash? Everybody will need new ones."
    )

    record_revocation(url)
    caller = who.get("account", "")
    _revoke(offspring, {name: _revocation(name) for name in holders if name != caller}, before)
    _revoke_in_trash(url)
    _show_links(before, output)
    again = [name for name in _holders(records(url)) if name != caller]
    if again:
        raise CommandError(
            f"new credentials were created in the meantime for {', '.join(again[:5])}: "
            "run the command again"
        )
    if caller in holders:
        _revoke(offspring, {caller: _revocation(caller)}, before)
        token_warning.forget()
        output.warning(
            "your credentials are revoked too; for a new token, run as operator: "
            f"gitquorum token create NAME --user {caller} --may all"
        )
    output.result(
        {"revoked": holders},
        f"all credentials of {len(holders)} accounts and repositories are revoked",
    )


def _holders(everything: Mapping[str, ShownRecord]) -> list[str]:
    return [name for name, each in everything.items() if any(map(each.get, FIELDS))]


def _revocation(holder: str) -> Patch:
    return dict.fromkeys(("tokens", "keys", "jobs" if "/" in holder else "links"))


def _patch_of(credentials: list[Kept]) -> Patch:
    patch: Patch = {}
    for holder, field, label in credentials:
        patch.setdefault(holder, {}).setdefault(field, {})[label] = None
    return patch


def _revoke(offspring: Offspring, patch: Patch, existing: Mapping[str, ShownRecord]) -> None:
    for portion in portions(patch, existing):
        failed = f"the credentials of {next(iter(portion))} still work, so run the command again"
        offspring.apply(portion, failed, "gitquorum access log", settles=True)


def _revoke_in_trash(url: str) -> None:
    body: dict[str, object] = {"created_by": None}
    failed = "the credentials of repositories in the trash were not revoked"
    while True:
        answer = write(
            url,
            "POST",
            "/-/trash/revocations",
            body,
            check_with="gitquorum repo trash",
            timeout_s=TRASH_TIMEOUT_S,
        )
        page = settled(answer, failed, TrashRevocations)
        if page["next"] is None:
            return
        body["cursor"] = page["next"]


def _show_links(revoked: Mapping[str, ShownRecord], output: Output) -> None:
    """Nobody remembers a subject, so this prints the commands that link the logins again."""
    commands = [
        links.command(f"user link {name} {links.issuer_of(label)}", subject, "--add")
        for name, each in revoked.items()
        for label, subject in each.get("links", {}).items()
    ]
    if commands:
        lines = (f"  {printable(command)}" for command in commands)
        output.progress("\n".join(("to let a company login work again:", *lines)))

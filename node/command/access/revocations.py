"""``gitquorum token revoke --all``: revokes every credential of one holder, or of everybody.

The caller's own credentials are revoked last, because the command uses one of them.
"""

from collections.abc import Mapping

from node.access.credentials import links
from node.access.offboarding.effects import revocation_costs
from node.answers.access import WhoAmI
from node.answers.offboarding import TrashRevocations
from node.answers.records import ShownRecord
from node.client import token_warning
from node.client.errors import CommandError
from node.client.records import Kept, Patch, change, created_by, portions, record, records
from node.client.rest import get, linearizable_reads
from node.client.restoration import record_revocation
from node.client.writes import settled, write
from node.command.options import Consent
from node.command.output import Output
from node.common.text.printable import printable

FIELDS = ("tokens", "keys", "jobs", "links")
"""The fields of a record that hold credentials."""
TRASH_TIMEOUT_S = 120.0


@linearizable_reads()
def revoke_all(url: str, holder: str, output: Output, consent: Consent) -> None:
    """Also revokes what an account has created for others whom the caller administers."""
    who = get(url, "/whoami").require("nothing was done", WhoAmI)
    held = record(url, holder, entries=False)
    is_account = "/" not in holder
    everything = records(url) if is_account else {}
    created = created_by(everything, holder)
    if created:
        listed = (f"  the {each.kind} {each.label} of {each.holder}" for each in created)
        accounts = (each.holder for each in created if "/" not in each.holder)
        costs = revocation_costs(accounts, ends_backups=False)
        output.progress("\n".join((f"{holder} created these for others:", *listed, *costs)))
        consent("Revoke these too?")

    own = {holder: _revocation(holder)}
    is_caller = who.get("account") == holder
    if not is_caller:
        _revoke(url, own, everything)
        # The account may have created more until now.
        everything = records(url) if is_account else {}
        created = created_by(everything, holder)
    if is_account and who.get("cluster_admin"):
        _revoke_in_trash(url, holder)
    # The holder may have created the caller's token.
    created.sort(key=lambda each: each.holder == who.get("account"))
    _revoke(url, _patch_of(created), everything)
    if is_caller:
        _revoke(url, own, everything)
        token_warning.forget()

    _show_links({holder: held}, output)
    result = {"revoked": holder, "created": [each.shown for each in created], "left": []}
    output.result(result, f"all credentials of {holder} are revoked")


@linearizable_reads()
def revoke_everybodys(url: str, output: Output, consent: Consent) -> None:
    who = get(url, "/whoami").require("nothing was done", WhoAmI)
    if not who.get("cluster_admin"):
        raise CommandError("only a cluster admin can revoke everybody's credentials")
    before = records(url)
    holders = _holders(before)
    consent(
        f"Revoke all tokens, SSH keys, company logins and CI jobs of {len(holders)} accounts and "
        "repositories, and of those in the trash? Everybody will need new ones."
    )

    record_revocation(url)
    caller = who.get("account", "")
    _revoke(url, {name: _revocation(name) for name in holders if name != caller}, before)
    _revoke_in_trash(url, None)
    _show_links(before, output)
    again = [name for name in _holders(records(url)) if name != caller]
    if again:
        raise CommandError(
            f"new credentials were created in the meantime for {', '.join(again[:5])}: "
            "run the command again"
        )
    if caller in holders:
        _revoke(url, {caller: _revocation(caller)}, before)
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


def _revoke(url: str, patch: Patch, existing: Mapping[str, ShownRecord]) -> None:
    for portion in portions(patch, existing):
        failed = f"the credentials of {next(iter(portion))} still work, so run the command again"
        change(url, portion, failed, check_with="gitquorum access log")


def _revoke_in_trash(url: str, maker: str | None) -> None:
    body: dict[str, object] = {"created_by": maker}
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

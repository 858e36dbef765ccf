"""``gitquorum user link | unlink``: manages the company logins of an account
(``node/records/access/credentials/links.py``)."""

from collections.abc import Callable
from typing import Annotated

import typer

from node.cli.client.departures import NO_CHOICES
from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import Patch, change_record, owner_name, record
from node.cli.command.access.offspring import Chosen, Offspring
from node.cli.command.options import Confirm, Consent, NodeUrl, never_ask
from node.cli.command.output import Output
from node.cli.command.previews import review
from node.common.answers.records import ShownRecord
from node.common.text.printable import printable
from node.records.access.credentials import links
from node.records.access.removals import removed_by

Account = Annotated[str, typer.Argument(description="Name of the account.", metavar="NAME")]
Issuer = Annotated[str, typer.Argument(description="Name of the OIDC issuer in node.toml.")]


def link(
    url: NodeUrl,
    name: Account,
    issuer: Issuer,
    subject: Annotated[
        str,
        typer.Argument(
            description="The user's OIDC subject. A sign-in attempt without a link displays it."
        ),
    ],
    output: Output,
    *,
    add: Annotated[
        bool, typer.Option("--add", description="Keep the account's other links at this issuer.")
    ] = False,
    consent: Consent = never_ask,
    choices: Chosen = NO_CHOICES,
) -> None:
    """Link an account to a single sign-on (OIDC) identity.
    Without --add, this replaces its links at the issuer."""
    account = owner_name(name)
    patch_of = links.adding if add else links.replacing
    command = links.command(f"user link {account} {issuer}", subject)
    offspring = Offspring(url, command, choices, output)
    before, changed = _change(
        url,
        account,
        issuer,
        lambda linked: patch_of(linked, issuer, subject),
        output,
        offspring,
        consent,
        consent,
        hint="to add a login beside the others, use --add",
    )
    replaced = (
        [] if add else [each for each in links.at(before, issuer).values() if each != subject]
    )
    lines = [f"{account} can sign in with {issuer}"]
    for each in replaced:
        again = links.command(f"user link {account} {issuer}", each, "--add")
        lines.append(f"the link to {printable(each)} was replaced; to keep both, run: {again}")
    result = {
        "account": account,
        "issuer": issuer,
        "subject": subject,
        "changed": changed,
        "replaced": replaced,
    }
    offspring.report(result, "\n".join(lines))


def unlink(
    url: NodeUrl,
    name: Account,
    issuer: Issuer,
    output: Output,
    subject: Annotated[
        str | None,
        typer.Argument(description="Only this subject. Default: all links at the issuer."),
    ] = None,
    confirm: Confirm = never_ask,
    consent: Consent = never_ask,
    choices: Chosen = NO_CHOICES,
) -> None:
    """Unlink a single sign-on identity. Keeps the account.

    If tokens, keys or hooks were made with this login, add --revoke or --hand-over."""
    account = owner_name(name)

    def patch_of(linked: links.Links) -> links.LinksPatch:
        if subject is None or not links.at(linked, issuer):
            return {issuer: None}
        patch = links.removing(linked, issuer, subject)
        if not patch:
            raise CommandError(
                f"there is no link to {printable(subject)}: {state(linked)}", Exit.NOT_FOUND
            )
        return patch

    def state(linked: links.Links) -> str:
        left = printable(
            ", ".join(
                each for each in links.at(linked, issuer).values() if subject not in (None, each)
            )
        )
        if left:
            return f"{account} can still sign in with {issuer} as {left}"
        return f"{account} can no longer sign in with {issuer}"

    words = f"user unlink {account} {issuer}"
    command = links.command(words, subject) if subject else f"gitquorum {words}"
    offspring = Offspring(url, command, choices, output)
    before, changed = _change(url, account, issuer, patch_of, output, offspring, confirm, consent)
    offspring.report(
        {"account": account, "issuer": issuer, "subject": subject, "changed": changed},
        state(before),
    )


def _change(
    url: str,
    account: str,
    issuer: str,
    patch_of: Callable[[links.Links], links.LinksPatch],
    output: Output,
    offspring: Offspring,
    confirm: Confirm,
    consent: Consent,
    hint: str = "",
) -> tuple[links.Links, bool]:
    """Returns the links that the account had, and whether they have changed."""

    def read() -> ShownRecord:
        """Returns no links if the record cannot be seen, because the change that follows reports
        the reason."""
        try:
            return record(url, account, entries=False)
        except CommandError as error:
            if error.code != Exit.NOT_FOUND:
                raise
            return {}

    def patch(found: ShownRecord) -> Patch:
        wanted = {"links": patch_of(found.get("links", {}))}
        removals = list(removed_by(account, found, wanted))
        if removals or None in wanted["links"].values():
            offspring.prepare({account: wanted}, failed, consent)
        review(removals, output, never_ask if is_dry_run else confirm, hint)
        return wanted

    failed = f"the login of {account} at {issuer} is unchanged"
    is_dry_run = offspring.choices.dry_run
    if is_dry_run:
        found = read()
        patch(found)
        return found.get("links", {}), False
    check_with = f"gitquorum access log {account}"
    found, answer = change_record(
        url, account, read, patch, failed, check_with=check_with, choice=offspring.query
    )
    offspring.record(answer)
    return found.get("links", {}), bool(answer.get("changed"))

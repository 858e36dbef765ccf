"""``gitquorum user link | unlink``: manages the company logins of an account
(``node/access/credentials/links.py``)."""

from collections.abc import Callable
from typing import Annotated

import typer

from node.access.credentials import links
from node.access.removals import removed_by
from node.answers.records import ShownRecord
from node.client.errors import CommandError, Exit
from node.client.records import Patch, change_record, owner_name, record
from node.command.options import Confirm, Consent, NodeUrl, never_ask
from node.command.output import Output
from node.command.previews import review
from node.common.text.printable import printable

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
) -> None:
    """Link an account to a single sign-on (OIDC) identity.
    Without --add, this replaces its links at the issuer."""
    account = owner_name(name)
    patch_of = links.adding if add else links.replacing
    before, changed = _change(
        url,
        account,
        issuer,
        lambda linked: patch_of(linked, issuer, subject),
        output,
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
    output.result(result, "\n".join(lines))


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
) -> None:
    """Unlink a single sign-on identity. Keeps the account and its tokens."""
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

    before, changed = _change(url, account, issuer, patch_of, output, confirm)
    output.result(
        {"account": account, "issuer": issuer, "subject": subject, "changed": changed},
        state(before),
    )


def _change(
    url: str,
    account: str,
    issuer: str,
    patch_of: Callable[[links.Links], links.LinksPatch],
    output: Output,
    confirm: Confirm,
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
        review(removed_by(account, found, wanted), output, confirm, hint)
        return wanted

    failed = f"the login of {account} at {issuer} is unchanged"
    found, answer = change_record(
        url, account, read, patch, failed, check_with=f"gitquorum access log {account}"
    )
    return found.get("links", {}), bool(answer.get("changed"))

"""``gitquorum user link | unlink``: manages the company logins of an account (``node/access/links.py``)."""

from typing import Annotated

import typer

from node.access import links
from node.command.access.records import change, owner_name, record
from node.command.options import NodeUrl
from node.command.output import CommandError, Exit, Output
from node.common.text.printable import printable

Account = Annotated[str, typer.Argument(help="Name of the account.", metavar="NAME")]
Issuer = Annotated[str, typer.Argument(help="Name of the issuer in node.toml.")]


def link(
    url: NodeUrl,
    name: Account,
    issuer: Issuer,
    subject: Annotated[str, typer.Argument(help="The user's OIDC subject. A sign-in attempt without a link displays it.")],
    output: Output,
    *,
    add: Annotated[bool, typer.Option("--add", help="Keep the account's other links at this issuer.")] = False,
) -> None:
    """Link an account to a single sign-on (OIDC) identity. Without --add, this replaces its links at the issuer."""
    account = owner_name(name)
    before = _links(url, account)
    changed = _change(url, account, issuer, (links.adding if add else links.replacing)(before, issuer, subject))
    replaced = [] if add else [each for each in links.at(before, issuer).values() if each != subject]
    lines = [f"{account} can sign in with {issuer}"]
    for each in replaced:
        again = links.command(f"user link {account} {issuer}", each, "--add")
        lines.append(f"the link to {printable(each)} was replaced; to keep both, run: {again}")
    result = {"account": account, "issuer": issuer, "subject": subject, "changed": changed, "replaced": replaced}
    output.result(result, "\n".join(lines))


def unlink(
    url: NodeUrl,
    name: Account,
    issuer: Issuer,
    output: Output,
    subject: Annotated[str | None, typer.Argument(help="Only this subject. Default: all links at the issuer.")] = None,
) -> None:
    """Unlink a single sign-on identity. Keeps the account and its tokens."""
    account = owner_name(name)
    text = f"{account} can no longer sign in with {issuer}"
    patch: links.LinksPatch = {issuer: None}
    if subject is not None and (linked := links.at(_links(url, account), issuer)):
        patch = links.removing(linked, issuer, subject)
        if left := printable(", ".join(each for each in linked.values() if each != subject)):
            text = f"{account} can still sign in with {issuer} as {left}"
        if not patch:
            raise CommandError(f"there is no link to {printable(subject)}: {text}", Exit.NOT_FOUND)
    changed = _change(url, account, issuer, patch)
    output.result({"account": account, "issuer": issuer, "subject": subject, "changed": changed}, text)


def _links(url: str, account: str) -> links.Links:
    """Returns no links if the record cannot be seen, because the change that follows reports the reason."""
    try:
        found: links.Links = record(url, account).get("links", {})
    except CommandError as error:
        if error.code != Exit.NOT_FOUND:
            raise
        return {}
    return found


def _change(url: str, account: str, issuer: str, patch: links.LinksPatch) -> bool:
    failed = f"the login of {account} at {issuer} is unchanged"
    return change(url, {account: {"links": patch}}, failed, check_with="gitquorum access export")

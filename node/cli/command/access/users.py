"""``gitquorum user add | edit | list | enable``: manages the accounts of people and bots.

The name of a removed account cannot be reused, because old grants must not pass to a new holder.
"""

from typing import Annotated, TypedDict

import typer

from node.cli.client.departures import NO_CHOICES
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import request_reporter
from node.cli.client.records import (
    Patch,
    change,
    owned_by,
    owner_name,
    records,
    renames_in,
)
from node.cli.client.rest import NodeSilent, get
from node.cli.client.tokens import ACCOUNT_DAYS, FIRST, issue
from node.cli.client.writes import show_notes
from node.cli.command.access import tokens
from node.cli.command.access.offspring import Chosen, Offspring
from node.cli.command.options import Consent, NodeUrl, never_ask
from node.cli.command.output import Output, table
from node.common.answers.access import WhoAmI
from node.common.text.shell import quoted
from node.records.access.addresses import check_address
from node.records.access.former_names import ROLE_FIELDS

LIST_COMMAND = "gitquorum user list"

Account = Annotated[str, typer.Argument(description="Name of the account.", metavar="NAME")]
Email = Annotated[
    str | None,
    typer.Option("--email", description="The address for the account's mail.", metavar="ADDRESS"),
]


class _Listed(TypedDict):
    account: str
    admin: bool
    disabled: bool
    tokens: int
    groups: list[str]
    email: str | None
    mail_off: bool


def add(
    url: NodeUrl,
    name: Account,
    output: Output,
    *,
    admin: Annotated[
        bool, typer.Option("--admin", description="Make the account a cluster admin.")
    ] = False,
    email: Email = None,
    consent: Consent = never_ask,
) -> dict[str, object]:
    """Add an account, and print its first token once.
    Asks for confirmation if the name already owns repositories."""
    account = owner_name(name)
    _check_email(email)
    failed = f"{account} was not added"
    answer = change(
        url, {account: {"kind": "user"}}, failed, check_with=LIST_COMMAND, consent=consent
    )
    # If an earlier run stopped before it created the token, this run finishes the job.
    if not answer.get("changed") and not _is_blank(url, account, admin):
        advice = (
            f"; to make it a cluster admin: gitquorum user edit {account} --admin" if admin else ""
        )
        raise CommandError(
            f"{account} exists already; for another token: "
            f"gitquorum token create NAME --user {account} --may all{advice}"
        )

    # Of several runs at once, only one gets the first token, and only that one may make the account
    # an admin.
    token = issue(url, account, FIRST, "all", ACCOUNT_DAYS)
    failure = None
    try:
        if admin:
            _change(url, account, {"admin": True}, "--admin")
    except CommandError as error:  # the token must still be shown
        admin = False
        failure = error
    try:
        if email:
            _change(url, account, {"email": email}, f"--email {quoted(email)}")
    except CommandError as error:
        email = None
        failure = failure or error

    # This call must not raise, or the new token would never be shown.
    older = _owned_by(url, account)
    lines = [
        f"{account} can use git now. Git will ask for",
        f"  Username: {account}",
        f"  Password: {token['token']}      (shown once; {tokens.end_of(token)})",
    ]
    if admin:
        lines.append(f"{account} is a cluster admin")
    if email:
        lines.append(f"{account} has the address {email}")
    if older:
        lines.append(f"these repositories are {account}'s now: {', '.join(older)}")
    result = {"account": account, "admin": admin, "email": email, **token, "repositories": older}
    output.result(result, "\n".join(lines))
    if failure:
        raise failure
    return result


def _is_blank(url: str, account: str, admin: bool) -> bool:
    """Whether the account has no credentials, grants, groups or repositories, so that it is safe to
    treat it as new."""
    everything = records(url)
    if everything.pop(account, None) not in ({"kind": "user"}, {"kind": "user", "admin": admin}):
        return False
    named = any(
        account in each.get(field, ()) for each in everything.values() for field in ROLE_FIELDS
    )
    return not named and not owned_by(url, account)


def _owned_by(url: str, account: str) -> list[str]:
    try:
        return owned_by(url, account)
    except CommandError, NodeSilent:
        return []


def _change(url: str, account: str, patch: Patch, options: str) -> None:
    """Completes a new account. ``options`` are those with which ``user edit`` does the same."""
    failed = f"{account} exists, but is not complete; run: gitquorum user edit {account} {options}"
    answer = change(url, {account: patch}, failed, check_with=LIST_COMMAND)
    show_notes(answer, request_reporter())


def edit(
    url: NodeUrl,
    name: Account,
    output: Output,
    *,
    admin: Annotated[
        bool | None,
        typer.Option("--admin/--no-admin", description="Whether this is a cluster admin."),
    ] = None,
    email: Email = None,
    no_email: Annotated[
        bool, typer.Option("--no-email", description="Remove the address.")
    ] = False,
    commit_email: Annotated[
        str | None,
        typer.Option(
            "--commit-email",
            description=(
                "The address in the merges and other commits that the cluster makes for the "
                "account. Only a cluster admin may give another than its mail address."
            ),
            metavar="ADDRESS",
        ),
    ] = None,
    no_commit_email: Annotated[
        bool, typer.Option("--no-commit-email", description="Keep the address out of commits.")
    ] = False,
    choices: Chosen = NO_CHOICES,
    consent: Consent = never_ask,
) -> None:
    """Set an account's addresses, or grant or revoke the cluster admin role.

    If the admin has used the role to create credentials, webhooks or mirrors, --no-admin needs
    --revoke or --hand-over."""
    account = owner_name(name)
    _check_email(email)
    if email and no_email:
        raise CommandError("give either --email or --no-email", Exit.USAGE)
    _check_email(commit_email)
    if commit_email and no_commit_email:
        raise CommandError("give either --commit-email or --no-commit-email", Exit.USAGE)
    patch: Patch = {} if admin is None else {"admin": admin}
    if commit_email or no_commit_email:
        patch["commit_email"] = commit_email
    if email or no_email:
        patch["email"] = email
    if not patch:
        raise CommandError(
            "give --email ADDRESS, --no-email, --admin or --no-admin, or see --help", Exit.USAGE
        )
    if choices != NO_CHOICES and admin is not False:
        raise CommandError("--dry-run, --revoke and --hand-over need --no-admin", Exit.USAGE)
    if email:
        _check_not_own(url, account)

    failed = f"{account} was not changed"
    offspring = Offspring(url, f"gitquorum user edit {account} --no-admin", choices, output)
    if admin is False:
        offspring.prepare({account: patch}, failed, consent)
    result = {"account": account, **patch, "changed": False}
    if not choices.dry_run:
        answer = offspring.apply({account: patch}, failed, LIST_COMMAND)
        show_notes(answer, request_reporter())
        result["changed"] = bool(answer.get("changed"))
    said = f"{account} has the address {email}" if email else f"{account} has no address"
    if admin is False:
        offspring.report(result, said if "email" in patch else "")
    else:
        output.result(result, said if "email" in patch else None)


def _check_email(email: str | None) -> None:
    try:
        if email is not None:
            check_address(email)
    except ValueError as error:
        raise CommandError(str(error), Exit.USAGE) from error


def _check_not_own(url: str, account: str) -> None:
    """The node would refuse too, but would not name the way that needs no admin."""
    who = get(url, "/whoami").body_as(WhoAmI)
    if who.get("account") == account and not who.get("cluster_admin"):
        raise CommandError(
            "only a cluster admin can set an address unconfirmed: "
            "enter yours on the page /-/account, and follow the link that is sent to it"
        )


def show_list(url: NodeUrl, output: Output) -> None:
    """List accounts, their tokens, groups and addresses."""
    everything = records(url)
    groups = dict[str, list[str]]()
    renames = renames_in(everything)
    for group, record in everything.items():
        for member in record.get("members", ()):
            groups.setdefault(renames.get(member, member), []).append(group)
    found: list[_Listed] = [
        {
            "account": name,
            "admin": record.get("admin", False),
            "disabled": record.get("disabled", False),
            "tokens": len(record.get("tokens", {})),
            "groups": groups.get(name, []),
            "email": record.get("email"),
            "mail_off": record.get("mail_off", False),
        }
        for name, record in everything.items()
        if record.get("kind") == "user"
    ]

    columns = ["account", "state", "tokens", "groups"]
    rows = [
        [user["account"], _state(user), user["tokens"], ", ".join(user["groups"])] for user in found
    ]
    if any(user["email"] for user in found):
        columns.append("email")
        for row, user in zip(rows, found, strict=True):
            row.append(_email(user))
    output.result(found, table(columns, rows) if found else "no accounts that you may edit")


def _state(user: _Listed) -> str:
    if user["disabled"]:
        return "locked out"
    return "admin" if user["admin"] else ""


def _email(user: _Listed) -> str:
    email = user["email"] or ""
    return f"{email} (mail is off)" if email and user["mail_off"] else email


def enable(url: NodeUrl, name: Account, output: Output) -> None:
    """Enable a disabled account. Whatever was not revoked works again."""
    account = owner_name(name)
    change(
        url,
        {account: {"disabled": False}},
        f"{account} is still locked out",
        check_with=LIST_COMMAND,
    )
    output.result(
        {"account": account, "disabled": False},
        f"{account} can use git again, with the same tokens as before",
    )

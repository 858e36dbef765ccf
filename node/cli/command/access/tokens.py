"""``gitquorum token create | list | rotate | revoke | operator``: secrets that identify an account
or a repository.

A secret is printed once. Only the secret goes to stdout, so ``TOKEN=$(gitquorum token create ci)``
works. The rest of the line goes to stderr.
"""

import os
import sys
from contextlib import suppress
from typing import Annotated

import typer

from node.cli.client.connection import token_warning
from node.cli.client.departures import NO_CHOICES, Choices, credentials_in
from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import owner_name, record, repository_key
from node.cli.client.rest import NodeSilent, authorization, request
from node.cli.client.tokens import ACCOUNT_DAYS, Holder, issue
from node.cli.client.writes import redone
from node.cli.command.access.last_use import described, last_uses
from node.cli.command.access.offspring import Chosen, Offspring
from node.cli.command.access.revocations import revoke_all, revoke_everybodys
from node.cli.command.options import At, Confirm, Consent, From, NodeUrl, never_ask, url_of
from node.cli.command.output import Output, table
from node.cli.deploy.credential_store import TOKEN_VARIABLE, CredentialStore
from node.cli.deploy.local.home import Home
from node.common.answers.access import TokenMade, WhoAmI
from node.common.answers.records import ShownToken
from node.common.text.shell import quoted
from node.records.access.basis import basis_of
from node.records.access.credentials.tokens import TokenScope
from node.records.access.descriptions import expiry_of, scope_of

Name = Annotated[
    str, typer.Argument(description="Name of the token, for example laptop.", metavar="NAME")
]
User = Annotated[
    str | None, typer.Option("--user", description="The token of another account.", metavar="NAME")
]
Repo = Annotated[
    str | None,
    typer.Option(
        "--repo", description="A token for one repository only, as for CI.", metavar="OWNER/REPO"
    ),
]
Days = Annotated[
    int | None,
    typer.Option(
        ge=0,
        le=36_500,
        description=(
            "Days until it expires. 0 means never. Default: 365 for an account, never for a "
            "repository."
        ),
    ),
]
Minutes = Annotated[
    int | None,
    typer.Option(ge=1, le=525_600, description="Minutes until it expires, instead of --days."),
]
Refs = Annotated[
    list[str] | None,
    typer.Option(
        "--refs",
        description=(
            "Write only these refs: main, 'bot/*', 'env/*/live' or 'refs/tags/v*'. Repeatable."
        ),
        metavar="PATTERN",
    ),
]


def whose(url: str, user: str | None, repository: str | None, what: str = "token") -> Holder:
    """Determines the holder.
    Raises ``CommandError`` (USAGE) if none is specified and the caller has no token."""
    if user is not None and repository is not None:
        raise CommandError(
            f"--user and --repo cannot be used together: a {what} has only one holder", Exit.USAGE
        )
    if user is not None:
        return Holder(owner_name(user))
    if repository is not None:
        return Holder(repository_key(repository))

    answer = request(url, "GET", "/whoami", headers=authorization(url, own=True))
    who = answer.require("cannot identify your account", WhoAmI)
    if not who.get("account"):
        raise CommandError(
            f"cannot determine the {what}'s owner, because you are not signed in: "
            "add --user NAME, or --repo OWNER/REPO",
            Exit.USAGE,
        )
    return Holder(who["account"], given=False)


def _holder(url: NodeUrl, user: User, repo: Repo) -> Holder:
    return whose(url, user, repo)


TokenHolder = Annotated[Holder, From(_holder)]


def _wallet(context: typer.Context) -> CredentialStore:
    wallet: CredentialStore = context.obj.wallet
    return wallet


def create(
    url: NodeUrl,
    holder: TokenHolder,
    name: Name,
    output: Output,
    *,
    read: Annotated[
        bool, typer.Option("--read", description="Read-only access: short for --may read.")
    ] = False,
    may: Annotated[
        TokenScope,
        typer.Option(
            description=(
                "What the token may do. With propose, it can read and make proposals. "
                "With all, it can also manage settings and other tokens."
            )
        ),
    ] = "write",
    days: Days = None,
    minutes: Minutes = None,
    refs: Refs = None,
) -> None:
    """Create a token, and print it once."""
    _check_lifetime(days, minutes)
    if days is None:
        days = 0 if "/" in holder.name else ACCOUNT_DAYS
    scope = "read" if read else may
    made = issue(url, holder.name, name, scope, days, minutes=minutes, refs=refs or ())
    _show(made, holder, name, output)


def rotate(
    url: NodeUrl,
    holder: TokenHolder,
    name: Name,
    output: Output,
    *,
    days: Annotated[
        int | None,
        typer.Option(
            ge=0,
            le=36_500,
            description=(
                "Days until it expires. 0 means never. Default: as long as the old one had left."
            ),
        ),
    ] = None,
    minutes: Minutes = None,
    wallet: Annotated[CredentialStore | None, From(_wallet)] = None,
) -> None:
    """Replace a token, and keep its limits. The old one works for another day.

    If you are signed in with it, your saved login gets the new one."""
    _check_lifetime(days, minutes)
    own = _caller(url, own=True)

    def attempt() -> tuple[ShownToken, TokenMade]:
        token = _held(url, holder, name)
        if token.get("expires_at") and days is None and minutes is None:
            raise CommandError(
                f"the token {name} is short-lived: "
                "specify its new lifetime with --minutes or --days",
                Exit.USAGE,
            )
        lifetime = days if token.get("ends") else days or 0
        basis = basis_of({holder.name: {"tokens": {name: {}}}}, lambda _: {"tokens": {name: token}})
        may = token.get("may", "write")
        made = issue(
            url, holder.name, name, may, lifetime, replace=True, minutes=minutes, basis=basis
        )
        return token, made

    token, made = redone(attempt)
    _show(made, holder, name, output)
    caveat = ", unless it expires first" if token.get("ends") else ""
    revoke = f"gitquorum token revoke {name}~{holder.option}"
    output.progress(f"the old one works until the end of tomorrow{caveat}; to end it now: {revoke}")
    if wallet and own and own.get("name", "").removesuffix("~") == made["name"]:
        _stay_signed_in(url, made["token"], wallet, output)


def _stay_signed_in(url: str, secret: str, wallet: CredentialStore, output: Output) -> None:
    """The secret has been printed, so a failure to save it loses nothing."""
    token_warning.forget()
    try:
        is_saved = wallet.replace_own(url, secret)
    except (CommandError, OSError) as error:
        output.warning(f"the new token was not saved: {error}")
        is_saved = False
    if is_saved:
        output.progress("you are now signed in with the new one; replace any other copy yourself")
    elif os.environ.get(TOKEN_VARIABLE):
        output.warning(f"{TOKEN_VARIABLE} still has the old token: set it to the new one")
    else:
        output.warning(f"you still use the old token; enter the new one at: gitquorum login {url}")


def end_of(token: TokenMade) -> str:
    return f"expires {expiry_of(token)}" if expiry_of(token) else "does not expire"


def show_list(url: NodeUrl, holder: TokenHolder, output: Output) -> None:
    """List tokens, with the day of their last use. Their secrets are not stored."""
    tokens = record(url, holder.name).get("tokens", {})
    uses = last_uses(url, holder.name, tokens, output)
    found = [
        {"name": name, "may": "write", "ends": None, **token, **uses[name]}
        for name, token in tokens.items()
    ]

    columns = ["token", "may", "expires", "last used"]
    if "/" in holder.name:
        columns.append("made by")
    rows = []
    for name, token in tokens.items():
        expiry = expiry_of(token) or "never"
        cells = (name, scope_of(token), expiry, described(uses[name]), token.get("by"))
        rows.append(cells[: len(columns)])
    output.result(found, table(columns, rows) if found else f"{holder.name} has no tokens")


def revoke_command(
    context: typer.Context,
    output: Output,
    confirm: Confirm,
    consent: Consent,
    name: Annotated[
        str | None, typer.Argument(description="Name of the token.", metavar="NAME")
    ] = None,
    user: User = None,
    repo: Repo = None,
    all_: Annotated[
        bool,
        typer.Option(
            "--all",
            description=(
                "Revoke all tokens, SSH keys, company logins and CI jobs of that account or "
                "repository, and those that the account created for others."
            ),
        ),
    ] = False,
    everybody: Annotated[
        bool,
        typer.Option(
            "--everybody",
            description=(
                "With --all: revoke those of every account and repository, also in the trash. Asks "
                "for confirmation."
            ),
        ),
    ] = False,
    node: At = None,
    choices: Chosen = NO_CHOICES,
) -> None:
    """Revoke a token immediately, together with what was made with it.

    If others may depend on those credentials, webhooks or mirrors, add --revoke or --hand-over."""
    both_or_neither = all_ == (name is not None)
    misuses_everybody = everybody and (not all_ or user or repo)
    if both_or_neither or misuses_everybody:
        raise CommandError(
            "specify exactly one of: a token name, --all, or --all --everybody", Exit.USAGE
        )
    url = url_of(context, node)
    if everybody:
        revoke_everybodys(url, output, consent, choices)
        return
    holder = whose(url, user, repo)
    if name is None:
        if not choices.dry_run:
            confirm(f"Permanently revoke all credentials of {holder.name}?")
        revoke_all(url, holder.name, output, consent, choices)
        return
    revoke(url, holder, name, output, choices, confirm, consent)


def revoke(
    url: str,
    holder: Holder,
    name: str,
    output: Output,
    choices: Choices = NO_CHOICES,
    confirm: Confirm = never_ask,
    consent: Consent = never_ask,
) -> None:
    """Revokes a token.
    If it was rotated, also revokes the old token, which would otherwise keep working for a day."""
    failed = f"{holder.name}'s token {name} still works"
    check_with = f"gitquorum token list{holder.option}"
    token = f"{holder.name}/{name}"

    patch = {holder.name: {"tokens": {name: None, f"{name}~": None}}}
    command = f"gitquorum token revoke {quoted(name)}{holder.option}"
    offspring = Offspring(url, command, choices, output)
    if "/" not in holder.name or choices.dry_run:
        offspring.prepare(patch, failed, consent)
    if choices.dry_run:
        output.progress("revoking a token also ends its sessions and its automatic merges")
        offspring.report({"revoked": None, "left": []}, "")
        return
    if not offspring.revokes_for_others:
        confirm(f"Permanently revoke the token {name} of {holder.name}?")

    who = _caller(url)
    is_in_use = who and who.get("name") in (token, f"{token}~")
    answer = offspring.apply(patch, failed, check_with)
    if not (answer.get("changed") or offspring.effects):
        raise CommandError(f"{holder.name} has no token {name}; see: {check_with}", Exit.NOT_FOUND)
    if is_in_use:
        token_warning.forget()
    left = credentials_in(each for each in offspring.effects if each["done"] != "revoked")
    offspring.report({"revoked": token, "left": left}, f"{holder.name}'s token {name} is revoked")


def _caller(url: str, *, own: bool = False) -> WhoAmI | None:
    """Identifies the caller, if the node answers."""
    with suppress(CommandError, NodeSilent):
        headers = authorization(url, own=own)
        return request(url, "GET", "/whoami", headers=headers).body_as(WhoAmI)
    return None


def operator(home: Home, output: Output) -> None:
    """Print an operator's password for git.
    It needs a node's private key, but no account and no majority."""
    home.load()
    secret = CredentialStore(home).operator()
    if not secret:
        raise CommandError(
            "cannot read any node's private key: run this command on a node's machine, "
            "as the user that runs the node"
        )
    _print_secret(
        secret,
        "valid for ten minutes, as password for git with any user name",
        output,
        {"token": secret},
    )


def _check_lifetime(days: int | None, minutes: int | None) -> None:
    if days is not None and minutes is not None:
        raise CommandError("--days and --minutes cannot be used together", Exit.USAGE)


def _held(url: str, holder: Holder, name: str) -> ShownToken:
    tokens = record(url, holder.name).get("tokens", {})
    if name not in tokens:
        raise CommandError(
            f"{holder.name} has no token {name}; see: gitquorum token list{holder.option}",
            Exit.NOT_FOUND,
        )
    return tokens[name]


def _show(made: TokenMade, holder: Holder, name: str, output: Output) -> None:
    told = f"shown once; {end_of(made)}; to revoke it: gitquorum token revoke {name}{holder.option}"
    _print_secret(made["token"], told, output, made)


def _print_secret(secret: str, told: str, output: Output, data: object) -> None:
    if output.as_json:
        output.result(data)
        return
    sys.stdout.write(secret)
    sys.stdout.flush()
    sys.stderr.write(f"      {told}\n")

"""Company login in the browser: runs the authorization code flow, and updates the account, its
address and its groups as configured.

A login is matched to an account only by its links. A name from a claim is used only to name a new
account, because people can often choose that name themselves.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import unquote, urlsplit

import structlog

from node.common.ports.errors import NodeError
from node.config import Config, Issuer
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import NameRefused, check_owner
from node.records.access import mail_edits
from node.records.access.credentials import links, logins
from node.records.access.edit import edited
from node.records.access.records import RESERVED, Group, RecordRefused
from node.records.access.rules import (
    CLUSTER,
    RIGHTS,
    SELF,
    AccessRefused,
    Credential,
    Login,
    Right,
    Ruling,
    link_of,
)
from node.records.access.state import AccessState
from node.service.access import code_flow
from node.service.access.authorizer import Access
from node.service.access.code_flow import Attempt, SignInRefused, SignInUnavailable
from node.service.read.directory import Directory
from node.service.records.access_edits import AccessEdits, Patch
from node.service.records.writer import RecordWriter
from node.service.sign_in.auth_time import AuthTimeSenders
from node.service.sign_in.sign_outs import SignOuts

REDEEMING_MAX = 32
"""The maximum number of codes that a node redeems concurrently."""

log = structlog.get_logger()


class SignIns:
    """Signs people in to the web UI. Each method may raise ``SignInRefused``."""

    def __init__(
        self,
        config: Config,
        access: Access,
        edits: AccessEdits,
        directory: Directory,
        writer: RecordWriter,
    ) -> None:
        self._config = config
        self._access = access
        self._edits = edits
        self._directory = directory
        self._auth_time = AuthTimeSenders(access, writer)
        self.sign_outs = SignOuts(access, writer)
        self._redeeming = asyncio.Semaphore(REDEEMING_MAX)
        self.issuers = {
            issuer.name: _with_email_scope(issuer) if config.smtp_url else issuer
            for issuer in config.issuers
            if issuer.client_id and not access.open
        }
        """The issuers that offer sign-in in the browser, by name."""

    async def start(self, issuer: Issuer, redirect_uri: str, *, again: bool) -> tuple[Attempt, str]:
        """Returns a new attempt, and the URL to which the browser must go."""
        return await code_flow.start(
            self._access.issuers, issuer, redirect_uri, self._access.time, again=again
        )

    async def finish(
        self, issuer: Issuer, attempt: Attempt, query: Mapping[str, str], *, again: bool
    ) -> Credential:
        """Completes a sign-in, and returns the credential if the account is enabled.
        May raise like ``AccessEdits.edit``."""
        if self._redeeming.locked():
            raise SignInUnavailable(
                f"{REDEEMING_MAX} sign-ins are in progress: try again in a moment"
            )
        issuers = self._access.issuers
        now = self._access.time
        needed = partial(self._needed_claims, issuer)
        async with self._redeeming:
            login, claims, address = await code_flow.finish(
                issuers, issuer, attempt, query, now, needed=needed
            )
            await self._auth_time.observe(issuer, claims)
            if again and await self._auth_time.is_expected(issuer):
                code_flow.check_auth_time(issuer, attempt, claims, now)
        if issuer.create_accounts or issuer.groups:
            await self._enroll(issuer, login, claims)
        by = await self._admit(Credential(login=login))
        if address:
            await self._store_address(issuer, login, address)
        return by

    async def pasted(self, secret: str) -> Credential:
        """Returns the credential for a pasted secret.
        It includes a JWT's hash, so the user can confirm forms with that JWT."""
        if self._access.open or not logins.is_jwt(secret):
            return await self._admit(self._access.signing_in(secret))
        by = await self._admit(await self._access.credential(secret))
        return Credential(Credential.of(secret).sha256, login=by.login)

    def _needed_claims(self, issuer: Issuer, login: Login) -> Iterator[str]:
        if issuer.create_accounts and not _account_of(self._access.state, login):
            yield issuer.name_claim
        if issuer.groups:
            yield issuer.groups_claim

    async def _admit(self, by: Credential) -> Credential:
        decision = await self._access.decide(by, Right.FETCH, SELF)
        if decision.answer is Ruling.UNKNOWN:
            raise AccessRefused(decision)
        if decision.answer is not Ruling.ALLOWED:
            raise SignInRefused(decision.reason)
        if by.login and "/" in decision.who.holder:
            raise SignInRefused(
                "cannot sign in: the login belongs to a CI job, not a person; use a token"
            )
        if not by.login:
            return by
        # A session names only the linked subject.
        if link := link_of(self._access.state, by.login):
            return replace(by, login=replace(by.login, subject=link.subject))
        return by

    async def _enroll(self, issuer: Issuer, login: Login, claims: Mapping[str, Any]) -> None:
        """Creates the account and updates its groups in one change.
        A sign-in that changes nothing writes nothing."""
        by = _acting_for(issuer)
        await self._access.refresh()
        state = self._access.state
        name = ""
        if issuer.create_accounts and not _account_of(state, login):
            _check_no_account(
                state, login, map(claims.get, (issuer.name_claim, "preferred_username", "email"))
            )
            name = await self._new_name(issuer, login, claims.get(issuer.name_claim))
        roles = dict(_roles(issuer, claims.get(issuer.groups_claim)))
        for group in issuer.filled_groups:
            record = state.record(state.present_owner(group))
            # Only an admin can agree to give existing repositories to a new group (N10).
            needs_consent = record is None and await self._directory.owns_any(group)
            if needs_consent or not isinstance(record or Group(), Group):
                log.warning("group of an issuer not filled", issuer=issuer.name, group=group)
                del roles[group]
        subject = login.user_id or login.subject
        patch = partial(_patch, login=login, new_name=name, new_subject=subject, roles=roles)
        if patch(state):
            outcome = await self._edits.change(
                by, {CLUSTER: Right.ADMIN}, lambda access, _: edited(access, patch(access))
            )
            if outcome is not None and outcome.kind is not OutcomeKind.COMMITTED:
                raise SignInUnavailable(
                    "too few nodes confirmed the change to your account: sign in again"
                )
            await self._access.refresh()

    async def _store_address(self, issuer: Issuer, login: Login, address: str) -> None:
        """A failure does not stop the sign-in, and the next one tries again."""

        def patch(access: AccessState) -> Patch:
            account = _account_of(access, login)
            user = access.user(account)
            wish = user and mail_edits.from_issuer(user, issuer.name, address)
            return {account: wish} if wish else {}

        if not patch(self._access.state):
            return
        with suppress(NodeError, RecordRefused):
            await self._edits.change(
                _acting_for(issuer),
                {CLUSTER: Right.ADMIN},
                lambda access, _: edited(access, patch(access)),
            )

    async def _new_name(self, issuer: Issuer, login: Login, claim: object) -> str:
        """Returns the name for a new account.
        If the claim is an email address, only the part before the @ is used."""
        try:
            name = check_owner(claim.partition("@")[0].lower() if isinstance(claim, str) else "")
        except NameRefused:
            raise _not_created(
                login, f"the claim {issuer.name_claim} contains no valid account name"
            ) from None
        prefix = (
            unquote(urlsplit(self._config.public_url or "").path)
            .lower()
            .strip("/")
            .partition("/")[0]
        )
        reserved = {
            *RESERVED,
            prefix,
            *(group for each in self._config.issuers for group in each.filled_groups),
        }
        if name in reserved or await self._owns_repositories(name):
            raise _not_created(login, f"the name {name} is taken")
        return name

    async def _owns_repositories(self, name: str) -> bool:
        """Whether ``name`` owns a repository, even if no such account exists.
        A new account would gain that repository."""
        await self._access.refresh()
        return await self._directory.owns_any(name)


def _with_email_scope(issuer: Issuer) -> Issuer:
    """Leaves an operator's own scopes alone, because an issuer may refuse one that is not
    registered."""
    if issuer.scopes != Issuer.model_fields["scopes"].default:
        return issuer
    return issuer.model_copy(update={"scopes": f"{issuer.scopes} email"})


def _acting_for(issuer: Issuer) -> Credential:
    return Credential(actor=f"operator/sign-in-{issuer.name}")


def _account_of(access: AccessState, login: Login) -> str:
    link = link_of(access, login)
    return link.account if link else ""


def _check_no_account(access: AccessState, login: Login, names: Iterable[object]) -> None:
    """Refuses a new account if one of the person's ``names`` is linked, as the subject of Okta's
    access tokens may be. The new account would take over that person's access with git."""
    if any(
        isinstance(name, str) and _account_of(access, replace(login, subject=name))
        for name in names
    ):
        raise _not_created(login, "an account is linked to your login name")


def _roles(issuer: Issuer, claim: object) -> Mapping[str, str | None]:
    """Returns the user's highest role (or ``None``) in each mapped group.
    A missing claim means that the user has no groups."""
    values = claim if isinstance(claim, list) else [claim]
    given = [
        pair for value, roles in issuer.groups.items() if value in values for pair in roles.items()
    ]
    given.sort(key=lambda pair: RIGHTS[pair[1]])
    return {**dict.fromkeys(issuer.filled_groups), **dict(given)}


def _patch(
    access: AccessState,
    login: Login,
    new_name: str,
    new_subject: str,
    roles: Mapping[str, str | None],
) -> Patch:
    """Returns the changes that a sign-in causes.
    The new name and subject are used only if no account has the login."""
    patch: dict[str, object] = {}
    account = _account_of(access, login)
    if not account and new_name:
        if access.unreadable:  # an unreadable record may be a disabled account with this login
            raise SignInUnavailable("this node cannot read every access record: ask an operator")
        if new_name in access.records:
            raise _not_created(login, f"the name {new_name} is taken")
        account = new_name
        patch[new_name] = {"kind": "user", "links": {login.issuer: new_subject}}
    if not account:
        return {}
    user = access.user(account)
    if user and user.disabled:
        return {}

    highest: dict[str, str | None] = {}
    for name, role in sorted(roles.items(), key=lambda pair: RIGHTS.get(pair[1] or "", Right.NONE)):
        # The configuration may have a group's former names.
        highest[access.present_owner(name)] = role
    for group, role in highest.items():
        may_be_group = isinstance(access.record(group) or Group(), Group)
        if may_be_group and access.role_among(access.members(group), account) != role:
            patch[group] = {"kind": "group", "members": {account: role}}
    return patch


def _not_created(login: Login, reason: str) -> SignInRefused:
    advice = links.advice(login.issuer, login.user_id or login.subject)
    return SignInRefused(f"no account was created, because {reason}: {advice}")

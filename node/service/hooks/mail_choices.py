"""What people decide about their own mail: which address gets it, and what they do not want.

The link that confirms an address has a secret, whose hash is in the account's record. It works only
in a session of that account. Otherwise anybody could ask for a colleague's address, and get it as
soon as the colleague, or a mail scanner, pressed the button.
"""

import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

import structlog

from node.common.ports.errors import NodeError
from node.common.ports.mail import UNCONFIRMED
from node.config import Config
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import OwnerId
from node.records.access import mail_edits
from node.records.access.addresses import Confirmation, check_address
from node.records.access.edit import edited
from node.records.access.mail import UNSUBSCRIBE, address_for, digest_of
from node.records.access.mail_edits import Patch
from node.records.access.records import RecordRefused, User
from node.records.access.rules import SELF, Credential, Right, Who
from node.records.access.state import AccessState
from node.records.pulls import muting
from node.records.pulls.records import Pull
from node.service.access.authorizer import Access, undecided
from node.service.delivery.mail.mailer import Mailer
from node.service.delivery.mail.message import Mail
from node.service.records.access_edits import AccessEdits

CONFIRM_PATH = "/-/confirm-email"

_BY_LINK = Credential(actor="operator/unsubscribe")

_CONFIRMATION = """\
The account {account} at {site} has asked to get its mail at this address.

If that is your account, confirm the address within a day:

{link}

If it is not, ignore this mail. The account then does not get the address.
"""

log = structlog.get_logger()


class MailNotSent(Exception):
    """The message is for the account's owner, so it does not name the mail server."""


class Subscription(NamedTuple):
    """What an unsubscribe link is about."""

    account: OwnerId
    user: User
    pull_key: str


@dataclass(frozen=True, slots=True)
class MailChoices:
    """Every change raises like ``AccessEdits.edit``, and returns ``None`` if it is not needed."""

    config: Config
    access: Access
    edits: AccessEdits
    mailer: Mailer

    async def ask(self, by: Credential, email: str) -> Outcome | None:
        """Sends a link to the address, once the request is committed, and so counts toward the rate
        limit. Also raises ``TooManyConfirmations`` and ``MailNotSent``."""
        account = await self._account(by)
        try:
            check_address(email)
        except ValueError as error:
            raise RecordRefused(str(error)) from error
        obstacle = self.mailer.obstacle()
        if obstacle:
            raise MailNotSent(obstacle)

        secret = secrets.token_urlsafe()
        now_s = self.access.time.best_ms // 1000
        outcome = await self._change(
            by, account, lambda user: mail_edits.asking(user, email, secret, now_s)
        )
        if outcome and outcome.kind is OutcomeKind.COMMITTED:
            await self._send_link(by, account, email, secret)
        return outcome

    async def _send_link(self, by: Credential, account: OwnerId, email: str, secret: str) -> None:
        site = self.config.client_url  # never the request's Host, which the client chooses
        link = f"{site}{CONFIRM_PATH}?token={secret}"
        text = _CONFIRMATION.format(account=account, site=site, link=link)
        reception = await self.mailer.send_for_client(
            Mail(to=email, subject=f"Confirm the address of {account}", text=text)
        )
        if reception.ok:
            return
        log.warning(
            "confirmation of an address not sent", account=account, reason=reception.summary
        )
        if reception.status == UNCONFIRMED:  # the link must work if the mail arrives
            raise MailNotSent("the mail server is slow: try again if no mail arrives")

        def withdrawn(user: User) -> Patch:
            return {"confirmation": None} if mail_edits.confirmation_by(user, secret) else {}

        with suppress(NodeError, RecordRefused):
            await self._change(by, account, withdrawn)
        raise MailNotSent(
            "the mail server did not take the mail: check the address, and try again later"
        )

    def confirmation(self, user: User | None, secret: str) -> Confirmation:
        """Returns what a link confirms for this account.
        Raises ``RecordRefused``, and ``AccessRefused`` if the clocks cannot decide."""
        asked = user and mail_edits.confirmation_by(user, secret)
        time = self.access.time
        if not asked or time.passed(1000 * asked.ends_s):
            raise RecordRefused(
                "this link is for another account, or it has expired, or was used or replaced"
            )
        if not time.ahead(1000 * asked.ends_s):
            raise undecided()
        return asked

    async def confirm(self, by: Credential, secret: str) -> Outcome | None:
        account = await self._account(by)
        return await self._change(
            by, account, lambda user: {"email": self.confirmation(user, secret).email}
        )

    async def mute(self, by: Credential, pull_key: str, *, mutes: bool) -> Outcome | None:
        account = await self._account(by)
        return await self._change(
            by, account, lambda user: mail_edits.muting(user, pull_key, mutes=mutes)
        )

    def has_muted(self, who: Who, pull: Pull) -> bool | None:
        """Returns ``None`` if the client gets no mail anyway, or may not choose."""
        state = self.access.state
        gets_mail = self.mailer.is_configured and address_for(state, who.holder)
        if not gets_mail or who.may < Right.ADMIN:
            return None
        return muting.has_muted(state, who.holder, pull)

    def is_signed(self, token: str) -> bool:
        """Whether a node has made this token of an unsubscribe link, and it has not expired."""
        return self.access.unseal(UNSUBSCRIBE, token) is not None

    def subscription(self, token: str) -> Subscription | None:
        """Reads the token of an unsubscribe link. Returns ``None`` if it is forged or has expired,
        or if the account no longer has the address to which it was sent."""
        words = self.access.unseal(UNSUBSCRIBE, token)
        if words is None:
            return None
        name, digest, pull_key = words
        state = self.access.state
        account = OwnerId(state.present_owner(name))
        user = state.user(account)
        if user is None or not user.email or digest_of(user.email) != digest:
            return None
        return Subscription(account, user, pull_key)

    async def unsubscribe(self, of: Subscription, *, only_pull: bool) -> Outcome | None:
        """Nobody is signed in, so this can only stop mail."""

        def stopped(user: User) -> Patch:
            if only_pull:
                return mail_edits.muting(user, of.pull_key, mutes=True)
            return {} if user.mail_off else {"mail_off": True}

        # All links share one queue of edits, which the repeats of one link must not fill.
        await self.access.require_fresh()
        user = self.access.state.user(of.account)
        if user and not stopped(user):
            return None
        return await self._change(_BY_LINK, of.account, stopped)

    async def _account(self, by: Credential) -> OwnerId:
        """A limited token may neither redirect nor silence its account's mail."""
        who = await self.access.require(by, Right.ADMIN, SELF)
        if self.access.state.user(who.holder) is None:
            raise RecordRefused("only an account gets mail: sign in with one")
        return OwnerId(who.holder)

    async def _change(
        self, by: Credential, account: OwnerId, patch_of: Callable[[User], Patch]
    ) -> Outcome | None:
        def patch(access: AccessState) -> Patch:
            user = access.user(account)
            if user is None:
                raise RecordRefused(f"{account} has just been renamed or removed: try again")
            return {account: patch_of(user)}

        return await self.edits.change(
            by, {account: Right.ADMIN}, lambda access, _: edited(access, patch(access))
        )

"""SMTP to the server of ``smtp_url``.

Providers limit connections and logins, so the mails of a burst share a few connections. A
connection is closed once it has been idle for a moment.

Servers lock an account, or ban an address, after a few refused logins. So only one login runs at a
time, it tries one mechanism, and a refusal begins a long pause.
"""

import asyncio
import re
import socket
import ssl
from contextlib import suppress
from email.message import EmailMessage
from math import inf

import aiosmtplib

from node.common.backoff import Backoff
from node.common.net.tls import shared_context
from node.common.ports.mail import ACCEPTED, POSTPONED, REJECTED, UNAVAILABLE, MailReception
from node.common.tasks import Tasks
from node.common.text.mail_settings import SmtpUrl
from node.common.text.wording import duration

GREETING_S = 300.0
REPLY_S = 600.0
"""The waits of RFC 5321, 4.5.3.2, for a session and for a mail. A server that is slow to confirm a
mail delivers it anyway, so each earlier retry would add a copy."""
LOGIN_PAUSES = Backoff(first_s=120.0, longest_s=900.0)
CONNECTIONS_MAX = 3
"""Microsoft 365 allows no more for one account."""
IDLE_S = 2.0
REPLY_LENGTH_MAX = 300

_ENHANCED_CODE = re.compile(r"[245]\.[0-9]{1,3}\.[0-9]{1,3}\b")
_NO_MAILBOX = ("5.1.1", "5.1.6", "5.1.10")
"""The mailbox is unknown or has moved (RFC 3463), or its domain takes no mail (RFC 7505)."""
_MECHANISMS = ("plain", "login", "cram-md5")
"""A password only crosses the network in TLS, so the most widely supported mechanism is first."""


class SmtpServer:
    """Implements ``ports.MailServer``."""

    def __init__(self, url: SmtpUrl, sender: str) -> None:
        self._url = url
        self._sender = sender
        self._slots = asyncio.Semaphore(CONNECTIONS_MAX)
        self._idle: dict[aiosmtplib.SMTP, asyncio.Task[None]] = {}
        """Each unused connection, and the task that will close it."""
        self._tasks = Tasks()
        self._logging_in = asyncio.Lock()
        self._refused_login: MailReception | None = None
        self._pause_s = 0.0
        self._paused_until = -inf

    async def send(self, message: EmailMessage, recipient: str) -> MailReception:
        try:
            async with self._slots:
                await self._send(message.as_bytes(), recipient)
        except aiosmtplib.SMTPRecipientsRefused as error:
            return _refusal(error.recipients[0], "the sender or the recipient")
        except aiosmtplib.SMTPDataError as error:
            return _refusal(error, "the mail")
        except _LoginRefused:
            assert self._refused_login is not None
            return self._refused_login
        except (aiosmtplib.SMTPException, OSError, ValueError) as error:
            return self._failure(error)
        return MailReception(ACCEPTED, "the mail server accepted the mail")

    def end_pause(self) -> None:
        self._paused_until = -inf

    async def close(self) -> None:
        await self._tasks.end()
        for client in self._idle:
            _disconnect(client)
        self._idle = {}

    async def _send(self, content: bytes, recipient: str) -> None:
        client = self._reused() or await self._connected()
        try:
            await client.sendmail(self._sender, [recipient], content, timeout=REPLY_S)
        except aiosmtplib.SMTPRecipientsRefused:
            self._release(client)
            raise
        except BaseException:
            _disconnect(client)
            raise
        self._release(client)

    def _reused(self) -> aiosmtplib.SMTP | None:
        while self._idle:
            client, closing = self._idle.popitem()
            closing.cancel()
            if client.is_connected:
                return client
        return None

    async def _connected(self) -> aiosmtplib.SMTP:
        self._check_pause()
        url = self._url
        client = aiosmtplib.SMTP(
            hostname=url.host,
            port=url.port,
            local_hostname=self._sender.rpartition("@")[2],
            use_tls=url.tls == "implicit",
            start_tls=url.tls == "starttls",
            tls_context=None if url.tls == "off" else await asyncio.to_thread(shared_context),
            timeout=GREETING_S,
        )
        try:
            await client.connect()
            if url.user:
                async with self._logging_in:
                    await self._log_in(client)
        except BaseException:
            _disconnect(client)
            raise
        return client

    async def _log_in(self, client: aiosmtplib.SMTP) -> None:
        self._check_pause()
        await client.ehlo()
        offered = [each for each in _MECHANISMS if each in client.server_auth_methods]
        client.server_auth_methods = offered[:1]
        try:
            await client.login(self._url.user, self._url.password)
        except aiosmtplib.SMTPAuthenticationError as error:
            self._pause_s = LOGIN_PAUSES.after(self._pause_s)
            self._paused_until = asyncio.get_running_loop().time() + self._pause_s
            self._refused_login = MailReception(
                UNAVAILABLE,
                f"the mail server {self._url.shown} refused the login with {_codes(error)}; "
                f"logins pause for {duration(self._pause_s)}, or until a test mail",
            )
            raise _LoginRefused from error
        self._pause_s = 0.0

    def _check_pause(self) -> None:
        if asyncio.get_running_loop().time() < self._paused_until:
            raise _LoginRefused

    def _release(self, client: aiosmtplib.SMTP) -> None:
        self._idle[client] = self._tasks.spawn(self._quit_later(client))

    async def _quit_later(self, client: aiosmtplib.SMTP) -> None:
        await asyncio.sleep(IDLE_S)
        del self._idle[client]
        try:
            with suppress(aiosmtplib.SMTPException, OSError):
                await client.quit(timeout=IDLE_S)
        finally:
            _disconnect(client)

    def _failure(self, error: Exception) -> MailReception:
        has_reply = isinstance(error, aiosmtplib.SMTPResponseException)
        return MailReception(
            UNAVAILABLE, self._reason(error), reply=_reply(error) if has_reply else ""
        )

    def _reason(self, error: Exception) -> str:
        server = f"the mail server {self._url.shown}"
        match error.__cause__ if isinstance(error.__cause__, OSError) else error:
            case ssl.SSLCertVerificationError() as refused:
                return (
                    f"the certificate of {server} is not trusted ({refused.verify_message}); "
                    "for a private CA, set SSL_CERT_FILE on the nodes"
                )
            case ssl.SSLError():
                return f"TLS with {server} failed; port 587 needs smtp://, and 465 needs smtps://"
            case TimeoutError():
                return f"{server} did not answer in time"
            case socket.gaierror():
                return f"the host name of {server} cannot be resolved"
            case aiosmtplib.SMTPSenderRefused() as refused:
                return (
                    f"{server} refused the sender with {_codes(refused)}; "
                    "check mail_from, and the login in smtp_url"
                )
            case aiosmtplib.SMTPResponseException() as refused:
                return f"{server} answered {_codes(refused)}"
            case OSError():
                return f"the connection to {server} failed; check smtp_url, and the firewall"
            case ValueError():  # its text may quote the password
                return f"{server} cannot be used: check smtp_url"
        # The remaining errors are aiosmtplib's own sentences, such as one about a missing STARTTLS.
        return f"{server} cannot be used: {error}"


class _LoginRefused(Exception):
    """The server has refused the login, now or during the present pause."""


def _disconnect(client: aiosmtplib.SMTP) -> None:
    """``close`` alone would wait for the server to end TLS."""
    if isinstance(client.transport, asyncio.WriteTransport):
        client.transport.abort()
    client.close()


def _refusal(error: aiosmtplib.SMTPResponseException, what: str) -> MailReception:
    """A refusal is final only if its enhanced code says that the mailbox does not exist. Servers
    report a refused sender or relay in their reply to the recipient too, and Exim gives all of
    these the same plain 550."""
    enhanced = _ENHANCED_CODE.match(error.message)
    is_of_recipient = isinstance(error, aiosmtplib.SMTPRecipientRefused)
    status = POSTPONED
    if error.code == aiosmtplib.SMTPStatus.domain_unavailable:
        status = UNAVAILABLE
    elif is_of_recipient and error.code >= 500 and enhanced and enhanced[0] in _NO_MAILBOX:
        status = REJECTED
        what = "the recipient"
    summary = f"the mail server refused {what} with {_codes(error)}"
    return MailReception(status, summary, reply=_reply(error))


def _codes(error: aiosmtplib.SMTPResponseException) -> str:
    enhanced = _ENHANCED_CODE.match(error.message)
    return f"{error.code} {enhanced[0]}" if enhanced else str(error.code)


def _reply(error: Exception) -> str:
    text = " ".join(getattr(error, "message", "").split())
    return "".join(filter(str.isprintable, text))[:REPLY_LENGTH_MAX]

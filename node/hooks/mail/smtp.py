"""SMTP to the server of ``smtp_url``.

Providers limit connections and logins, so the mails of a burst share a few connections. A
connection is closed once it has been idle for a moment.
"""

import asyncio
import re
import socket
import ssl
from contextlib import suppress
from email.message import EmailMessage

import aiosmtplib

from node.common.tasks import Tasks
from node.common.text.mail_settings import SmtpUrl
from node.net.tls import shared_context
from node.ports.mail import ACCEPTED, POSTPONED, REJECTED, UNAVAILABLE, MailReception

ANSWER_S = 30.0
"""The time for one mail, including the wait for a connection."""
CONNECTIONS_MAX = 3
"""Microsoft 365 allows no more for one account."""
IDLE_S = 2.0
REPLY_LENGTH_MAX = 300

_ENHANCED_CODE = re.compile(r"[245]\.([0-9]{1,3})\.[0-9]{1,3}\b")
"""RFC 3463. The group is the subject, such as 1 for the address, or 7 for the server's policy."""


class SmtpServer:
    """Implements ``ports.MailServer``."""

    def __init__(self, url: SmtpUrl, sender: str, answer_s: float = ANSWER_S) -> None:
        self._url = url
        self._sender = sender
        self._answer_s = answer_s
        self._slots = asyncio.Semaphore(CONNECTIONS_MAX)
        self._idle: dict[aiosmtplib.SMTP, asyncio.Task[None]] = {}
        """Each unused connection, and the task that will close it."""
        self._tasks = Tasks()

    async def send(self, message: EmailMessage, recipient: str) -> MailReception:
        try:
            async with asyncio.timeout(self._answer_s), self._slots:
                await self._send(message.as_bytes(), recipient)
        except aiosmtplib.SMTPRecipientsRefused as error:
            return _refusal(error.recipients[0], "the address")
        except aiosmtplib.SMTPDataError as error:
            return _refusal(error, "the mail")
        except ValueError as error:
            if isinstance(error, ssl.SSLError):
                return self._failure(error)
            return MailReception(REJECTED, "the address cannot be written in SMTP")
        except (aiosmtplib.SMTPException, OSError) as error:
            return self._failure(error)
        return MailReception(ACCEPTED, "the mail server accepted the mail")

    async def close(self) -> None:
        await self._tasks.end()
        for client in self._idle:
            _disconnect(client)
        self._idle = {}

    async def _send(self, content: bytes, recipient: str) -> None:
        client = self._reused() or await self._connected()
        try:
            await client.sendmail(self._sender, [recipient], content)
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
        url = self._url
        client = aiosmtplib.SMTP(
            hostname=url.host,
            port=url.port,
            username=url.user or None,
            password=url.password or None,
            local_hostname=self._sender.rpartition("@")[2],
            use_tls=url.tls == "implicit",
            start_tls=url.tls == "starttls",
            tls_context=None if url.tls == "off" else await asyncio.to_thread(shared_context),
            timeout=self._answer_s,
        )
        await client.connect()
        return client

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
        is_about_login = isinstance(error, aiosmtplib.SMTPAuthenticationError)
        has_reply = isinstance(error, aiosmtplib.SMTPResponseException) and not is_about_login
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
                return f"{server} did not answer within {self._answer_s:g} s"
            case socket.gaierror():
                return f"the host name of {server} cannot be resolved"
            case aiosmtplib.SMTPAuthenticationError() as refused:
                return f"{server} refused the login with {_codes(refused)}"
            case aiosmtplib.SMTPSenderRefused() as refused:
                return (
                    f"{server} refused the sender with {_codes(refused)}; "
                    "check mail_from, and the login in smtp_url"
                )
            case aiosmtplib.SMTPResponseException() as refused:
                return f"{server} answered {_codes(refused)}"
            case OSError():
                return f"the connection to {server} failed; check smtp_url, and the firewall"
        # The remaining errors are aiosmtplib's own sentences, such as one about a missing STARTTLS.
        return f"{server} cannot be used: {error}"


def _disconnect(client: aiosmtplib.SMTP) -> None:
    """``close`` alone would wait for the server to end TLS."""
    if isinstance(client.transport, asyncio.WriteTransport):
        client.transport.abort()
    client.close()


def _refusal(error: aiosmtplib.SMTPResponseException, what: str) -> MailReception:
    """A 5xx is final only if it blames the mailbox. Servers also use it for a missing login or an
    exhausted quota, which an operator can put right."""
    enhanced = _ENHANCED_CODE.match(error.message)
    if enhanced:
        blames_mailbox = enhanced[1] in ("1", "2") and enhanced[0] not in ("5.1.7", "5.1.8")
    else:
        blames_mailbox = error.code in (501, 550, 551, 553)
    status = POSTPONED
    if error.code == aiosmtplib.SMTPStatus.domain_unavailable:
        status = UNAVAILABLE
    elif (
        error.code >= 500 and blames_mailbox and isinstance(error, aiosmtplib.SMTPRecipientRefused)
    ):
        status = REJECTED
    summary = f"the mail server refused {what} with {_codes(error)}"
    return MailReception(status, summary, reply=_reply(error))


def _codes(error: aiosmtplib.SMTPResponseException) -> str:
    enhanced = _ENHANCED_CODE.match(error.message)
    return f"{error.code} {enhanced[0]}" if enhanced else str(error.code)


def _reply(error: Exception) -> str:
    text = " ".join(getattr(error, "message", "").split())
    return "".join(filter(str.isprintable, text))[:REPLY_LENGTH_MAX]

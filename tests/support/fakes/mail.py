"""A real SMTP server on loopback, which keeps the mails that it accepts."""

import asyncio
import email
import email.policy
import socket
import time
from weakref import WeakSet

from aiosmtpd.controller import Controller

SENDER = "git@example.org"


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def text_of(mail, subtype="plain"):
    return mail.get_body((subtype,)).get_content().replace("\r\n", "\n")


def sentence_of(mail):
    """Returns the first line, which says who has done what."""
    return text_of(mail).partition("\n")[0]


class _Controller(Controller):
    """aiosmtpd's own would stop its loop before the connections are closed."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._sessions = WeakSet()

    def factory(self):
        session = super().factory()
        self._sessions.add(session)
        return session

    def stop(self):
        asyncio.run_coroutine_threadsafe(self._disconnect(), self.loop).result()
        super().stop()

    async def _disconnect(self):
        self.server.close()
        await asyncio.sleep(0.01)  # for connections that were just accepted
        for session in list(self._sessions):
            if session.transport:
                session.transport.abort()
        await asyncio.sleep(0.01)


class MailSink:
    """It runs in a thread, and can be stopped and started again. ``options`` are aiosmtpd's."""

    def __init__(self, port=0, **options):
        self.port = port or free_port()
        self.mails = []
        self.arrivals = []
        """The monotonic time at which each mail arrived."""
        self.refusals = {}
        """The reply to ``RCPT`` for some addresses."""
        self.tried = []
        self.confirms = lambda mail: True
        """If it returns false, the mail is kept, but the client is disconnected without a reply."""
        self.confirms_after_s = 0.0
        self._options = options
        self._controller = None

    @property
    def url(self):
        return f"smtp://127.0.0.1:{self.port}"

    @property
    def settings(self):
        return {"smtp_url": self.url, "mail_from": SENDER}

    @property
    def environment(self):
        return {f"GITQUORUM_{name.upper()}": value for name, value in self.settings.items()}

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        self._controller = _Controller(
            self, "127.0.0.1", self.port, server_hostname="sink", ready_timeout=60, **self._options
        )
        self._controller.start()

    def stop(self):
        """Open connections are closed too."""
        if self._controller:
            self._controller.stop()
            self._controller = None

    def to(self, account):
        return [each for each in list(self.mails) if each["To"] == f"{account}@example.org"]

    def sentences(self, account):
        return list(map(sentence_of, self.to(account)))

    async def handle_RCPT(self, server, session, envelope, address, options):
        self.tried.append(address)
        if address in self.refusals:
            return self.refusals[address]
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        assert envelope.rcpt_tos == [mail["To"]]
        self.arrivals.append(time.monotonic())
        self.mails.append(mail)
        await asyncio.sleep(self.confirms_after_s)
        if not self.confirms(mail):
            server.transport.abort()
        return "250 OK"

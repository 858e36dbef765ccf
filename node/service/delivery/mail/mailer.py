"""Sends single mails with this node's settings."""

import asyncio
import secrets
from dataclasses import replace
from email.errors import MessageError

from node.cluster.replica.parts import ClusterView, Environment
from node.common.ports.mail import REJECTED, UNAVAILABLE, UNCONFIRMED, MailReception, MailServer
from node.common.text.mail_settings import parse_sender, parse_smtp_url
from node.config import Config
from node.records.catalog.restoration import awaits_takeover, held_back
from node.service.delivery.mail.message import Mail, written
lazy from node.service.delivery.mail.smtp import (
    SmtpServer,  # a node without mail need not load aiosmtplib
)

CLIENT_WAIT_S = 30.0
"""How long a client waits for its mail to be accepted."""


class Mailer:
    """It makes one attempt, and keeps nothing."""

    def __init__(self, env: Environment, cluster: ClusterView, server: MailServer | None) -> None:
        self._config = env.config
        self._clock = env.clock
        self._cluster = cluster
        self._server = server

    @property
    def is_configured(self) -> bool:
        """Whether this node has ``smtp_url`` and ``mail_from``."""
        return self._server is not None

    @property
    def settings(self) -> str:
        """Describes the settings without the login, or is empty."""
        config = self._config
        if not (self.is_configured and config.smtp_url):
            return ""
        return f"{parse_smtp_url(config.smtp_url).shown} as {config.mail_from}"

    def obstacle(self) -> str:
        """Returns why this node sends no mail, or an empty string."""
        if not self.is_configured:
            return (
                f"{self._config.me} has no mail server: "
                "set smtp_url and mail_from on every node, and restart it"
            )
        if awaits_takeover(self._cluster.catalog.lists):
            return held_back("no mail is sent")
        return ""

    async def send(self, mail: Mail) -> MailReception:
        """Never raises an exception."""
        obstacle = self.obstacle()
        if obstacle or self._server is None:
            return MailReception(UNAVAILABLE, obstacle)
        key = mail.key or secrets.token_hex(16)
        mail = replace(mail, key=key, at_ms=mail.at_ms or self._clock.wall_ms())
        try:
            message = written(mail, parse_sender(self._config.mail_from or ""))
        except ValueError, IndexError, MessageError:
            return MailReception(REJECTED, "the address is not valid")
        return await self._server.send(message, mail.to)

    async def send_for_client(self, mail: Mail) -> MailReception:
        """Sends a mail that is never retried, while a client waits."""
        try:
            async with asyncio.timeout(CLIENT_WAIT_S):
                return await self.send(mail)
        except TimeoutError:
            summary = f"the mail server did not answer within {CLIENT_WAIT_S:g} s"
            return MailReception(UNCONFIRMED, f"{summary}; the mail may still arrive")

    async def test(self, address: str) -> MailReception:
        """Logs in even during a pause, so a test after a repair lets the waiting mail go."""
        if self._server is not None:
            self._server.end_pause()
        config = self._config
        links = (
            f"The links in its mails begin with {config.client_url}/\n"
            "If that is not the address that people use, set public_url."
            if config.pages
            else "Its mails have no links, not even one to unsubscribe, because pages = false."
        )
        text = f"This is a test mail from {config.me}. Its settings for mail work.\n\n{links}\n"
        mail = Mail(to=address, subject="A test mail from gitquorum", text=text)
        return await self.send_for_client(mail)

    async def close(self) -> None:
        if self._server is not None:
            await self._server.close()


def mail_server(config: Config) -> MailServer | None:
    if not (config.smtp_url and config.mail_from):
        return None
    return SmtpServer(parse_smtp_url(config.smtp_url), parse_sender(config.mail_from).addr_spec)

"""The mail server to which a node hands its mail."""

from dataclasses import dataclass
from email.message import EmailMessage
from typing import Protocol

from node.common.ports.reception import Reception

ACCEPTED = 200
UNAVAILABLE = 0
"""The server would take no other mail either."""
POSTPONED = 500
"""The server may take this mail later, and may take others now."""
REJECTED = 422
"""The mailbox does not exist."""
UNCONFIRMED = 504
"""The client has stopped waiting, so the mail may still arrive."""


@dataclass(frozen=True, slots=True)
class MailReception(Reception):
    """A mail server's response, with one of the statuses above."""

    reply: str = ""
    """The server's own words. They may name the recipient, so they are never logged."""


class MailServer(Protocol):
    async def send(self, message: EmailMessage, recipient: str) -> MailReception:
        """Makes one attempt with a timeout. Never raises an exception."""
        ...

    def end_pause(self) -> None:
        """Lets the next mail log in, although the server has recently refused that."""
        ...

    async def close(self) -> None: ...

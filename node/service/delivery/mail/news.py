"""What a write has done to a pull request, and the mails that wait because of it."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from node.protocol.model.change import Change
from node.protocol.model.ids import RefName
from node.protocol.model.register import Register
from node.records.pulls.attention import Notice
from node.records.pulls.notes import Note
from node.records.pulls.records import Comment, Pull
from node.service.delivery.request_events import Pushed, RequestEvent


class FailedStatus(NamedTuple):
    commit: str
    context: str
    description: str
    url: str


class BaseDeleted(NamedTuple):
    """Another branch has taken the place of a pull request's base."""

    branch: str


class News(NamedTuple):
    """It gives each person at most one mail."""

    id: str
    """It is the same on every node, and in every attempt."""
    number: int
    at_ms: int
    by: str
    cause: Note | Pushed | FailedStatus | BaseDeleted
    failures: Sequence[FailedStatus] = ()
    """The statuses of a candidate, if they have ended an automatic merge."""


class Told(NamedTuple):
    news: News
    pull: Pull
    notices: Sequence[Notice]


class WaitingMail(NamedTuple):
    """It has no text and no address, because both are read when it is sent."""

    account: str
    notice: Notice
    news: News
    version: int

    @property
    def id(self) -> str:
        return f"{self.news.id} {self.account}"

    @property
    def queue(self) -> RefName:
        """One person's mails about one pull request stay in order, and hold up no others."""
        return RefName(f"{self.account} #{self.news.number}")


class PullNews(Protocol):
    """What mail needs from ``service/pulls``, a higher layer. Methods raise ``NodeError``."""

    async def of_change(
        self, register: Register, change: Change, events: Sequence[RequestEvent]
    ) -> list[Told]:
        """Applies the table of ``pulls/attention.py`` to a change, which has these events."""

    async def texts(
        self, register: Register, number: int, identifier: int
    ) -> tuple[Pull, list[Comment]]:
        """Returns a pull request, and the comment or all texts of the review with this ID."""

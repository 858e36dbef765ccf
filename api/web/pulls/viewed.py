"""The pull request that a page shows, and the header that its tabs share (``pull_header.html``)."""

from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Literal

from msgspec.structs import replace

from api.shared.pulls import commits_of
from api.web.autolinks import for_reader
from api.web.page_request import Page, PageRequest
from node.common.ports.errors import Busy
from node.records.access.rules import Proposing, Right
from node.records.pulls import people
from node.records.pulls.records import Head, Pull, Size
from node.service.pulls.store import StoredPull
from node.service.workers.charsets import visible

Tab = Literal["conversation", "commits", "files"]


class Viewer:
    """What a page offers to its viewer. The service checks every write again."""

    def __init__(self, req: PageRequest, *, is_removed: bool = False) -> None:
        """``is_removed`` says that the page shows a removed proposal, which nobody can change."""
        state = req.service.access.state
        repository = req.register.repository
        self.present = cache(partial(people.present, state))
        """Returns the present name of a stored login."""
        self._identity = cache(partial(people.identity, state))
        self.login = self.present(people.login_of(req.who)) if req.signed_in else ""
        self.is_guest = req.service.access.is_guest(req.by, repository)
        self.is_archived = state.repository(repository).archived
        self.is_removed = is_removed
        is_final = self.is_archived or is_removed
        can_change = not is_final and (req.is_open or req.who.may >= Right.WRITE)

        def may(right: Right) -> bool:
            return can_change and (req.is_open or req.may(right, repository))

        self.may_comment = may(Right.READ)
        self.may_write = may(Right.WRITE)
        self.is_admin = may(Right.ADMIN)
        self.may_open_pull = req.service.pulls.built_commits.can_open_pull(req.register, req.by)
        self._who = req.who
        self._state = state
        self._repository = repository
        self._has_voice = not is_final and (req.is_open or req.who.may >= Right.PROPOSE)
        self.may_propose = req.service.access.allows(req.by, Right.PROPOSE, Proposing(repository))

    def may_edit(self, pull: Pull) -> bool:
        """Whether the viewer may change its title, its state and its reviewers."""
        is_proposer = bool(pull.proposal) and self._has_voice and self.wrote(pull.author)
        return (is_proposer and not self._who.refs) or self.may_change(pull.head)

    def may_push(self, pull: Pull) -> bool:
        """The rules of a branch may still refuse the push."""
        if not pull.proposal:
            return self.may_change(pull.head)
        refusal = people.why_not_pushable(self._state, self._who, self._repository, pull)
        return self.may_propose and not refusal

    def may_change(self, *branches: Head) -> bool:
        """Whether the viewer may write, with a credential that is not limited to other refs."""
        return self.may_write and not people.limit_of_refs(self._who, *branches)

    def label_of(self, head: Head) -> str:
        """Returns the name of a branch, or a proposal's label with its author's present name."""
        return (
            head if isinstance(head, str) else str(replace(head, author=self.present(head.author)))
        )

    def wrote(self, author: str) -> bool:
        return self._identity(author) == self._identity(self.login)


@dataclass(frozen=True, slots=True)
class Viewed:
    """A pull request with its branches' present tips. Templates know it as ``view``."""

    stored: StoredPull
    size: Size
    viewer: Viewer
    is_muted: bool | None
    """``None`` if muting is not offered to the viewer."""

    @property
    def pull(self) -> Pull:
        return self.stored.pull


def number_of(req: PageRequest) -> int:
    return int(req.parts["number"])


async def viewed(req: PageRequest) -> Viewed:
    """Reads the pull request whose number is in the address. Raises ``NodeError``."""
    reader = req.service.pulls.reader
    stored = await reader.get(req.register, number_of(req))
    size = stored.pull.size
    with suppress(Busy):  # the last known size must do
        size = await reader.size_of(req.register, stored.pull, commits_of(req))
    is_muted = req.service.mail_choices.has_muted(req.who, stored.pull)
    return Viewed(stored, size, Viewer(req, is_removed=stored.pull.is_removed), is_muted)


def pull_page(
    req: PageRequest, view: Viewed, template: str, tab: Tab, *, status: int = 200, **values: Any
) -> Page:
    """Renders a template that extends ``pull_header.html``."""
    title = visible(f"{view.pull.title} · #{view.pull.number}")
    values |= {"view": view, "pull_tab": tab, "autolinks": for_reader(req)}
    return req.page(template, title, status=status, tab="pulls", **values)

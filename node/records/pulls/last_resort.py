"""Names somebody for an open pull request whose notices reach nobody, so that it always waits for
a person, or for CI.

    an automatic merge lacks a status, or is queued    CI
    the author cannot write                            the nearest admins, unless it is a reader's
                                                       draft of a proposal
    otherwise                                          the author

That depends on the rights of now, so it is added to the cached notices for each answer. It cannot
be marked as done. It ends when somebody is asked, or when the pull request is merged or closed.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.records.access.state import AccessState
from node.records.pulls import attention, people
from node.records.pulls.attention import Notice, Reason
from node.records.pulls.unanswered import Names, Unanswered

CI = "CI"


class Turn(NamedTuple):
    """Whom a pull request is waiting for, with the rights of now."""

    unanswered: Unanswered
    last_resort: tuple[Notice, ...] = ()
    is_listed: bool = True
    """If not, the pull request names its last resort, but is on no list because of that."""

    def for_guests(self) -> Turn:
        """The absence of a last resort would reveal that a hidden notice reaches somebody."""
        return Turn(self.unanswered.for_guests())

    def notice_for(self, names: Names) -> Notice | None:
        """Returns why the pull request is on an account's list."""
        own = (each for each in self.last_resort if self.is_listed and each.name in names.own)
        return self.unanswered.notice_for(names) or next(own, None)

    def awaited(self, access: AccessState, repository: RepoId) -> Iterator[Notice]:
        yield from self.unanswered.awaited(access, repository)
        yield from self.last_resort


def turn_of(access: AccessState, repository: RepoId, unanswered: Unanswered) -> Turn:
    """Nobody can do anything in an archived repository."""
    if not unanswered.author or access.repository(repository).archived:
        return Turn(Unanswered(withheld=unanswered.withheld))
    notices = tuple(
        each
        for each in unanswered.notices
        if not attention.is_for_outsiders(access, repository, each)
    )
    unanswered = replace(unanswered, notices=notices)

    author = people.present(access, unanswered.author)
    is_writer = people.may_write(access, author, repository)
    is_reader = unanswered.is_proposal and people.may_be_asked(access, author, repository)
    is_gone = not (is_writer or is_reader)
    awaited = (each.name for each in unanswered.awaited(access, repository))
    if any(name != author or not is_gone for name in awaited):
        return Turn(unanswered)
    if unanswered.idle is Reason.CI:
        return Turn(unanswered, (Notice(CI, Reason.CI),), is_listed=False)
    if is_gone or not (is_writer or unanswered.idle is Reason.DRAFT):
        admins = people.nearest_admins(access, repository)
        for_admins = attention.of_abandonment(admins, author, is_proposal=unanswered.is_proposal)
        return Turn(unanswered, tuple(for_admins))
    is_put_off = unanswered.idle is Reason.DRAFT or (unanswered.is_put_off and not notices)
    return Turn(unanswered, (Notice(author, unanswered.idle),), is_listed=not is_put_off)

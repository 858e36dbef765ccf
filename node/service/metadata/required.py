"""Checks that commits have the statuses that protection rules require.

The statuses are read with a majority after the write has arrived, so every status that was
acknowledged before then counts. One that is reported while the write is under way may not. Statuses
are stored only at home, so an outpost reads them there.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial

from node.common.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent
from node.protocol.model.ids import Oid, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.protection.fields import EVERY_WRITER
from node.records.access.protection.protect import RequiredStatus
from node.records.access.protection.reporters import (
    Listed,
    ReportedRights,
    depends_on_rights,
    is_listed,
    rights_now,
)
from node.records.access.rules import Credential, Right
from node.records.access.state import AccessState
from node.records.pulls.people import is_proposer
from node.records.pulls.records import Pull
from node.service.access.authorizer import Access
from node.service.metadata import statuses
from node.service.metadata.statuses import Status
from node.service.metadata.store import MetadataStore
from node.service.read.reads import Consistency, Reads
from node.service.write.protection import StatusRequirement

NAMED_MAX = 10
"""How many contexts a refusal names."""

_WORDS = {"pending": "is pending", "failure": "has failed", "error": "has failed with an error"}

Judge = Callable[[tuple[str, ...], str, ReportedRights | None], Listed]
"""``is_listed`` for one repository."""


@dataclass(frozen=True, slots=True)
class RequiredStatuses:
    """Implements ``StatusCheck`` for this node's writes."""

    reads: Reads
    metadata: MetadataStore
    access: Access

    async def unmet(
        self, home: RepoId, required: Mapping[RefName, StatusRequirement]
    ) -> dict[RefName, str]:
        try:
            register = await self.reads.read(RepositoryName.parse(home), Consistency.LINEARIZABLE)
            found = await statuses.of_commits(
                self.metadata, register, {each.commit for each in required.values()}
            )
        except RepositoryAbsent:
            raise
        except NodeError as error:
            raise ReadUnavailable(
                f"cannot read the required statuses ({error}): nothing was written, try again"
            ) from error
        judge = judge_of(self.access.state, home)
        return {
            ref: reason
            for ref, each in required.items()
            if (reason := _refusal(each, found[each.commit], judge))
        }

    async def of(
        self, register: Register, commit: Oid, after: int = 0, pull: Pull | None = None
    ) -> list[Status]:
        """Returns a commit's statuses whose IDs are above ``after``, newest first.
        If ``pull`` is a proposal, its author's reports are left out."""
        found = (await statuses.of_commits(self.metadata, register, [commit]))[commit]
        if pull and pull.proposal and not self.access.open:
            state = self.access.state
            found = [each for each in found if not is_proposer(state, each.creator, pull)]
        return [each for each in found if each.id > after]

    async def lacking(
        self,
        register: Register,
        commit: Oid,
        contexts: Sequence[RequiredStatus],
        after: int = 0,
        pull: Pull | None = None,
    ) -> str:
        """Names the contexts that a commit lacks at this version, if there are any."""
        if not contexts:
            return ""
        found = await self.of(register, commit, after, pull)
        return _lacking(contexts, found, judge_of(self.access.state, register.repository))

    async def counted(
        self,
        register: Register,
        commit: Oid,
        contexts: Sequence[RequiredStatus],
        after: int = 0,
        pull: Pull | None = None,
    ) -> tuple[list[Status], list[Status]]:
        """Returns the statuses that count for these contexts, and the latest of all others."""
        found = await self.of(register, commit, after, pull)
        judge = judge_of(self.access.state, register.repository)
        wanted = {(context.casefold(), reporters) for context, reporters in contexts}
        required = [
            status
            for reporters in dict.fromkeys(each.reporters for each in contexts)
            for status in latest_counted(found, reporters, judge)
            if (status.context.casefold(), reporters) in wanted
        ]
        keys = {key for key, _ in wanted}
        others = [each for each in statuses.latest(found) if each.context.casefold() not in keys]
        return required, others


async def rights_of_report(
    access: Access, by: Credential, repository: RepoId
) -> ReportedRights | None:
    """Returns the rights to store with a new status.
    Raises ``AccessRefused`` and ``ReadUnavailable``."""
    if access.open:
        return None
    # The status would otherwise keep the outdated rights of a node that lags.
    if depends_on_rights(access.state, repository) and not await access.try_refresh(needed=True):
        raise ReadUnavailable(
            "this node cannot confirm the reporter's rights with its peers: "
            "nothing was written, try again"
        )
    who = await access.require(by, Right.WRITE, repository)
    return rights_now(access.state, who, repository)


def judge_of(access: AccessState, repository: RepoId) -> Judge:
    return cache(partial(is_listed, access, repository))


def latest_counted(
    found: Sequence[Status], reporters: tuple[str, ...], judge: Judge
) -> list[Status]:
    """Returns the status that a rule with these reporters counts for each context."""
    return statuses.latest(
        [each for each in found if _counts(each, judge(reporters, each.creator, each.rights))]
    )


def _refusal(required: StatusRequirement, found: Sequence[Status], judge: Judge) -> str:
    lacking = _lacking(required.contexts, found, judge)
    if not lacking:
        return ""
    advice = "" if found else "; push it to an unprotected ref first, so that CI can test it"
    return f"protected: {required.commit[:12]} lacks required statuses: {lacking}{advice}"


def _lacking(required: Sequence[RequiredStatus], found: Sequence[Status], judge: Judge) -> str:
    """Names the contexts that are missing, pending or failed.
    Like the combined status, it ignores their case."""

    @cache
    def latest(reporters: tuple[str, ...]) -> dict[str, Status]:
        counted = latest_counted(found, reporters, judge)
        return {status.context.casefold(): status for status in counted}

    unmet = []
    contexts = {(each.casefold(), whose): each for each, whose in required}
    for (key, reporters), context in contexts.items():
        status = latest(reporters).get(key)
        if status is None:
            unmet.append(f"{context} is missing{_whose(reporters)}")
        elif judge(reporters, status.creator, status.rights) is Listed.UNKNOWN:
            unmet.append(
                f"{context} {_WORDS[status.state]} ({status.creator} may have been a reporter, "
                "so report it again)"
            )
        elif status.state != "success":
            unmet.append(f"{context} {_WORDS[status.state]}{_whose(reporters)}")
    more = f", and {len(unmet) - NAMED_MAX} more" if len(unmet) > NAMED_MAX else ""
    return ", ".join(unmet[:NAMED_MAX]) + more


def _counts(status: Status, listed: Listed) -> bool:
    return listed is Listed.YES or (listed is Listed.UNKNOWN and status.state != "success")


def _whose(reporters: tuple[str, ...]) -> str:
    return (
        ""
        if reporters == EVERY_WRITER
        else f" (only reports by {' or '.join(reporters)[:100] or 'nobody'} count)"
    )

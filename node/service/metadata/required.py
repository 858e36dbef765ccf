"""Checks that commits have the statuses that protection rules require.

The statuses are read with a majority after the write has arrived, so every status that was acknowledged before then counts. One
that is reported while the write is under way may not. Statuses are stored only at home, so an outpost reads them there.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial

from node.access.protect import counts
from node.access.records import EVERY_WRITER
from node.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.service.access.authorizer import Access
from node.service.metadata import statuses
from node.service.metadata.statuses import Status
from node.service.metadata.store import MetadataStore
from node.service.read.reads import Consistency, Reads
from node.service.write.protection import Requirement

NAMED_MAX = 10
"""How many contexts a refusal names."""

_WORDS = {"pending": "is pending", "failure": "has failed", "error": "has failed with an error"}


class RequiredStatuses:
    """Implements ``StatusCheck`` for this node's writes."""

    def __init__(self, reads: Reads, metadata: MetadataStore, access: Access) -> None:
        self._reads, self._metadata, self._access = reads, metadata, access

    async def unmet(self, home: RepoId, required: Mapping[RefName, Requirement]) -> dict[RefName, str]:
        try:
            register = await self._reads.read(RepositoryName.parse(home), Consistency.LINEARIZABLE)
            found = await statuses.of_commits(self._metadata, register, {each.commit for each in required.values()})
        except RepositoryAbsent:
            raise
        except NodeError as error:
            raise ReadUnavailable(f"cannot read the required statuses ({error}): nothing was written, try again") from error
        is_counted = cache(partial(counts, self._access.state, home))
        return {ref: reason for ref, each in required.items() if (reason := _refusal(each, found[each.commit], is_counted))}


def _refusal(required: Requirement, found: Sequence[Status], is_counted: Callable[[tuple[str, ...], str], bool]) -> str:
    """Names the contexts that are missing, pending or failed. Like the combined status, it ignores their case."""

    @cache
    def states(reporters: tuple[str, ...]) -> dict[str, str]:
        counted = [status for status in found if is_counted(reporters, status.creator)]
        return {status.context.casefold(): status.state for status in statuses.latest(counted)}

    unmet = [
        f"{context} {_WORDS.get(state, 'is missing')}{_whose(reporters)}"
        for (key, reporters), context in {(each.casefold(), whose): each for each, whose in required.contexts}.items()
        if (state := states(reporters).get(key, "")) != "success"
    ]
    if not unmet:
        return ""
    more = f", and {len(unmet) - NAMED_MAX} more" * (len(unmet) > NAMED_MAX)
    advice = "" if found else "; push it to an unprotected ref first, so that CI can test it"
    return f"protected: {required.commit[:12]} lacks required statuses: {', '.join(unmet[:NAMED_MAX])}{more}{advice}"


def _whose(reporters: tuple[str, ...]) -> str:
    return "" if reporters == EVERY_WRITER else f" (only reports by {' or '.join(reporters)[:100] or 'nobody'} count)"

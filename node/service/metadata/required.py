"""Checks that commits have the statuses that protection rules require.

The statuses are read with a majority after the write has arrived, so every status that was acknowledged before then counts. One
that is reported while the write is under way may not. Statuses are stored only at home, so an outpost reads them there.
"""

from collections.abc import Mapping, Sequence

from node.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.names import RepositoryName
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

    def __init__(self, reads: Reads, metadata: MetadataStore) -> None:
        self._reads, self._metadata = reads, metadata

    async def unmet(self, home: RepoId, required: Mapping[RefName, Requirement]) -> dict[RefName, str]:
        try:
            register = await self._reads.read(RepositoryName.parse(home), Consistency.LINEARIZABLE)
            found = await statuses.of_commits(self._metadata, register, {each.commit for each in required.values()})
        except RepositoryAbsent:
            raise
        except NodeError as error:
            raise ReadUnavailable(f"cannot read the required statuses ({error}): nothing was written, try again") from error
        return {ref: reason for ref, each in required.items() if (reason := _refusal(each, found[each.commit]))}


def _refusal(required: Requirement, found: Sequence[Status]) -> str:
    """Names the contexts that are missing, pending or failed. Like the combined status, it ignores their case."""
    states = {status.context.casefold(): status.state for status in statuses.latest(found)}
    unmet = [
        f"{context} {_WORDS.get(states.get(key, ''), 'is missing')}"
        for key, context in {each.casefold(): each for each in required.contexts}.items()
        if states.get(key) != "success"
    ]
    if not unmet:
        return ""
    more = f", and {len(unmet) - NAMED_MAX} more" * (len(unmet) > NAMED_MAX)
    advice = "" if found else "; push it to an unprotected ref first, so that CI can test it"
    return f"protected: {required.commit[:12]} lacks required statuses: {', '.join(unmet[:NAMED_MAX])}{more}{advice}"

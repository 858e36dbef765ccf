"""The receiving node's part in writing a request with an idempotency key at most once (D6)."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.reasons import Reason

SEARCHES_MAX = 4


@dataclass(frozen=True, slots=True)
class UnusedKey:
    """An idempotency key that history does not have up to version ``searched_to``."""

    key: str
    searched_to: int


async def with_current_search(search_and_write: Callable[[], Awaitable[Outcome]]) -> Outcome:
    """Repeats an attempt whose search for its key was outdated by the time of the write."""
    for _ in range(SEARCHES_MAX):
        outcome = await search_and_write()
        if outcome.code is not Reason.SEARCH_OUTDATED:
            return outcome
    return replace(outcome, kind=OutcomeKind.ABORTED)

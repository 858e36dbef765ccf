"""Reads pull requests from a host in several threads, a bounded number ahead of their use."""

from collections.abc import Callable, Generator, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import batched

from node.cli.client.errors import CommandError, Exit
from node.cli.importing.pulls.model import Listed, PullSource, SourcePull, Unreadable

AHEAD_MAX = 100


def read_all[Entry: Listed](
    source: PullSource[Entry], entries: Iterable[Entry], probe: Callable[[], object]
) -> Generator[tuple[Entry, SourcePull | Unreadable]]:
    """Yields the pull requests in the order of the entries. ``probe`` raises ``CommandError`` if
    the whole source is unavailable, which ends the reading."""

    def read(group: Sequence[Entry]) -> list[tuple[Entry, SourcePull | Unreadable]]:
        by_number = {each.number: each for each in group}
        try:
            return [(by_number[each.number], each) for each in source.read(group)]
        except CommandError as error:
            if error.code is Exit.UNAVAILABLE:
                probe()
            if len(group) == 1:
                return [(group[0], Unreadable(group[0].number, str(error)))]
        return [pair for each in group for pair in read([each])]

    groups = batched(entries, source.read_at_once, strict=False)
    ahead = max(AHEAD_MAX // source.read_at_once, source.readers)
    pool = ThreadPoolExecutor(source.readers)
    try:
        for pairs in pool.map(read, groups, buffersize=ahead):
            yield from pairs
    finally:
        # After Ctrl-C, a thread may be waiting for a rate limit until the caller stops it.
        pool.shutdown(wait=False, cancel_futures=True)

"""Writes refs in as few changes as possible: 25,000 refs per change, or fewer if the nodes are
slow."""

import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.repeats import Repeats
from node.cli.client.sending.push import PushOptions, push
from node.cli.client.sending.push_report import PushFailed
from node.cli.client.writes import outcome_at
from node.protocol.model.change import UPDATES_PER_REQUEST_MAX
from node.protocol.model.names import TEMPORARY_PREFIXES

COMMANDS_BYTES_MAX = 3 * 1024**2
"""Must be less than ``Config.push_commands_bytes_max``."""
REF_BYTES = 20
"""The estimated framing overhead of one push command, in addition to its ref name and two object
IDs."""
SPLIT_MIN = 1000
"""A batch with at most this many refs is never split, because such a small batch cannot be the
cause of a timeout."""
PAUSE_S = 1.0
SETTLED_S = 60.0
"""The cluster decides the outcome of a pending push within this time, if a majority is
reachable."""


def portions(refs: Mapping[str, str], head: str | None) -> Iterator[dict[str, str]]:
    """Splits refs into batches, one per push. Temporary refs come first. Branches come last, so
    that clones are empty until the end. ``head`` is the first branch, because the node would
    otherwise choose another branch as the default."""
    portion: dict[str, str] = {}
    size = 0
    for ref in sorted(
        refs,
        key=lambda ref: (
            not ref.startswith(TEMPORARY_PREFIXES),
            ref.startswith("refs/heads/"),
            ref != head,
        ),
    ):
        size += len(ref.encode()) + 2 * len(refs[ref]) + REF_BYTES
        if len(portion) == UPDATES_PER_REQUEST_MAX or size > COMMANDS_BYTES_MAX:
            yield portion
            portion = {}
            size = 0
        portion[ref] = refs[ref]
    if portion:
        yield portion


def may_be_split(refs: Mapping[str, str]) -> bool:
    """Whether writing these refs may take more than one push."""
    return len(refs) > min(SPLIT_MIN, UPDATES_PER_REQUEST_MAX)


def written(
    url: str,
    name: str,
    refs: dict[str, str],
    pack: Path | None,
    reporter: Reporter,
    *,
    options: PushOptions,
) -> Iterator[None]:
    """Writes one batch of refs, and yields after each committed change. If the nodes are too slow,
    it splits the batch in half.

    See ``push`` for the arguments."""
    attempt = partial(push, url, name, refs, pack, reporter, options=options)
    repeats = Repeats()
    while not _push(url, attempt, reporter, builds_on_earlier=pack is None or bool(options.old)):
        if len(refs) > SPLIT_MIN:
            break
        if not repeats.again(f"the push to {name} was aborted"):
            raise CommandError(
                "timed out waiting for a quorum; try again when the nodes are less busy",
                Exit.UNAVAILABLE,
            )
    else:
        yield
        return
    reporter.progress(f"no quorum in time for {len(refs)} refs; trying half of them")
    names = list(refs)
    half = len(names) // 2
    for part, its_pack in ((names[:half], pack), (names[half:], None)):
        its_refs = {ref: refs[ref] for ref in part}
        yield from written(url, name, its_refs, its_pack, reporter, options=options)


def _push(
    url: str, attempt: Callable[[], None], reporter: Reporter, *, builds_on_earlier: bool
) -> bool:
    """Returns true if the push committed, and false if it certainly aborted and wrote nothing."""
    try:
        _push_patiently(attempt, reporter, builds_on_earlier=builds_on_earlier)
    except CommandError as error:
        if error.code is Exit.UNAVAILABLE:
            return False
        if not (isinstance(error, PushFailed) and error.transaction_path):
            raise
        outcome = outcome_at(url, error.transaction_path, SETTLED_S)
        if not outcome:
            raise
        return outcome == "committed"
    return True


def _push_patiently(
    attempt: Callable[[], None], reporter: Reporter, *, builds_on_earlier: bool
) -> None:
    """Runs a push.
    It retries if a slow node has not yet stored the objects from an earlier push."""
    give_up_at = time.monotonic() + SETTLED_S
    while True:
        try:
            return attempt()
        except PushFailed as error:
            if not builds_on_earlier or not error.lacks_objects or time.monotonic() > give_up_at:
                raise
        reporter.progress("the node is still writing the last push; waiting")
        time.sleep(PAUSE_S)

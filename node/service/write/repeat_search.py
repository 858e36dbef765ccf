"""Decides whether a copy of a push may be written (D2, D3, D5).

A new push costs one query of the journal, and no read. This node may lag or stall, so the push
names the version up to which it was searched, and the coordinator checks the later ones (D6). If
the coordinator finds the key there, or cannot tell, the search continues.

A deliberate push differs from a repeat only in that git has asked for the refs just before it. So
wherever an earlier copy may have been written, the push needs such an advertisement.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.clocks import ClusterClock
from node.cluster.replica.host import ReplicaHost
from node.common.ports.errors import ReadUnavailable
from node.common.ports.journal import Journal, KeySearch
from node.protocol.consensus.outcome import Outcome
from node.protocol.messages import PushReport
from node.protocol.model.register import Register
from node.records.catalog.repositories import Listing, has_other_end, requested_name
from node.service.write.command import PUSH_KEY_PREFIX, Arrival, is_for_proposal
from node.service.write.identical_pushes import IdenticalPushes, find_identical, requests_since
from node.service.write.push_copies import (
    AT_OTHER_END,
    PushCopies,
    facts,
    is_in_effect,
    unknown_outcome,
)

NEW_NAME_MS = 600_000
"""For this long after a repository has received its name, an earlier copy may have reached the
name's previous holder."""
NEW_VERSIONS = 100
"""The same holds for this many versions of a repository that was created under a former name."""
UNSEARCHED_MAX = 16
"""How many versions may follow the search before a waiting push searches again.
The coordinator remembers only so many keys."""


class RepeatSearch:
    """The search for the earlier copies of one push. It implements ``command.CopySearch``."""

    def __init__(
        self,
        clock: ClusterClock,
        journal: Journal,
        catalog: Catalog,
        copies: PushCopies,
        replica: ReplicaHost,
        arrival: Arrival,
    ) -> None:
        self.outcome: Outcome | None = None
        """The answer to the push, once the search has found that this copy must not be written."""
        self._clock = clock
        self._journal = journal
        self._catalog = catalog
        self._copies = copies
        self._replica = replica
        self._arrival = arrival
        self._arrived_at = clock.now()
        self._searched_to = 0
        self._is_outdated = False
        self._refs = {command.ref for command in arrival.commands}
        """The pushed refs. For a proposal, identical pushes add the hidden refs of its record."""
        self._is_for_proposal = is_for_proposal(arrival.commands)

    @property
    def key(self) -> str:
        return self._arrival.key

    async def begin(self) -> None:
        """Raises ``NodeError`` if the search needs a read, and that fails."""
        await self._search(is_first=True)
        if self.outcome is None and await self._may_be_for_previous_holder():
            self.outcome = unknown_outcome(
                "the name has just passed to this repository, "
                "and the push may be meant for another one"
            )

    def outdate(self) -> None:
        self._is_outdated = True

    async def searched_to(self) -> int | None:
        if self._is_outdated:
            await self._copies.read(self._arrival)
        unsearched = self._replica.register.position.version - self._searched_to
        if self._is_outdated or unsearched > UNSEARCHED_MAX:
            await self._search(is_first=False)
        self._is_outdated = False
        return None if self.outcome else self._searched_to

    async def _search(self, *, is_first: bool) -> None:
        arrival = self._arrival
        flush = self._is_outdated or arrival.key in self._replica.coordinator.keys
        search = await self._journal.search_key(arrival.name.key, arrival.key, flush=flush)
        if search.found or (search.has_gap and arrival.from_git):
            register = await self._copies.read(arrival)
            await self._judge(register, is_first=is_first)
            self._searched_to = register.position.version
            return

        has_two_ends = is_first and arrival.from_git and has_other_end(arrival.name)
        has_two_ends &= not self._is_for_proposal  # only home takes proposals
        register = self._replica.register
        if has_two_ends and not await self._follows_advertisement(register, is_known=False):
            self.outcome = unknown_outcome(AT_OTHER_END)
        self._searched_to = search.version

    async def _judge(self, register: Register, *, is_first: bool) -> None:
        """Sets the outcome unless the push may run. A majority has confirmed the register."""
        arrival = self._arrival
        if not is_first:
            since = await requests_since(self._journal, register, self._searched_to)
            if since is not None and all(request.key != arrival.key for request in since):
                return

        # The read may have brought an earlier copy.
        search = await self._journal.search_key(arrival.name.key, arrival.key, flush=True)
        identical = None
        with suppress(ReadUnavailable):  # With a gap, the advertisement alone decides.
            identical = await find_identical(self._journal, register, arrival.key)

        if identical:
            self._refs.update(identical.written)
        # Without an identical push, nothing shows which refs have a proposal's record.
        is_known = search.found or self._is_for_proposal
        if identical and await is_in_effect(arrival, identical, register):
            self.outcome = await self._copies.success(arrival, identical)
        elif arrival.from_git and not await self._follows_advertisement(register, is_known):
            self.outcome = unknown_outcome(_doubt(search, identical, register))

    async def _follows_advertisement(self, register: Register, is_known: bool) -> bool:
        """Whether the client has asked for the refs anew (D3).
        ``is_known`` says that this node's history has an identical push."""
        arrival = self._arrival
        own = self._replica.advertisements.shown_to(arrival.client)
        is_earlier = own.shown_at <= self._arrived_at
        if is_earlier and await self._is_current(own.version, register, must_be_unused=True):
            return True

        waited_s = self._clock.now() - self._arrived_at
        reports, elsewhere = await asyncio.gather(
            self._copies.reports(arrival), self._copies.reports_of_other_ends(arrival)
        )
        is_known |= any(report and report.committed for report in reports)
        is_known |= any(report and (report.committed or report.pending) for report in elsewhere)
        answered = [report for report in reports if report]
        if is_known:
            # This copy cannot follow an advertisement that was made after it arrived.
            answered = [each for each in answered if _is_older(each, waited_s)]
        shown = max((report.advertised for report in answered), default=0)
        return await self._is_current(shown, register, must_be_unused=is_known)

    async def _is_current(self, shown: int, register: Register, *, must_be_unused: bool) -> bool:
        """Whether the pushed refs are unchanged since the advertisement of version ``shown``.

        If the credential has pushed since, the advertisement may belong to that push. Jobs that
        share a token push at the same time, so this counts only with ``must_be_unused``."""
        arrival = self._arrival
        since = await requests_since(self._journal, register, shown) if shown else None
        if since is None:
            return False

        if any(update.ref in self._refs for request in since for update in request.updates):
            return False
        is_used = any(
            request.actor == arrival.actor and PUSH_KEY_PREFIX in (request.key or "")
            for request in since
        )
        return not (must_be_unused and is_used)

    async def _may_be_for_previous_holder(self) -> bool:
        """Whether the repository has just received the requested name, and no voter has shown it to
        the client since (D5)."""
        arrival = self._arrival
        replica = self._replica
        listing = self._catalog.get(replica.repository)
        if not (listing and arrival.from_git):
            return False
        if requested_name(arrival.name).key != listing.key:
            return False

        if listing.last:
            is_new = not self._clock.bounds().passed(listing.last.at_ms + NEW_NAME_MS)
        else:
            is_new = bool(listing.follows) and replica.register.position.version < NEW_VERSIONS
        client = under_this_name(arrival.client, listing)
        if not is_new or replica.advertisements.shown_to(client).version:
            return False

        reports = await self._copies.reports(replace(arrival, client=client))
        return not any(report and report.advertised for report in reports)


def under_this_name(client: str, listing: Listing) -> str:
    """Returns the key for the advertisements to this client since the latest change of name."""
    version = listing.last.version if listing.last else 0
    return f"{client} {version}"


def _is_older(report: PushReport, age_s: float) -> bool:
    return report.advertised_for_s is None or report.advertised_for_s >= age_s


def _doubt(search: KeySearch, identical: IdenticalPushes | None, register: Register) -> str:
    if identical:
        return facts(identical, register)
    if search.found:
        return "an identical push was committed"
    return "an earlier copy may be in the history that this node is still downloading"

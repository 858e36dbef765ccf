"""Detects newer versions on peers. Heartbeats carry a peer's journal sequence, and summaries name
the changed repositories.

The node requests only what has changed since the last check, so idle repositories cost nothing.
This is how a node that was offline learns what it missed, without any command. ``anti_entropy.py``
compares everything (R3). A heartbeat reply includes the first page of summaries, so a node sends a
separate request only if a peer is very busy or its disk is slow.

The journal keeps a bookmark for each peer, from which a restarted node resumes. Only repositories
that are behind are loaded.

A rejoin (R4) drops rows of the peer's journal and reuses their numbers, so other nodes then treat
it as a new journal.
"""

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

import structlog
from cachetools import FIFOCache

from node.cluster.moves.read_replicas import ReadReplicas
from node.cluster.peers.peers import Peers
from node.cluster.replica.replicas import Replicas
from node.common.ports.anti_entropy import Bookmark, Followed
from node.common.ports.errors import NodeError, NotAMember
from node.common.ports.system import Clock
from node.common.tasks import Tasks
from node.protocol.messages import Pong, Summaries, Summary, SummaryPage
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.unset import UNSET, Unset

GRACE_S = 0.3
"""Commits normally arrive within milliseconds.
Summaries are only needed for commits that take longer than this."""

QUERY_TIMEOUT_S = 5.0
PAGE_TIMEOUT_S = 30.0
"""How long to wait for a page of repositories to catch up.
Waiting prevents a lagging node from fetching everything at once."""

LATE_MAX = 1024
UNRESTORED_MAX = 256
"""How many summaries of unrestored repositories are kept. A restore that is under way may end below
the summary's version. Anti-entropy finds that lag in the others."""

KEEP_EVERY_S = 5.0
"""The minimum interval between writes of a bookmark.
After a restart, everything after the bookmark is read again."""

log = structlog.get_logger()


@dataclass(slots=True)
class _Seen:
    epoch: tuple[str, int] = ("", 0)
    """The journal's id and its incarnation."""
    sequence: int = 0
    kept: int | None = None
    """The sequence number stored in the bookmark for this peer.
    It is ``None`` until the bookmark is loaded."""
    keep_at: float = 0.0
    following: bool = False
    ahead: tuple[int, float] | None = None
    """A sequence number that the peer announced but this node has not reached yet, and the time of
    the announcement."""
    missed: dict[RepoId, Summary] = field(default_factory=dict)
    """The summaries of repositories that were unreadable or unrestored on this node.
    They are retried at every heartbeat."""


class LagDetector:
    """Follows every peer's journal from the last position that was read."""

    def __init__(
        self,
        peers: Peers,
        replicas: Replicas,
        read_replicas: ReadReplicas,
        followed: Followed,
        clock: Clock,
        tasks: Tasks,
    ) -> None:
        self._read_replicas = read_replicas
        self._followed = followed
        self._clock = clock
        self._peers = peers
        self._replicas = replicas
        self._tasks = tasks
        self._seen: dict[NodeId, _Seen] = {}
        self._late = FIFOCache[RepoId, tuple[int, float]](LATE_MAX)
        """The repositories that did not catch up in time, each with the missing version and the
        time when the wait began."""

    @property
    def behind_s(self) -> float:
        """How long this node has known that it may lack a change.
        Silent peers are ignored, as others have the same changes."""
        now = self._clock.now()
        answering = self._peers.others - self._peers.silent
        self._forget_caught_up()
        unread = [
            seen.ahead for peer, seen in self._seen.items() if seen.ahead and peer in answering
        ]
        return now - min((since for _, since in (*unread, *self._late.values())), default=now)

    def stale_s(self, regions: Collection[str]) -> float:
        """Returns how stale this node's copies may be. A partitioned node cannot detect missed
        changes. So the result also covers the time since the last contact with a majority of the
        home region, and with each region in ``regions``."""
        peers = self._peers
        unheard = (
            peers.heartbeats.unheard_s(1, peers.nodes.members_of(region)) for region in regions
        )
        return max(self.behind_s, peers.without_home_s, *unheard)

    def since(self, peer: NodeId) -> int | Unset:
        """Returns the sequence number to send in the next heartbeat.
        The number stays fixed until the reply is processed."""
        seen = self._seen.get(peer)
        return UNSET if seen is None or seen.kept is None or seen.following else seen.sequence

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        """Handles an answered heartbeat: asks for summaries if the peer's journal has grown or was
        replaced."""
        seen = self._seen.setdefault(peer, _Seen())
        page = pong.changes or None
        if seen.epoch != (pong.journal, pong.incarnation):
            # The old journal's task ends by itself.
            seen = self._seen[peer] = _Seen((pong.journal, pong.incarnation))
            page = None  # the page starts at a position in the old journal
        if seen.ahead is None and pong.sequence > seen.sequence:
            seen.ahead = pong.sequence, self._clock.now()
        if (seen.ahead or seen.missed) and not seen.following and self._replicas.are_comparable:
            seen.following = True
            self._tasks.spawn(self._follow(peer, seen, pong.sequence, page))
        unkept = seen.kept is not None and seen.sequence > seen.kept
        if unkept and self._clock.now() >= seen.keep_at:
            seen.keep_at = self._clock.now() + KEEP_EVERY_S
            self._forget_caught_up()
            if not seen.missed and not self._late:
                self._tasks.spawn(self._keep(peer, seen, Bookmark(*seen.epoch, seen.sequence)))

    def _forget_caught_up(self) -> None:
        for repository, (version, _) in list(self._late.items()):
            replica = self._replicas.peek(repository)
            if replica is None or replica.applied >= version or replica.departed_after(version):
                del self._late[repository]

    async def _keep(self, peer: NodeId, seen: _Seen, bookmark: Bookmark) -> None:
        try:
            await self._followed.keep(peer, bookmark)
            seen.kept = bookmark.sequence
        except NodeError as error:
            log.debug("the bookmark is kept later", peer=peer, error=str(error))

    async def _follow(
        self, peer: NodeId, seen: _Seen, announced: int, page: SummaryPage | None
    ) -> None:
        """Reads summaries up to sequence number ``announced``.
        Later ones wait for the next heartbeat, to limit queries."""
        try:
            if seen.kept is None:
                bookmark = await self._followed.bookmark(peer)
                seen.sequence = bookmark.sequence if bookmark[:2] == seen.epoch else 0
                seen.kept = seen.sequence
            await asyncio.sleep(GRACE_S)
            await asyncio.gather(
                *(self._catch_up(peer, seen, summary) for summary in tuple(seen.missed.values()))
            )

            while True:
                page = page or await self._peers.request(
                    peer, Summaries(seen.sequence), timeout_s=QUERY_TIMEOUT_S
                )
                if page.journal != seen.epoch[0] or page.sequence <= seen.sequence:
                    seen.ahead = None
                    return
                lacking = await self._lacking(page.summaries)
                await asyncio.gather(*(self._catch_up(peer, seen, each) for each in lacking))
                seen.sequence = page.sequence
                page = None
                if seen.ahead and seen.ahead[0] <= seen.sequence:
                    seen.ahead = None
                if seen.sequence >= announced:
                    return
        except NodeError as error:
            log.debug(
                "asked again at the next heartbeat, from the same place",
                peer=peer,
                error=str(error),
            )
        finally:
            seen.following = False
            if seen.ahead or seen.missed:
                self._peers.heartbeats.watch(peer)  # the work resumes only with the next heartbeat

    async def _lacking(self, summaries: Sequence[Summary]) -> list[Summary]:
        """Returns the summaries that are ahead of this node.
        A loaded replica is checked directly, as the journal may lag."""
        behind = []
        unknown = []
        for summary in summaries:
            if (replica := self._replicas.peek(summary.repository)) is None:
                unknown.append(summary)
            elif replica.applied < summary.position.version:
                behind.append(summary)
        if unknown:
            behind += await self._followed.lacking(unknown)
        return behind

    async def _catch_up(self, peer: NodeId, seen: _Seen, summary: Summary) -> None:
        """Waits for the repository to catch up. Waiting limits a lagging node to one page of
        repositories at a time. After a timeout, the catch-up continues in the background. An
        unreadable or unrestored repository does not block other repositories."""
        repository = summary.repository
        if self._replicas.is_unrestored(repository):
            if repository in seen.missed or len(seen.missed) < UNRESTORED_MAX:
                seen.missed[repository] = summary
            return
        version = summary.position.version
        since = seen.ahead[1] if seen.ahead else self._clock.now()
        try:
            replica = await self._replicas.get(repository)
            if self._read_replicas.defers(replica) or replica.departed_after(version):
                seen.missed.pop(repository, None)
                return
            if replica.in_doubt and version == replica.register.position.version + 1:
                # The commit message is probably on its way.
                await replica.wait_applied(version, GRACE_S)
            replica.catch_up(version, (peer,), summary.position)
            caught_up = await replica.wait_applied(version, PAGE_TIMEOUT_S)
            if not caught_up and repository not in self._late:
                self._late[repository] = version, since
        except NotAMember:
            raise
        except Exception as error:
            if repository not in seen.missed:
                ours = not isinstance(error, NodeError)
                log.warning(
                    "not followed",
                    repository=repository,
                    peer=peer,
                    error=str(error),
                    exc_info=ours,
                )
            seen.missed[repository] = summary
        else:
            seen.missed.pop(repository, None)

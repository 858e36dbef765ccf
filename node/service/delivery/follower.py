"""Reads the changed repositories from the feed, and queues each of them for its own hooks.

The hooks are looked up in records that a majority has confirmed after the change was read, so no
hook misses a later push. A hook that appears with an earlier creation time, as after a restore,
makes the follower read again from that time. A checkpoint lets a restarted node skip the
repositories that have neither changed nor have an event waiting.

A new mirror also needs the repositories that have not changed. A *scan* goes through the names that
its patterns cover, a few pages in each round, so that no new push waits for it. A node scans for
all mirrors when it starts, and for one when that is added or changed.

Voters read at different moments, so one may queue an event that the voter who must send it has
passed over. The first one then keeps asking for the event's cursor, and that makes the second one
queue it too.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice

from cachetools import FIFOCache

from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.replicas import Replicas
from node.common.ports.hooks import CursorKey
from node.common.ports.journal import FeedCursor, Journal, UnverifiedRow
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import RefTable
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import PREFIX, Hook
from node.records.access.records import tag_of
from node.records.access.terms import Term
from node.records.catalog.mail import mail_since_ms
from node.service.delivery.backlog import Copy, id_of
from node.service.delivery.backlogs import EXAMINED_MAX, Backlogs, hook_of
from node.service.delivery.cursors import Cursors
from node.service.delivery.delivery import AccessRecords
from node.service.delivery.mail.hook import MAIL, has_pulls, mail_hook

PAGE = 256
SCANNED_PAGES_MAX = 8
"""The number of pages that a scan reads in one round."""
READS_MAX = 1000
"""The number of recent reads whose time is remembered.
For an earlier time, the whole journal is read again."""


class Follower:
    """Fills one node's backlogs. Its methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        cluster: ClusterView,
        replicas: Replicas,
        access: AccessRecords,
        cursors: Cursors,
        backlogs: Backlogs,
    ) -> None:
        self._env = env
        self._journal = journal
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._access = access
        self._cursors = cursors
        self._backlogs = backlogs
        self._cursor = FeedCursor()
        self._reads = deque[tuple[int, int]](maxlen=READS_MAX)
        """Recent pairs of a time in milliseconds, and the sequence number that had been read by
        then."""
        self._saved: FeedCursor | None = None
        """The checkpoint: no repository before this cursor has an event waiting."""
        self._tags: RefTable | None = None
        self._mail_since_ms = 0
        self._unreadable = False
        """Whether some changes were read while a record, which may be a hook, was unreadable."""
        self._asked = FIFOCache[CursorKey, int](EXAMINED_MAX)
        """The versions that peers are waiting for."""
        self._unscanned: dict[str, str] = {}
        """The patterns that wait for a scan, each with the last name that was read."""
        self._needs_scan = True
        """Whether the patterns of all mirrors are due."""

    @property
    def is_scanning(self) -> bool:
        """Whether some repositories may not have been queued for their mirrors yet."""
        return self._needs_scan or bool(self._unscanned)

    @property
    def sequence(self) -> int:
        """The last sequence number that was read."""
        return self._cursor.sequence

    async def resume(self) -> None:
        """Continues from the stored checkpoint."""
        self._saved = await self._cursors.checkpoint()
        if self._saved:
            self._cursor = self._saved
            self._reads.append((self._env.clock.wall_ms(), self.sequence))

    async def save(self) -> None:
        """Stores a checkpoint."""
        sequence = 0
        if not self._unreadable:
            sequence = min(self.sequence, self._backlogs.first_sequence(self.sequence))
        checkpoint = self._cursor._replace(sequence=sequence)
        if checkpoint != self._saved and (sequence or self._saved):
            await self._cursors.save_checkpoint(checkpoint)
            self._saved = checkpoint

    def begin_again(self) -> None:
        self._go_back(0)
        self._tags = None
        self._reads.clear()
        self._needs_scan = True

    def asked(self, waiting: Iterable[tuple[str, RepoId, int]]) -> None:
        """Notes the events that a peer is waiting for, as (hook, repository, version)."""
        for hook_id, repository, version in waiting:
            self._asked[hook_id, repository] = version

    async def follow(self) -> None:
        self._rewind()
        if self._saved and self.sequence < self._saved.sequence:
            await self.save()
        while True:
            page = await self._journal.feed.read(self._cursor, PAGE)
            if page.cursor == self._cursor:
                break
            if page.is_reset:
                self.begin_again()
                self._rewind()
            # The records must be as recent as these rows; a later rename adds its own row.
            await self._catalog.refresh()
            self._unreadable |= bool(self._access.state.unreadable)
            await self._queue([(row, self._hooks_of(row)) for row in page.rows], self.sequence)
            self._cursor = page.cursor
            self._reads.append((self._env.clock.wall_ms(), self.sequence))
            if page.is_last:
                break
        await self._queue_asked()
        await self._scan()

    async def _scan(self) -> None:
        if self._needs_scan:
            access = self._access.state
            names = access.names(Term.HOOK_STATE, "mirror")
            self._scan_for(await asyncio.to_thread(list, filter(None, map(access.hook, names))))
            self._needs_scan = False
        for _ in range(SCANNED_PAGES_MAX):
            if not self._unscanned:
                return
            repositories, reached = self._next_scanned()
            rows = await self._journal.held_among(repositories)
            mirrors = [(row, _mirrors(self._hooks_of(row))) for row in rows]
            await self._queue([each for each in mirrors if each[1]], None)
            for pattern, name in reached.items():
                if name:
                    self._unscanned[pattern] = name
                else:
                    del self._unscanned[pattern]

    def _scan_for(self, mirrors: Iterable[Hook]) -> None:
        """The repositories of a renamed owner may have any of its names."""
        access = self._access.state
        for pattern in (pattern for mirror in mirrors for pattern in mirror.repos):
            owner = pattern.removesuffix("/*")
            patterns = [pattern]
            if owner != pattern:
                patterns = [f"{each}/*" for each in access.all_names(owner)]
            self._unscanned |= dict.fromkeys(patterns, "")

    def _next_scanned(self) -> tuple[list[RepoId], dict[str, str]]:
        """Returns about a page of repositories, and the last name that it has of each pattern. That
        name is empty if the pattern has no more."""
        repositories = list[RepoId]()
        reached = {}
        for pattern, after in islice(self._unscanned.items(), PAGE):
            reached[pattern] = ""
            if pattern.endswith("*"):
                self._catalog.require_complete()
                prefix = pattern.removesuffix("*")
                names = self._catalog.names(after or prefix, PAGE)
                covered = [repository for name, repository in names if name.startswith(prefix)]
                repositories += covered
                if len(covered) == PAGE:
                    reached[pattern], _ = names[-1]
            else:
                repositories.append(self._access.state.lists.id_of(pattern))
            if len(repositories) >= PAGE:
                break
        return repositories, reached

    def _go_back(self, sequence: int) -> None:
        self._cursor = self._cursor._replace(sequence=min(self.sequence, sequence))

    def _rewind(self) -> None:
        """Goes back to the creation time of each hook that has appeared since the last call, and
        asks for a scan if a mirror has changed."""
        access = self._access.state
        old = self._tags
        new = self._access.refs
        mail_since = mail_since_ms(access.lists)
        readable_again = self._unreadable and not access.unreadable
        incomparable = old is not None and type(old) is not type(new)
        if readable_again or incomparable:
            self._unreadable = False
            self.begin_again()
        elif old is not None and old is not new:
            tags = (tag for tag in new.keys_changed_since(old) if tag.startswith(tag_of(PREFIX)))
            changed = {tag: hook for tag in tags if isinstance(hook := access.value(tag), Hook)}
            self._scan_for(hook for hook in changed.values() if hook.is_mirror)
            times = [hook.since for tag, hook in changed.items() if tag not in old]
            if mail_since not in (0, self._mail_since_ms):
                times.append(mail_since)
            if times:
                since = min(times)
                while self._reads and self._reads[-1][0] >= since:
                    self._reads.pop()
                self._go_back(self._reads[-1][1] if self._reads else 0)
        self._tags = new
        self._mail_since_ms = mail_since

    def _hooks_of(self, row: UnverifiedRow) -> Mapping[str, Hook]:
        access = self._access.state
        if access.lists.home_id(row.repository) != row.repository:
            return {}  # pushes to an outpost are reported once they reach the home repository
        hooks = hook_rights.covering(
            access, row.repository, 0 if row.exists else row.position.version
        )
        mail = mail_hook(access.lists)
        if mail and self._may_have_pulls(row):
            hooks[MAIL] = mail
        return hooks

    def _may_have_pulls(self, row: UnverifiedRow) -> bool:
        """Spares the other repositories the exchange of cursors for mail."""
        replica = self._replicas.peek(row.repository)
        if replica is None or replica.register.position.version < row.position.version:
            return row.exists
        return has_pulls(replica.register)

    async def _queue_asked(self) -> None:
        """Queues what peers are waiting for, even if the hook no longer covers it.
        The delivery then only sets the cursor."""
        asked = {key: version for key, version in self._asked.items() if not self._is_queued(*key)}
        self._asked.clear()
        missed: dict[RepoId, dict[str, Hook]] = {}
        for key, cursor in (await self._cursors.of(asked)).items():
            if cursor.seen >= asked[key]:
                continue
            hook = hook_of(self._access.state, cursor.hook)
            if hook:
                name, _, _ = cursor.hook.rpartition("@")
                missed.setdefault(cursor.repository, {})[name] = hook
        for repository, hooks in missed.items():
            # This key sorts directly before the ID.
            before = f"{repository[:-1]}{chr(ord(repository[-1]) - 1)}\x7f"
            rows = await self._journal.held(before, 1)
            await self._queue([(row, hooks) for row in rows if row.repository == repository], 0)

    def _is_queued(self, hook_id: str, repository: RepoId) -> bool:
        backlog = self._backlogs.get(hook_id)
        return backlog is not None and repository in backlog.waiting

    async def _queue(
        self, rows: Sequence[tuple[UnverifiedRow, Mapping[str, Hook]]], sequence: int | None
    ) -> None:
        """``sequence`` precedes the rows in the feed. It is ``None`` in a scan, which needs no
        checkpoint, because a restart repeats it."""
        me = self._env.config.me
        cursors = await self._cursors.of(
            [(id_of(*each), row.repository) for row, hooks in rows for each in hooks.items()]
        )
        for row, hooks in rows:
            # Send the event even if the row is damaged.
            voters = row.voters or VoterSet((me,))
            version = row.position.version
            is_mine = me in voters.nodes
            if sequence is None and is_mine:
                copy: Copy | None = self._backlogs.copy_of(row.repository, voters, self.sequence)
            else:
                copy = self._backlogs.located(
                    row.repository, voters if is_mine else None, sequence or 0
                )
            if copy:
                for name, hook in hooks.items():
                    if version > cursors[id_of(name, hook), row.repository].seen:
                        self._backlogs.moved(
                            name, hook, row.repository, version, copy, self._env.clock.now()
                        )


def _mirrors(hooks: Mapping[str, Hook]) -> dict[str, Hook]:
    return {name: hook for name, hook in hooks.items() if hook.is_mirror}

"""Finds the large files that other repositories store in one repository through ``lfs.url`` (L5).

A file is *borrowed* if another repository has a pointer to it, and does not list it. No request of
git-lfs names the repository that has the pointer, and ``lfs.url`` need not be committed, so nothing
else identifies such a file. Nothing is stored: a garbage collection that is about to drop files
asks every node. A node searches all its repositories for the first question, and afterwards only
those that have changed.
"""

import asyncio
from collections.abc import Collection, Sequence
from itertools import batched

import structlog

from node.cluster.peers.fan_out import ask_each
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError, ReadUnavailable
from node.common.ports.journal import FeedCursor
from node.common.tasks import Tasks
from node.protocol.model.ids import Digest, NodeId, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.protocol.queries import FILES_MAX, FileQuery, FileReport
from node.records.access.records import SYSTEM
from node.service.lfs.missing import MissingFiles

PAGE = 256
ANSWER_S = 5.0
"""How long an answer waits for the search, which then continues in the background."""
SEARCH_S = 600.0
"""How long a node keeps asking the nodes that are still searching."""

log = structlog.get_logger()


class BorrowedFiles:
    """Asks all nodes for borrowed files, and answers for this one."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        missing: MissingFiles,
        tasks: Tasks,
    ) -> None:
        self._me = env.config.me
        self._feed = storage.journal.feed
        self._cluster = cluster
        self._replicas = replicas
        self._missing = missing
        self._tasks = tasks
        self._cursor = FeedCursor()
        self._unsearched = set[RepoId]()
        self._unlisted: dict[RepoId, frozenset[Digest]] = {}
        """The files that each repository has pointers to and does not list, if there are any."""
        self._search: asyncio.Task[bool] | None = None

    async def among(self, store: Register, names: Collection[Digest]) -> set[Digest]:
        """Returns those of the repository's files that are borrowed. If too many nodes cannot
        answer, any file may be. Raises ``ReadUnavailable`` if the search takes too long."""
        files = [store.files[name].file for name in names if name in store.files]
        borrowed = set[Digest]()
        try:
            async with asyncio.timeout(SEARCH_S):
                for some in batched(files, FILES_MAX, strict=False):
                    borrowed |= await self._ask_all(FileQuery(some, lender=store.repository))
        except TimeoutError:
            raise ReadUnavailable(
                "the nodes are still searching for repositories that use its large files; try again"
            ) from None
        return borrowed

    async def report(self, files: Sequence[LargeFile], lender: RepoId) -> FileReport:
        """Answers a ``FileQuery`` that names a lender. Raises ``NodeError``."""
        self._replicas.check()
        if self._search is None or self._search.done():
            self._search = self._tasks.spawn(self._search_changed())
        search = self._search
        await asyncio.wait([search], timeout=ANSWER_S)
        if not search.done():
            return FileReport((), (), is_searching=True)
        if search.cancelled() or not search.result():
            return FileReport((), ())

        home_id = self._cluster.catalog.lists.home_id
        names = {file.sha256 for file in files}
        borrowed = set[Digest]()
        for repository, unlisted in self._unlisted.items():
            if home_id(repository) != home_id(lender):
                borrowed |= names & unlisted
        return FileReport((), (), borrowed=tuple(borrowed))

    async def _ask_all(self, query: FileQuery) -> set[Digest]:
        nodes = {self._me, *self._cluster.peers.others}
        replies = await ask_each(sorted(nodes), lambda node: self._ask(node, query))
        if self._cluster.nodes.may_hold_all(replies.missing):
            reason = "too few nodes can tell whether other repositories use them"
            log.warning("large files not dropped", repository=query.lender, reason=reason)
            return {file.sha256 for file in query.files}
        return {name for names in replies.by_node.values() for name in names}

    async def _ask(self, node: NodeId, query: FileQuery) -> tuple[Digest, ...] | None:
        """Returns ``None`` if the node is silent, or runs a release that does not search."""
        assert isinstance(query.lender, str)
        peers = self._cluster.peers
        while node not in peers.silent:
            if node == self._me:
                report = await self.report(query.files, query.lender)
            else:
                report = await peers.request(node, query, timeout_s=2 * ANSWER_S)
            if not report.is_searching:
                return report.borrowed if isinstance(report.borrowed, tuple) else None
        return None

    async def _search_changed(self) -> bool:
        """Returns whether every repository of this node has been searched."""
        try:
            await self._read_changes()
        except NodeError:
            return False
        for repository in sorted(self._unsearched):
            try:
                register = (await self._replicas.get(repository)).register
                unlisted = await self._missing.unlisted(register)
            except NodeError as error:
                log.info("pointers not searched", repository=repository, reason=str(error))
                continue
            self._unsearched.remove(repository)
            self._unlisted.pop(repository, None)
            if unlisted:
                self._unlisted[repository] = unlisted
        return not self._unsearched

    async def _read_changes(self) -> None:
        while True:
            page = await self._feed.read(self._cursor, PAGE)
            self._cursor = page.cursor
            if page.is_reset:
                self._unsearched.clear()
                self._unlisted.clear()
            for row in page.rows:
                if row.exists and not row.repository.startswith(f"{SYSTEM}/"):
                    self._unsearched.add(row.repository)
                else:
                    self._unsearched.discard(row.repository)
                    self._unlisted.pop(row.repository, None)
            if page.is_last:
                return

"""Charges what a client sends to its account's allowance (``records/pulls/allowance.py``).

This concerns only the clients that may not push to the repository. A merge or a removal does not
write the ledger. Before a node refuses anything, it asks all nodes which charges are settled.
"""

from collections.abc import AsyncIterator, Callable, Collection, Mapping
from functools import partial

from node.cluster.peers.fan_out import ask_peers
from node.cluster.replica.parts import ClusterView, Environment
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import PackTooLarge, QuotaExceeded
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.protocol.queries import ChargeQuery, SettledCharges
from node.records.access.records import SYSTEM
from node.records.access.state import AccessState
from node.records.catalog.repositories import cluster_tag
from node.records.catalog.repository_edits import Tags
from node.records.pulls import allowance
from node.records.pulls.allowance import NOTHING, Charges, Ledger, Upload
from node.service.access.authorizer import Access
from node.service.pulls.abandoned_packs import AbandonedPacks
from node.service.pulls.settlement import SEARCH_S, Settlement
from node.service.records.writer import RecordWriter
from node.service.write.quotas import QuotaService


class Allowances:
    """Methods raise ``QuotaExceeded`` and other ``NodeError``s. The caller checks rights."""

    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        access: Access,
        quotas: QuotaService,
        writer: RecordWriter,
        settlement: Settlement,
    ) -> None:
        self.settlement = settlement
        self.abandoned = AbandonedPacks(env.clock)
        self._env = env
        self._cluster = cluster
        self._access = access
        self._quotas = quotas
        self._writer = writer
        self._limiter = ConcurrencyLimiter[str](
            "checks of allowances",
            at_once=16,
            at_once_each=1,
            waiting=512,
            wait_s=2 * SEARCH_S,
            each="account",
            charged=str,
        )

    async def capped(self, account: str, pack: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Passes a pack on, and raises ``PackTooLarge`` as soon as it cannot fit."""
        # The proposal's charge may have been rounded up by almost a step.
        received_bytes = -allowance.STEP_BYTES
        left_bytes = allowance.commit_bytes_left(self._ledger(account))
        async for piece in pack:
            received_bytes += len(piece)
            if received_bytes > left_bytes:
                async with self._limiter.turn(account):
                    await self._settle(account)
                left_bytes = allowance.commit_bytes_left(self._ledger(account))
            if received_bytes > left_bytes:
                limit = allowance.commit_limit()
                raise PackTooLarge(allowance.refusal(self._access.state, account, limit))
            yield piece

    async def charge_proposal(
        self, register: Register, account: str, number: int, size_bytes: int
    ) -> None:
        """``size_bytes`` includes the earlier pushes. If a new proposal loses its number in a race,
        that settles the charge."""
        await self._charge(register, account, allowance.of_proposal(number, size_bytes))

    async def charge_files(
        self, register: Register, account: str, files: Collection[LargeFile]
    ) -> None:
        """Implements ``lfs.files.ChargeFiles``."""
        now_ms = self._access.time.best_ms
        by_size = sorted(files, key=lambda file: file.size_bytes)
        uploads = {file.sha256: Upload(file.size_bytes, now_ms) for file in by_size}
        await self._charge(register, account, Charges(files=uploads))

    def _ledger(self, account: str) -> Ledger:
        return allowance.ledger_of(self._access.state, account)

    async def _charge(self, register: Register, account: str, more: Charges) -> None:
        present = self._ledger(account).get(register.repository, NOTHING)
        if present.including(more) == present:
            return
        async with self._limiter.turn(account):
            try:
                await self._add(register, account, more)
            except QuotaExceeded:
                await self._settle(account)
                await self._add(register, account, more)

    async def _add(self, register: Register, account: str, more: Charges) -> None:
        """The same write drops the repository's settled proposals, which keeps the record small."""
        repository = register.repository
        numbers = self._ledger(account).get(repository, NOTHING).proposals
        settled = await self.settlement.proposals(register, account, numbers)
        rooms = await self._rooms(register, more)

        def charged(access: AccessState, ledger: Ledger) -> Ledger:
            present = ledger.get(repository, NOTHING).without(Charges(dict.fromkeys(settled, 0)))
            after = {**ledger, repository: present.including(more)}
            if limit := allowance.excess(after) or _excess_in(access, after, rooms):
                raise QuotaExceeded(allowance.refusal(access, account, limit))
            return after

        await self._write(account, charged)

    async def _rooms(self, register: Register, more: Charges) -> Mapping[str, int]:
        """Returns the bytes that are left for the repository and for its owner, if any limit is
        set."""
        rooms = await self._quotas.rooms(register.repository)
        files_bytes_max = self._env.config.lfs_repository_bytes_max
        if more.files and files_bytes_max:
            name = self._access.state.lists.subject(register.repository)
            left_bytes = files_bytes_max - register.files.size_bytes
            rooms[name] = min(left_bytes, rooms.get(name, left_bytes))
        return rooms

    async def _settle(self, account: str) -> None:
        """The charges stay in the repositories whose voters do not answer."""
        await self._access.refresh()
        if not self._ledger(account):
            return
        query = ChargeQuery(account, self._cluster.catalog.version)
        replies = await ask_peers(self._cluster.peers, query, timeout_s=SEARCH_S + 1)
        reports = [await self.settlement.report(query), *replies.by_node.values()]
        await self._write(account, partial(_without, reports))

    async def _write(self, account: str, change: Callable[[AccessState, Ledger], Ledger]) -> None:
        def edit(access: AccessState) -> Tags:
            present = access.present_owner(account)
            ledger = change(access, allowance.ledger_of(access, present))
            records = allowance.storing(access, present, ledger)
            return {cluster_tag(key): blob for key, blob in records.items()}

        await self._writer.change(SYSTEM, edit)


def _without(reports: Collection[SettledCharges], _: AccessState, ledger: Ledger) -> Ledger:
    left = dict(ledger)
    for report in reports:
        for each in report.repositories:
            files = {name: Upload(size_bytes, at_ms) for name, size_bytes, at_ms in each.files}
            settled = Charges(dict.fromkeys(each.numbers, 0), files)
            left[each.repository] = left.get(each.repository, NOTHING).without(settled)
    return left


def _excess_in(access: AccessState, ledger: Ledger, rooms: Mapping[str, int]) -> str:
    """Returns the share of a quota that these charges exceed, or an empty string."""

    def counts_for(name: str, repository: RepoId) -> bool:
        subject = access.lists.subject(repository)
        return name in (subject, access.present_owner(subject.partition("/")[0]))

    for name, room_bytes in rooms.items():
        charged_bytes = allowance.total_bytes(ledger, partial(counts_for, name))
        if allowance.ROOM_PER_BYTE * charged_bytes > room_bytes:
            return f"a tenth of the space that {name} has left"
    return ""

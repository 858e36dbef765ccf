"""Answers a rejoining peer: grants a new incarnation, and sends acceptor records (R4, P14)."""

from contextlib import suppress
from dataclasses import replace

import structlog
from msgspec import structs

from node.cluster.membership.record_survey import NAMED_MAX
from node.cluster.peers.fencing import UNRESTORED
from node.cluster.replica.parts import ClusterView, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import StorageError
from node.protocol.messages import AcceptorPage, AcceptorRecords, Enrolment, HeldRecord, Status
from node.protocol.model.ids import NO_BALLOT, ORIGIN, NodeId, RepoId
from node.protocol.model.reasons import code_of
from node.protocol.recovery.incarnations import newest
from node.protocol.recovery.rejoin import RECORDS_PAGE

log = structlog.get_logger()


class RejoinSource:
    """Answers rejoining peers.
    ``enrol`` and ``records`` raise ``NotAMember`` unless this node is a member."""

    def __init__(self, storage: Storage, cluster: ClusterView, replicas: Replicas) -> None:
        self._fence = storage.fence
        self._cluster = cluster
        self._replicas = replicas
        self._epochs = storage.journal.epochs

    async def enrol(self, node: NodeId, incarnation: int, epoch: str) -> Enrolment:
        """Grants an incarnation.
        Returns only after the grant is durable and known to every state machine (R4, step 1)."""
        self._replicas.check()
        known = newest(self._epochs.incarnations, node)
        seen = self._cluster.peers.epochs.of(node)
        if self._cluster.nodes.from_list and seen is not None and seen.incarnation > known:
            # Store it here, as the nodes that granted it may be gone.
            await self._epochs.enrol(node, seen.incarnation, "")
        enrolment = await self._epochs.enrol(node, incarnation, epoch)
        self._replicas.enrolled(node, enrolment.newest)
        if enrolment.newest > known:
            log.warning("incarnation granted", peer=node, incarnation=enrolment.newest)
        self._replicas.check()
        return structs.replace(enrolment, epoch=self._epochs.epoch)

    async def records(self, node: NodeId, message: AcceptorRecords) -> AcceptorPage:
        """Returns acceptor records if the caller's incarnation is enrolled (R4, step 2). The check
        is repeated here, as another process may have enrolled since step 1. A caller that names
        specific repositories is already enrolled by a majority."""
        epochs = self._epochs
        enrolment = await self.enrol(node, message.incarnation, message.attempt)
        if message.repositories:
            granted = enrolment.newest == message.incarnation
        else:
            granted = enrolment.granted
        page = AcceptorPage(granted, (), False, epochs.epoch.incarnation)
        if granted:
            page = await self._filled(page, message)
            page = structs.replace(
                page, seen=tuple(each for each in self._cluster.peers.epochs.all if each[0] != node)
            )
        self._replicas.check()
        held = tuple(map(self._as_it_answers, page.records))
        return structs.replace(
            page, records=held, incarnations=epochs.incarnations, epoch=epochs.epoch
        )

    async def abstain(self, repository: RepoId) -> Status:
        """Abstains from a query about an unrestored repository (P6).
        An error or a delay would make peers avoid this node."""
        self._fence.hasten(repository)
        incarnation = self._epochs.epoch.incarnation
        status = Status(
            repository=repository,
            voters=ORIGIN.digest,
            incarnation=incarnation,
            committed=ORIGIN,
            accepted_ballot=NO_BALLOT,
            accepted_base=ORIGIN,
            accepted_change=False,
            applied=0,
            set_aside=UNRESTORED,
            code=code_of(UNRESTORED),
        )
        with suppress(StorageError):
            records = await self._epochs.records_of([repository], self._cluster.nodes.founders)
            old = records.get(repository)
            if old:
                return replace(status, old_version=old.committed.version)
        return status

    async def _filled(self, page: AcceptorPage, message: AcceptorRecords) -> AcceptorPage:
        if message.repositories:
            intact = [
                each
                for each in message.repositories[:NAMED_MAX]
                if not self._fence.unrestored(each)
            ]
            found = await self._epochs.records_of(intact, self._cluster.nodes.founders)
            unanswered = tuple(each for each in message.repositories if each not in found)
            return structs.replace(
                page, records=tuple(filter(None, found.values())), unrestored=unanswered
            )
        if self._cluster.catalog.complete or self._fence.restoring:
            return structs.replace(page, by_repository=True)
        records, more = await self._epochs.records(
            message.after, RECORDS_PAGE, self._cluster.nodes.founders
        )
        return structs.replace(page, records=tuple(records), more=more)

    def _as_it_answers(self, record: HeldRecord) -> HeldRecord:
        """Flags the record if its replica is set aside.
        The stored record lacks that flag if writing the flag failed."""
        replica = self._replicas.peek(record.repository)
        return replace(record, set_aside=True) if replica is not None and replica.aside else record

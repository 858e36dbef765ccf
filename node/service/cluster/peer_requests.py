"""Passes each direct HTTP request from a peer to the component that answers it."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, replace

from node.cluster.membership.rejoin_source import RejoinSource
from node.cluster.membership.vouchers import Vouchers
from node.cluster.moves.incoming_copies import IncomingCopies
from node.cluster.peers.fencing import Fence
from node.cluster.peers.peers import Peers
from node.common.ports.stored import Stored
from node.protocol.messages import (
    SUMMARY_PAGE,
    AcceptorRecords,
    AnyDownload,
    CheckCopy,
    Delegate,
    Enrol,
    History,
    HookCursors,
    Keepalives,
    LinkProbe,
    MakeCopy,
    Ping,
    PushQuery,
    Query,
    SnapshotWanted,
    Stage,
    StageFile,
    Status,
    StoreFiles,
    Summaries,
    Transaction,
    TreeHashes,
    Uploads,
)
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.queries import (
    ChargeQuery,
    FeedQuery,
    FileQuery,
    Latest,
    LatestAmong,
    Locate,
    LockQuery,
    PullQuery,
    UseQuery,
)
from node.protocol.search_queries import CandidateQuery, IndexedQuery, MatchQuery
from node.protocol.wire import DirectReply, DirectRequest
from node.service.cluster.delegated import DelegatedWrites
from node.service.cluster.peer_heartbeats import PeerHeartbeats
from node.service.cluster.peer_history import PeerHistory
from node.service.cluster.peer_transfers import PeerTransfers
from node.service.delivery.sender import Sender
from node.service.health.sick_network import SickNetwork
from node.service.lfs.borrowed import BorrowedFiles
from node.service.pulls.attention.open_pulls import OpenPulls
from node.service.pulls.settlement import Settlement
from node.service.read.directory import Directory
from node.service.repositories.feeds import NodeFeeds
from node.service.search.local import LocalSearch


@dataclass(frozen=True, slots=True)
class PeerService:
    """Implements ``ports.Respondent`` for this node."""

    fence: Fence
    peers: Peers
    heartbeats: PeerHeartbeats
    network: SickNetwork
    history: PeerHistory
    transfers: PeerTransfers
    borrowed: BorrowedFiles
    copies: IncomingCopies
    delegated: DelegatedWrites
    directory: Directory
    feeds: NodeFeeds
    open_pulls: OpenPulls
    settlement: Settlement
    search: LocalSearch
    rejoins: RejoinSource
    vouchers: Vouchers
    hooks: Sender

    async def on_question(self, sender: NodeId, message: DirectRequest) -> DirectReply:
        """Handles every direct HTTP request whose reply is a message."""
        match message:
            case Ping():
                return await self.history.with_changes(
                    await self.heartbeats.pong(sender, message), sender, message.since
                )
            case LinkProbe():
                return await self.network.answer(sender, message)
            case Query():
                return await self._status(sender, message)
            case Keepalives():
                return self.history.keepalives(sender, message)
            case MakeCopy():
                return await self.copies.make(message)
            case CheckCopy():
                return await self.copies.check(sender, message)
            case Delegate():
                with self.peers.offered_by(sender):
                    return await self.delegated.coordinate(sender, message)
            case History():
                return await self.history.history(message)
            case SnapshotWanted():
                return await self.history.snapshot(sender, message)
            case Summaries(since):
                return await self.history.summaries(sender, since, SUMMARY_PAGE)
            case TreeHashes():
                return await self.history.tree(sender, message)
            case Stage():
                with self.peers.offered_by(sender):
                    return await self.transfers.stage(sender, message)
            case StageFile():
                with self.peers.offered_by(sender):
                    return await self.transfers.stage_file(sender, message)
            case StoreFiles():
                return await self.transfers.store_files(message)
            case Uploads(prefix):
                return await self.transfers.uploads(prefix)
            case FileQuery(files, str() as lender):
                return await self.borrowed.report(files, RepoId(lender))
            case FileQuery(files):
                return await self.transfers.files.report(files)
            case Locate():
                return await self.directory.locations(message)
            case Latest() | LatestAmong():
                return await self.directory.latest_page(message)
            case FeedQuery():
                return await self.feeds.report(message)
            case PullQuery():
                return await self.open_pulls.report(message)
            case ChargeQuery():
                return await self.settlement.report(message)
            case CandidateQuery():
                return await self.search.candidates(message)
            case IndexedQuery():
                return await self.search.copies(message)
            case MatchQuery():
                return await self.search.matches(message)
            case Transaction(txn):
                return await self.history.transaction(txn)
            case PushQuery():
                return await self.history.push(message)
            case UseQuery():
                return await self.history.uses(message)
            case LockQuery():
                return await self.history.locks(message)
            case Enrol(incarnation, epoch):
                return await self.rejoins.enrol(sender, incarnation, epoch)
            case AcceptorRecords():
                return await self.rejoins.records(sender, message)
            case HookCursors():
                return await self.hooks.page(message)
        raise TypeError(f"{type(message).__name__} is not answered with a message")

    async def _status(self, sender: NodeId, query: Query) -> Status:
        if self.fence.unrestored(query.repository):
            status = await self.rejoins.abstain(query.repository)
        else:
            status = await self.history.status(sender, query)
        if query.wants_nonce:
            return replace(status, nonce=self.delegated.issue_nonce())
        return status

    async def on_voucher(self, voucher: bytes) -> bytes | None:
        return await self.vouchers.check(voucher)

    async def on_download(
        self, sender: NodeId, message: AnyDownload
    ) -> AsyncIterator[bytes | Stored] | None:
        return await self.transfers.download(sender, message)

"""Compares the journal with the files in the data directory and the key folder. Runs at startup,
before any message is sent.

An operator may have emptied the data directory, restored an old copy of it, or failed to mount it.
The key usually lives on another volume, so the files beside the key reveal what the data directory
has lost (I3, I5). A node that cannot write those files must assume that it has lost its data.
"""

from contextlib import suppress

import structlog

from node.cluster.peers.founding import FoundingRecord, NodeFolder
from node.cluster.peers.identity import ClusterIdentity
from node.cluster.peers.nodes import Nodes
from node.common.ports.epochs import Epochs
from node.config import Config
from node.protocol.model.reasons import Reason
from node.protocol.recovery.epochs import JournalEpoch, MemberState
from node.protocol.recovery.founding import cluster_id, foreign
from node.records.catalog.nodes import NodeList

log = structlog.get_logger()

OLDER_THAN_GROWTH = "its data is from before the cluster grew"
MAY_HAVE_LOST_DATA = (
    "its data directory is empty, and its key's folder is read-only, so it may have lost its data; "
    "to found a new cluster instead, see: gitquorum manual run/recovery#start-over"
)


async def recall(
    config: Config, epochs: Epochs, data: NodeFolder, key: NodeFolder, now_ms: int
) -> tuple[Nodes, ClusterIdentity]:
    """Marks the journal as rejoining if it has lost data. Raises ``StorageError``."""
    record, nodes = await data.load()
    key_record, key_nodes = await key.load()
    own = epochs.member_record.founders or (record.founders if record else ())
    if record and foreign(own, record.founders):
        record = nodes = None
        await _drop_list(data)
    if key_record and foreign(own, key_record.founders):
        log.warning(
            "cluster changed", before=cluster_id(key_record.founders), cluster_id=cluster_id(own)
        )
        key_record = key_nodes = None
        await _drop_list(key)

    founders = own or (key_record.founders if key_record else ())
    known = _merged(record, key_record)
    state = epochs.member_record.state
    is_empty = state is MemberState.NEW and not epochs.member_record.founders
    if is_empty and (record or key_record):
        reason = Reason.EMPTIED if founders else Reason.RESET
        await epochs.mark_rejoining(reason.sentence(cluster_id(founders)), now_ms)
    elif is_empty and not (key.writable or data.may_found or config.existing_cluster):
        log.error("this node must rejoin", reason=MAY_HAVE_LOST_DATA)
        await epochs.mark_rejoining(Reason.RESET.sentence(), now_ms)
    elif state is MemberState.MEMBER and _lacks_growth(
        config, epochs.epoch, known.grown_at, nodes, key_nodes
    ):
        log.error("this node must rejoin", reason=OLDER_THAN_GROWTH)
        await epochs.mark_rejoining(OLDER_THAN_GROWTH, now_ms)
    if founders and not epochs.member_record.founders:
        await epochs.add_founders(founders)

    folders = [(data, record)]
    if key.writable:
        folders.append((key, key_record))
    identity = ClusterIdentity(epochs, folders, known)
    newest = key_nodes if key_nodes and (nodes is None or key_nodes.supersedes(nodes)) else nodes
    if newest and newest.grown and not nodes == key_nodes == newest:
        with suppress(OSError):  # a node with a full disk must still start
            await _save_nodes(data, key, newest)

    async def save(later: NodeList) -> None:
        if later.grown and later.admitted - view.current.admitted:
            await identity.record_growth()
        await _save_nodes(data, key, later)

    view = Nodes(config, newest, save)
    return view, identity


def _merged(record: FoundingRecord | None, key_record: FoundingRecord | None) -> FoundingRecord:
    """Merges two founding records.
    The copy in the key folder is the newer one, unless that folder is read-only."""
    first = record or FoundingRecord()
    second = key_record or FoundingRecord()
    grown_at = second.grown_at.later(first.grown_at) if second.grown_at else first.grown_at
    return FoundingRecord((), {**first.vouchers, **second.vouchers}, grown_at, first.wanted_id)


def _lacks_growth(
    config: Config,
    epoch: JournalEpoch,
    grown_at: JournalEpoch | None,
    nodes: NodeList | None,
    key_nodes: NodeList | None,
) -> bool:
    """Whether the journal predates the cluster's growth. Also compares the node lists, as earlier
    releases lack ``grown_at``. The key folder's list is written last, so extra nodes in that list
    prove that the data directory was rolled back."""
    if grown_at and epoch.behind(grown_at):
        return True
    if key_nodes and nodes:
        return key_nodes.has_admitted_more(nodes)
    if key_nodes and not grown_at:
        return config.me in key_nodes.founders and not key_nodes.admitted <= set(key_nodes.founders)
    return False


async def _save_nodes(data: NodeFolder, key: NodeFolder, nodes: NodeList) -> None:
    await data.save_nodes(nodes)
    if nodes.grown and key.writable:
        await key.save_nodes(nodes)


async def _drop_list(folder: NodeFolder) -> None:
    """Removes another cluster's node list.
    Call this before replacing the founding record, which identifies that cluster."""
    if folder.writable:
        await folder.save_nodes(None)

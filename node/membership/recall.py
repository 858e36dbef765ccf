"""Compares a starting node's journal with the files in its data directory and beside its key, before it sends anything.

An operator may have emptied the data directory, restored an old copy of it, or failed to mount it. The key usually lives on
another volume, so the files beside it show what the data directory has forgotten (I3, I5).
"""

from contextlib import suppress
from functools import partial

import structlog

from node.access.nodes import NodeList
from node.config import Config
from node.peers.identity import ClusterIdentity
from node.peers.nodes import Nodes
from node.ports.epochs import Epochs
from node.ports.identity import FoundingRecord, NodeFolder
from node.protocol.epochs import MemberState
from node.protocol.founding import EMPTIED, RESET, cluster_id, foreign

log = structlog.get_logger()

OLDER_THAN_GROWTH = "its data is from before the cluster grew"


async def recall(
    config: Config, epochs: Epochs, data: NodeFolder, key: NodeFolder, now_ms: int
) -> tuple[Nodes, ClusterIdentity]:
    """Marks the journal as rejoining if it has lost something. Raises ``StorageError``."""
    (record, nodes), (key_record, key_nodes) = await data.load(), await key.load()
    own = epochs.member_record.founders or (record.founders if record else ())
    if record and foreign(own, record.founders):
        record = nodes = None
        await _drop_list(data)
    if key_record and foreign(own, key_record.founders):
        log.warning("cluster changed", before=cluster_id(key_record.founders), cluster_id=cluster_id(own))
        key_record = key_nodes = None
        await _drop_list(key)
    founders = own or (key_record.founders if key_record else ())
    state = epochs.member_record.state
    if state is MemberState.NEW and not epochs.member_record.founders and (record or key_record):
        await epochs.mark_rejoining(f"{EMPTIED} {cluster_id(founders)}" if founders else RESET, now_ms)
    elif state is MemberState.MEMBER and key_nodes and _lacks_growth(config, nodes, key_nodes):
        log.error("this node must rejoin", reason=OLDER_THAN_GROWTH)
        await epochs.mark_rejoining(OLDER_THAN_GROWTH, now_ms)
    if founders and not epochs.member_record.founders:
        await epochs.add_founders(founders)

    newest = key_nodes if key_nodes and (nodes is None or key_nodes.supersedes(nodes)) else nodes
    save = partial(_save_nodes, data, key)
    if newest and newest.grown and not nodes == key_nodes == newest:
        with suppress(OSError):  # a node with a full disk must still start
            await save(newest)
    view = Nodes(config, newest, save)
    view.outlasts_data = key.writable
    vouchers = {**(record or FoundingRecord()).vouchers, **(key_record or FoundingRecord()).vouchers}
    return view, ClusterIdentity(epochs, [(data, record), *[(key, key_record)] * key.writable], vouchers)


def _lacks_growth(config: Config, nodes: NodeList | None, key_nodes: NodeList) -> bool:
    """The copy beside the key is written second, so it names more nodes only if the data directory was rolled back."""
    if nodes is None:
        founders = set(key_nodes.founders)
        return config.me in founders and not key_nodes.nodes.keys() <= founders.union(key_nodes.having("joining"))
    return key_nodes.has_admitted_more(nodes)


async def _save_nodes(data: NodeFolder, key: NodeFolder, nodes: NodeList) -> None:
    await data.save_nodes(nodes)
    if nodes.grown and key.writable:
        await key.save_nodes(nodes)


async def _drop_list(folder: NodeFolder) -> None:
    """The list of another cluster must go before the file that gives it away is replaced."""
    if folder.writable:
        await folder.save_nodes(None)

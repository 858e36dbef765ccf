"""Restores ``gitquorum/access``, and records which repositories remain. This is the first step of a
per-repository rejoin (P6).

A repository is listed before any node votes on it (N1), so the lost journal held only listed
repositories. A node that is still listed as ``joining`` has never been a voter, and has nothing to
restore.
"""

import asyncio
from itertools import chain, islice

from node.cluster.membership.record_survey import survey
from node.cluster.membership.restore import Restoring
from node.cluster.peers.nodes import Nodes
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.common.ports.journal import Journal
from node.common.ports.objects import ObjectStore
from node.common.tasks import offloaded
from node.config import Config
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId, RefName
from node.protocol.model.register import Register
from node.protocol.recovery.rejoin import RESEND_S, TRIES_MAX, Restore
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.nodes import decode_nodes
from node.records.catalog.repositories import COMPLETE_TAG, cluster_tag, key_of

KEYS_PAGE = 10_000
NODES_TAG = cluster_tag("nodes")


async def restore_lists(
    env: Environment,
    storage: Storage,
    cluster: ClusterView,
    activity: NodeActivity,
    incarnation: int,
    sources: frozenset[NodeId] | None,
) -> str:
    """Returns why the step failed, or an empty string. Raises ``StorageError``."""
    founders = cluster.nodes.founders
    wanted = {ACCESS_REPOSITORY.key: founders}
    lossy = sources is not None
    for _ in range(TRIES_MAX):
        verdicts = await survey(env.config, storage.journal, cluster, incarnation, wanted, sources)
        verdict = verdicts[ACCESS_REPOSITORY.key]
        if isinstance(verdict, Restore):
            restoring = Restoring(env, storage, cluster, activity, verdict, founders, lossy=lossy)
            problem = await restoring.restore()
            if not problem:
                await _record_unrestored(env.config, storage, cluster.nodes, verdict)
                return ""
        else:
            problem = verdict.reason
        await asyncio.sleep(RESEND_S)
    return f"{ACCESS_REPOSITORY}: {problem}"


async def may_be_complete(journal: Journal, nodes: Nodes) -> bool:
    """Whether the local copy, or its in-doubt change, marks the lists as complete.
    The peers may not have that change."""
    loaded = await journal.load(ACCESS_REPOSITORY.key, nodes.founders)
    return COMPLETE_TAG in loaded.register.refs or COMPLETE_TAG in _tags(loaded.record.in_doubt)


async def _record_unrestored(
    config: Config, storage: Storage, nodes: Nodes, restored: Restore
) -> None:
    """Records the unrestored repositories page by page.
    After a crash the rejoin flag is still set, so the rejoin restarts."""
    journal = storage.journal
    accepted = restored.accepted
    register = (await journal.load(ACCESS_REPOSITORY.key, nodes.founders)).register
    in_doubt = _tags(accepted.change if accepted and accepted.base == register.position else None)
    await journal.epochs.set_unrestored(())
    if NODES_TAG not in in_doubt and await _is_joining(config, storage.store, nodes, register):
        return
    listed = filter(None, map(key_of, chain(register.refs, in_doubt)))
    after = ""
    while keys := await offloaded(register.refs, lambda: set(islice(listed, KEYS_PAGE))):
        await journal.epochs.add_unrestored(keys - {ACCESS_REPOSITORY.key})
    while page := await journal.integrity.keys(after, KEYS_PAGE):
        await journal.epochs.add_unrestored(set(page) - {ACCESS_REPOSITORY.key})
        after = page[-1]


async def _is_joining(config: Config, store: ObjectStore, nodes: Nodes, register: Register) -> bool:
    """Whether the restored list shows this node as joining.
    The list from heartbeats may be older."""
    me = config.me
    if nodes.state(me) != "joining":
        return False
    ref = register.refs.get(NODES_TAG)
    if ref is None:
        return False
    blobs = await store.reader.read_blobs(register.name, [ref.oid])
    return ref.oid in blobs and me in decode_nodes(blobs[ref.oid]).having("joining")


def _tags(change: Change | None) -> set[RefName]:
    if not change:
        return set()
    return {update.ref for request in change.requests for update in request.updates}

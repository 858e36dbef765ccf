"""Passes a validated request to another node, which coordinates it.
``service/cluster/delegated.py`` is the receiving side.

A node calls ``delegate_to_voter`` if it does not vote on the repository (P15). This lets a push
succeed even if a handover replaces the node that received it. It also lets every node write to
``gitquorum/access``. A request that may have reached one voter is never sent to another. If that
voter does not answer, the outcome is unknown.

A voter calls ``delegate_to_owner`` if the repository is busy (C9). It recalls the request if the
owner does not answer.
"""

from collections.abc import Callable
from dataclasses import replace

from msgspec import structs

from node.cluster.peers.outages import Patience
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import ClusterView
from node.common.ports.errors import TransportError
from node.common.ports.objects import ObjectStore
from node.config import Config
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.effects import DelegateToOwner
from node.protocol.events import Submitted
from node.protocol.messages import INLINE_TOTAL_BYTES_MAX, Delegate, Delegated, Query
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.reads.barrier import moved
from node.protocol.transit import carried
from node.protocol.unset import UNSET
from node.records.access.records import ACCESS_REPOSITORY

PROBE_S = 1.0
STAGE_S = 60.0
"""How long the voter may take to fetch the objects.
Large packs have already been copied to a quorum."""


def may_delegate(repository: RepoId, submitted: Submitted) -> bool:
    """Whether the request is a push that may go to the owner of the round. The owner downloads the
    packs that it lacks; they are already on a quorum (O3)."""
    request = submitted.request
    return (
        submitted.kind is ChangeKind.UPDATE
        and repository != ACCESS_REPOSITORY.key
        and request.head is None
        and not request.lfs
        and submitted.inline_bytes <= INLINE_TOTAL_BYTES_MAX
    )


async def delegate_to_owner(
    config: Config, store: ObjectStore, peers: Peers, register: Register, effect: DelegateToOwner
) -> Delegated:
    """Send the request to the owner of the round. The outcome in the reply may be ``None``."""
    message = structs.replace(_message(store, register, effect.submitted), in_round=effect.in_round)
    try:
        return await _send(config, peers, effect.owner, message)
    except TransportError as error:
        return Delegated(None, str(error))


async def delegate_to_voter(
    config: Config,
    store: ObjectStore,
    cluster: ClusterView,
    register: Register,
    submitted: Submitted,
    refusal: Outcome,
    is_withdrawn: Callable[[], bool],
) -> Outcome:
    """Pass the request to a voter.
    The local coordinator answered with ``refusal``, and never proposed that transaction ID."""
    repository = register.repository
    _, _, attempt = refusal.txn.partition(".")
    message = _message(store, register, replace(submitted, tries=int(attempt or 1)))
    probe = Query(repository, wants_nonce=True)
    voters = register.voters
    problems = dict[NodeId, str]()
    while peer := _next(cluster, register, voters, problems):
        try:  # probe first: sending to a dead voter would turn a safe retry into an unknown outcome
            status = await cluster.peers.request(peer, probe, timeout_s=PROBE_S)
        except TransportError as error:
            problems[peer] = str(error)
            continue
        later = moved(voters, status)
        voters = later.voters if later else voters
        if peer not in voters.nodes:
            problems[peer] = "is not a voter"
            continue

        message = structs.replace(message, nonce=status.nonce)
        try:
            reply = await _send_despite_outage(
                config, cluster.peers, peer, message, voters, is_withdrawn
            )
        except TransportError as error:
            unknown = refusal.with_reason(f"it was passed to {peer}: {error}", OutcomeKind.UNKNOWN)
            return replace(unknown, sent=True)
        if reply.outcome is not None:
            return reply.outcome
        problems[peer] = reply.refusal

    said = ", ".join(
        f"{node} {problems[node]}" if node in problems else cluster.peers.describe_unreachable(node)
        for node in voters.nodes
    )
    return refusal.with_reason(
        Reason.NO_QUORUM.worded(f"no voter took the request ({said}); nothing was voted on")
    )


def _message(store: ObjectStore, register: Register, submitted: Submitted) -> Delegate:
    request = submitted.request
    return Delegate(
        repository=register.repository,
        committed=register.position,
        kind=submitted.kind,
        request=request,
        packs=carried(store.inline(request.packs)),
        tries=submitted.tries,
        atomic=submitted.atomic,
        name=submitted.name,
        after=submitted.after,
        judged_head=submitted.judged_head,
        list_version=submitted.list_version,
        searched_to=UNSET if submitted.searched_to is None else submitted.searched_to,
        judged_locks=submitted.judged_locks or UNSET,
    )


async def _send(config: Config, peers: Peers, peer: NodeId, message: Delegate) -> Delegated:
    """Send the request.
    After the normal timeout for a push, keep waiting only while the voter answers heartbeats."""
    timing = config.timing.of(message.request)
    usual_s = 2 * timing.prepare_s + timing.abort_s
    limit_s = STAGE_S + timing.limit_s + usual_s
    async with peers.while_alive(peer, usual_s, limit_s):
        return await peers.request(peer, message, timeout_s=limit_s)


async def _send_despite_outage(
    config: Config,
    peers: Peers,
    peer: NodeId,
    message: Delegate,
    voters: VoterSet,
    is_withdrawn: Callable[[], bool],
) -> Delegated:
    """Sends the request to the same voter again if a short outage has cost its answer. The voter
    gives a repeated message the same answer. The first copy may be lost too, so nothing is sent
    once the client has left, or its rights are no longer confirmed."""
    with Patience():
        while True:
            try:
                return await _send(config, peers, peer, message)
            except TransportError:
                if not await peers.outages.outlast(voters.nodes, voters.majority) or is_withdrawn():
                    raise


def _next(
    cluster: ClusterView, register: Register, voters: VoterSet, tried: dict[NodeId, str]
) -> NodeId | None:
    """Choose the next node to try.
    Prefer a known voter, but fall back to any node, since all voters may have been removed."""
    live = cluster.peers.others - cluster.peers.silent - tried.keys()
    ranked = cluster.locator.ranked(register.repository, live.intersection(voters.nodes) or live)
    return ranked[0] if ranked else None

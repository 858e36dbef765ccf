"""Decides whether this node may serve repositories (R4). ``states.py`` has the table of its states.

Other components read ``refusal``: the reason why the node refuses all requests, or an empty string.
It depends on:

    the journal's record        the node is new until its cluster is founded, and rejoining until it
                                has relearned lost data
    the peers, at startup       before this node serves, each peer has one second to report what it
                                has seen of this node
    the peers, at any time      every heartbeat reports what its sender has seen of this node. If
                                that is newer than this node's journal, the node writes a rejoin
                                flag, drops its state machines and rejoins without a restart
    the journal's files         written data must be readable again. If the files are gone, the flag
                                cannot be stored, so this object shuts down, and the process starts
                                over with another journal (``serve.py``)

Of two processes with one identity (a cloned disk), the peers keep the one at the node's URL, and
tell the other to stop (I9). If they cannot tell, the two replace each other in turn: one learns
that it is outdated and takes a newer incarnation, which makes the other outdated. A process that
has rejoined once and is outdated again stops for good, so exactly one is left.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

import structlog
from msgspec import structs

from node.cluster.membership.rejoin import Rejoining, grantors
from node.cluster.membership.restorer import Restorer
from node.cluster.membership.states import BEHAVIOR, Standing, State
from node.cluster.membership.upgrade import Upgrade
from node.cluster.membership.vouchers import Vouchers
from node.cluster.peers.founding import ShowVoucher
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import RejoinRefused, StorageError, TransportError
from node.common.tasks import Tasks, cancel_all
from node.protocol.messages import Ping, Pong, Seen
from node.protocol.model.ids import NodeId
from node.protocol.model.reasons import Reason, reason_of, received
from node.protocol.recovery.epochs import MemberRecord, MemberState
from node.protocol.recovery.founding import Found, Lost, foreign, founding, has_been_member
from node.protocol.unset import UNSET, Unset

log = structlog.get_logger()

HELLO_S = 1.0
"""How long a starting node waits for each peer to report which epoch of this node it last saw."""
HELLOS_AT_ONCE = 6
"""With more peers than this, the second round of founding queries gets a longer timeout, as all
founders send them at once."""
RELAY_S = 0.5
"""How long a peer waits for answers when it queries other nodes on behalf of a starting node."""
AGAIN_S = 5.0
"""Pause before rejoining starts again after an internal error."""
FLAG_PAUSE_S = 1.0
"""The pause before retrying the write of a rejoin flag after a disk error.
The node answers no request meanwhile."""
FLAG_WAIT_S = 0.1
"""After a voucher reveals a rollback, the reply is delayed this long so that the rejoin flag can be
written."""
CLUSTER_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class View:
    """The node's membership state, as /health shows it."""

    member_state: Standing
    reason: str = ""
    since_ms: int = 0
    waits_for: str = ""


class Membership:
    """Tracks one node's membership, and decides whether it is fenced (``peers/fencing.py``)."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        replicas: Replicas,
        tasks: Tasks,
        show: ShowVoucher | None = None,
        grace_s: float = 0.0,
    ) -> None:
        """For ``grace_s`` after startup, the node waits for vouchers.
        Meanwhile it does not found a cluster or serve alone."""
        self.vouchers = Vouchers(env, cluster, self._rolled_back, show)
        self._identity = cluster.peers.identity
        self._grace_s = grace_s
        self._grace_ends_at = math.inf
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity
        self.upgrade = Upgrade(env, storage, cluster)
        self._seen = cluster.peers.epochs
        self._replicas = replicas
        self._tasks = tasks
        self._epochs = storage.journal.epochs
        self.restorer = Restorer(env, storage, cluster, activity)
        self._known_incarnation = 0
        self._heard: dict[NodeId, tuple[str, MemberRecord]] = {}
        self._other_lists: dict[NodeId, tuple[NodeId, ...]] = {}
        """Peers whose ``members`` setting differs from this node's.
        A new node does not found a cluster with these peers."""
        self._peers_queried = False
        self._flagging = False
        """Whether the rejoin flag is being written."""
        self._flag_reason = ""
        self._before_learning = False
        """Whether the callback passed to ``lose`` has yet to finish.
        While this is true, even a manual rejoin is refused."""
        self._stopped = False
        self._stop_reason = ""
        self.wants = "a new journal"
        """If the journal is gone, this text tells the operator what the node is waiting for."""
        self._deciding = False
        self._rejoined = False
        self._obstacle = ""
        self._rejoining: Rejoining | None = None
        self._task: asyncio.Task[None] | None = None
        self._operator_lock = asyncio.Lock()
        self._on_losses: list[Callable[[], Awaitable[None]]] = []

    @property
    def _others(self) -> tuple[NodeId, ...]:
        return self._cluster.nodes.others

    # ------------------------------------------------------------ queries from other components

    @property
    def state(self) -> State:
        recorded = self._epochs.member_record.state
        if self._stopped:
            state = State.STOPPED
        elif self._storage.journal.gone:
            state = State.JOURNAL_GONE
        elif self._flagging:
            state = State.FLAGGING
        elif recorded is MemberState.REJOINING:
            state = State.JOINING if self._was_added else State.REJOINING
        elif not self._peers_queried:
            state = State.STARTING
        elif recorded is MemberState.NEW and self._cluster.nodes.joined:
            state = State.AWAITING_LIST
        elif recorded is MemberState.NEW:
            state = State.MEMBERS_DIFFER if self._other_lists else State.FOUNDING
        else:
            state = State.MEMBER
        return state

    @property
    def _was_added(self) -> bool:
        """The journal's released format has no column for the code of the reason."""
        return received(None, self._epochs.member_record.reason) is Reason.ADDED

    @property
    def refusal(self) -> str:
        """Why this node refuses all requests for repositories, or an empty string."""
        if BEHAVIOR[self.state].serves:
            return ""
        view = self.view()
        reason = f": {view.reason}" if view.reason else ""
        since = ""
        if view.since_ms:
            began = datetime.fromtimestamp(view.since_ms / 1000, UTC)
            since = f" since {began:%Y-%m-%d %H:%M:%S} UTC"
        waits = f"; it waits for {view.waits_for}" if view.waits_for else ""
        text = f"this node is {view.member_state}{since}{reason}{waits}"
        return Reason.REJOINING.worded(text) if view.member_state == "rejoining" else text

    def view(self) -> View:
        state = self.state
        record = self._epochs.member_record
        shown = partial(View, BEHAVIOR[state].standing)
        match state:
            case State.STOPPED:
                return shown(self._stop_reason)
            case State.JOURNAL_GONE:
                return shown(self._storage.journal.gone, waits_for=self.wants)
            case State.FLAGGING:
                return shown(self._flag_reason, waits_for="its own disk, to record that")
            case State.JOINING | State.REJOINING:
                step = self._rejoining.waits_for if self._rejoining else "the rejoin to begin"
                return shown(record.reason, record.since_ms, waits_for=self._obstacle or step)
            case State.STARTING:
                return shown("it is asking its peers for the last state that they saw of it")
            case State.AWAITING_LIST:
                waits_for = "a member that has it in its list of nodes"
                return shown("it joins an existing cluster", waits_for=waits_for)
            case State.MEMBERS_DIFFER:
                return shown(self._member_lists(), waits_for="the same members in every node.toml")
            case State.FOUNDING:
                return shown("its cluster is not founded yet", waits_for=self._awaited_founders())
            case State.MEMBER:
                return shown(since_ms=record.since_ms, waits_for=self.restorer.waits_for)

    def _member_lists(self) -> str:
        config = self._env.config
        lists = ((config.me, config.voters.nodes), *self._other_lists.items())
        return "; ".join(f"{node} has the members {', '.join(members)}" for node, members in lists)

    def _awaited_founders(self) -> str:
        awaited: list[str] = [node for node in self._others if node not in self._heard]
        for node in self._others:
            if node in self._heard:
                _, record = self._heard[node]
                if record.state is not MemberState.NEW:
                    awaited.append(f"{node} ({record.state.value})")
        return ", ".join(awaited) or "the answers of all members to a second round"

    def on_heartbeat(self, peer: NodeId, message: Ping | Pong) -> None:
        """Handles a peer's heartbeat, which contains its own state and its view of this node."""
        if isinstance(message, Pong) and message.copy:
            self._stop_as_copy(peer)
            return
        self.upgrade.observe(peer, message)
        self._known_incarnation = max(
            self._known_incarnation,
            message.granted,
            message.seen.incarnation if message.seen else 0,
        )
        if message.seen is not None:
            self._on_outdated(peer, self._epochs.epoch.behind(message.seen))
        if message.granted > self._epochs.epoch.incarnation:
            # Peers now ignore this node's answers until it rejoins, even if no process ever used
            # the newer incarnation.
            mine = self._epochs.epoch.incarnation
            self._on_outdated(
                peer, f"incarnation {message.granted} of it was granted, this one is {mine}"
            )
        if isinstance(message, Pong) and message.others:
            self._seen.learn(each for each in message.others if each[0] != self._env.config.me)

        if message.epoch is None or message.member_record is None:
            return
        if has_been_member(message.epoch, message.member_record):
            self._seen.accept(peer, message.epoch)
        if self._cluster.nodes.from_list:
            self._other_lists.clear()
        elif message.members in ((), self._env.config.voters.nodes):
            self._other_lists.pop(peer, None)
        else:
            self._other_lists[peer] = message.members

        before = self._heard.get(peer)
        self._heard[peer] = (message.epoch.journal, message.member_record)
        changed = before is None or before[1].state is not message.member_record.state
        if changed and isinstance(message, Ping):
            self._cluster.peers.doubt(peer)  # its state changed, so send a heartbeat now
        self._consider()

    # ------------------------------------------------------------ the start

    async def start(self) -> None:
        """Queries every peer once, directly or through other peers.
        Returns when each has answered or timed out."""
        await self._identity.save()
        if self._epochs.member_record.state is MemberState.REJOINING:
            self._begin(None)
        ping = self._cluster.peers.heartbeats.ping
        pongs = await self._hello_all()
        unreached = tuple(peer for peer in self._others if not pongs.get(peer))
        if unreached and self._epochs.member_record.state is MemberState.MEMBER:
            relays = (peer for peer, pong in pongs.items() if pong)
            hellos = [
                self._hello(peer, structs.replace(ping(peer), unreached=unreached))
                for peer in relays
            ]
            await asyncio.gather(*hellos)

        self._grace_ends_at = self._env.clock.now() + self._grace_s
        if self._grace_s and not self._others:
            self._tasks.spawn(self._start_alone())
        else:
            self._started()

    async def _start_alone(self) -> None:
        await self._grace()
        self._started()

    def _started(self) -> None:
        self._peers_queried = True
        self._consider()
        self._open()

    async def _grace(self) -> None:
        left_s = self._grace_ends_at - self._env.clock.now()
        if left_s > 0:
            await asyncio.sleep(left_s)

    async def _hello_all(self, timeout_s: float = HELLO_S) -> dict[NodeId, Pong | None]:
        ping = self._cluster.peers.heartbeats.ping
        peers = self._others
        pongs = await asyncio.gather(*(self._hello(peer, ping(peer), timeout_s) for peer in peers))
        return dict(zip(peers, pongs, strict=True))

    async def _hello(self, peer: NodeId, ping: Ping, timeout_s: float = HELLO_S) -> Pong | None:
        try:
            pong = await self._cluster.peers.request(peer, ping, timeout_s=timeout_s)
        except TransportError as error:
            log.debug("a peer says nothing at the start", peer=peer, error=str(error))
            return None
        self.on_heartbeat(peer, pong)
        return pong

    async def query_on_behalf(self, starting: NodeId, unreached: tuple[NodeId, ...]) -> None:
        """Asks the ``unreached`` peers what they know about a starting node that cannot reach them
        directly."""
        ping = self._cluster.peers.heartbeats.ping
        peers = (peer for peer in self._others if peer in unreached)
        hellos = [
            self._hello(peer, structs.replace(ping(peer), about=starting), RELAY_S)
            for peer in peers
        ]
        await asyncio.gather(*hellos)

    def seen_of_others(self, ping: Ping) -> Seen | Unset:
        """Returns the value of ``Pong.others``: the epochs of other nodes, as last seen here."""
        nodes = [ping.about] if ping.about else sorted(self._cluster.peers.heartbeats.unanswering)
        return self._seen.among(nodes) or UNSET

    def _consider(self) -> None:
        """Decides whether this node founds the cluster, or whether the cluster was already founded
        without this journal."""
        if (
            self._epochs.member_record.state is not MemberState.NEW
            or self._deciding
            or self._flagging
            or not self._peers_queried
        ):
            return
        nodes = self._cluster.nodes
        listed = nodes.from_list and self._env.config.me in nodes.members
        if self._other_lists or (nodes.joined and not listed):
            return
        verdict = founding(
            self._epochs.epoch.journal, self._identity.founders, self._others, self._heard
        )
        if isinstance(verdict, Found) and not nodes.joined:
            self._deciding = True
            self._tasks.spawn(self._found(verdict))
        elif isinstance(verdict, Lost):
            added = nodes.state(self._env.config.me) == "joining"
            self.lose(Reason.ADDED.sentence() if added else verdict.reason)

    async def _found(self, verdict: Found) -> None:
        try:
            first = not self._identity.founders
            if first and not await self._confirmed(verdict):
                return
            await self.upgrade.found(first=first)
            await self._identity.join(verdict.founders)
            if self._flagging or self._epochs.member_record.state is not MemberState.NEW:
                return
            if foreign(self._identity.founders, verdict.founders):
                return
            await self._epochs.found(verdict.founders, self._env.clock.wall_ms())
        except StorageError as error:
            log.error("founding of the cluster not recorded", error=str(error))
            return
        finally:
            self._deciding = False
        log.info(
            "the cluster is founded", members=len(verdict.founders), cluster_id=self._identity.id
        )
        self._open()

    async def _confirmed(self, verdict: Found) -> bool:
        """Confirms the verdict by querying all members again.
        Their first answers may come from journals lost since (I2)."""
        await self._grace()
        pongs = await self._hello_all(HELLO_S * max(1.0, len(self._others) / HELLOS_AT_ONCE))
        fresh = {
            peer: (pong.journal, pong.member_record)
            for peer, pong in pongs.items()
            if pong and pong.member_record
        }
        second = founding(self._epochs.epoch.journal, self._identity.founders, self._others, fresh)
        return second == verdict

    def _open(self) -> None:
        if not self.refusal:
            self._storage.fence.lift()
            for peer in self._others:
                # The ping tells the peer at once that this node is a member.
                self._cluster.peers.doubt(peer)

    # ------------------------------------------------------------ loss

    def _on_outdated(self, peer: NodeId, reason: str) -> None:
        if (
            not reason
            or self._flagging
            or self._stopped
            or self._epochs.member_record.state is MemberState.REJOINING
        ):
            return
        if self._rejoined:
            self._stop(peer, reason)
        else:
            self.lose(f"{peer} has seen more of it: {reason}")

    async def _rolled_back(self, reason: str) -> bool:
        """Starts a rejoin. Returns false if the rejoin flag is not saved yet, in which case the
        next voucher causes a retry."""
        if self._epochs.member_record.state is MemberState.MEMBER:
            self.lose(reason)
            await asyncio.sleep(FLAG_WAIT_S)
        return self._epochs.member_record.state is not MemberState.MEMBER

    def _stop(self, peer: NodeId, reason: str) -> None:
        """Stops this node permanently.
        Otherwise two processes with the same identity would keep evicting each other."""
        self._stop_for_good(
            f"it has rejoined once since its start, and {peer} says again that {reason}: "
            f"another process uses the identity {self._env.config.me} (then stop one of them), "
            "or this disk was rolled back again, or an operator accepted a loss; "
            "then restart this node, and it rejoins"
        )

    def _stop_as_copy(self, peer: NodeId) -> None:
        self._cluster.peers.heartbeats.is_copy = True
        if self._stopped:
            return
        self._stop_for_good(
            f"another process uses the identity {self._env.config.me}, and {peer} reaches that one "
            "at the node's URL: this process runs on a copy of its data; "
            "if it is meant to take over, stop the other one, and restart this one"
        )

    def _stop_for_good(self, reason: str) -> None:
        self._stopped = True
        self._stop_reason = reason
        log.error("stopped for good", reason=reason)
        self._tasks.spawn(self._end())

    async def _end(self) -> None:
        """Also leaves the broker, which would give this process half of the other one's
        messages."""
        await self._storage.fence.engage(self._stop_reason)
        await self.close()
        await self._cluster.peers.outbox.stop()

    def lose(self, reason: str, first: Callable[[], Awaitable[None]] | None = None) -> None:
        """Fences the node and starts a rejoin, because its promises may be lost. ``first`` runs
        after the flag is written and before any data is relearned. If the node is already
        rejoining, ``first`` does not run."""
        if not BEHAVIOR[self.state].flags_loss:
            return
        self._flagging = True
        self._flag_reason = reason
        self._before_learning = first is not None
        if reason_of(reason) is not Reason.ADDED:
            log.error("this node must rejoin", reason=reason)
        self._tasks.spawn(self._save_flag(reason, first))

    async def _save_flag(self, reason: str, first: Callable[[], Awaitable[None]] | None) -> None:
        while True:
            try:
                await self._storage.fence.engage(f"this node is rejoining: {reason}")
                await self._epochs.mark_rejoining(reason, self._env.clock.wall_ms())
            except Exception as error:
                if self._storage.journal.gone:
                    return
                log.error(
                    "need to rejoin not recorded",
                    error=str(error),
                    exc_info=not isinstance(error, StorageError),
                )
                await asyncio.sleep(FLAG_PAUSE_S)
            else:
                break
        if first is not None:
            await first()
        self._flagging = False
        self._before_learning = False
        # An operator may have started a rejoin meanwhile, and only one may run.
        if self._task is None:
            self._begin(None)

    async def abandon_journal(self) -> bool:
        """Stops all use of the journal after its files have disappeared.
        Returns false if this node has stopped permanently."""
        log.error("journal gone", reason=self._storage.journal.gone)
        await self.close()
        await self._storage.fence.engage(f"this node is rejoining: {self._storage.journal.gone}")
        return not self._stopped

    def plan(self, sources: frozenset[NodeId], *, accept_loss: bool) -> str:
        """Describes what ``rejoin_from`` would do. Raises ``RejoinRefused``."""
        state = self._epochs.member_record.state
        if self._stopped:
            raise RejoinRefused(self._stop_reason)
        if gone := self._storage.journal.gone:
            raise RejoinRefused(f"{gone}; this node waits for {self.wants}")
        member = state is MemberState.MEMBER and not self._flagging
        if member and not self.restorer.left:
            raise RejoinRefused(
                "this node is a member and has lost nothing; there is nothing to restore"
            )
        if self._before_learning:
            raise RejoinRefused(
                "this node's journal must be repaired before the rejoin begins; "
                "try again when the repair has finished"
            )
        strangers = sources - set(self._others)
        if strangers:
            raise RejoinRefused(f"{', '.join(sorted(strangers))} is not a peer of this node")
        others = sources.intersection(self._identity.conflicts(self._env.clock.now()))
        if others:
            raise RejoinRefused(
                f"{', '.join(sorted(others))} belongs to another cluster; "
                "run gitquorum doctor for advice"
            )
        if member:
            return self._plan_rest(sources, accept_loss=accept_loss)
        return self._plan_rejoin(sources, accept_loss=accept_loss)

    def _plan_rejoin(self, sources: frozenset[NodeId], *, accept_loss: bool) -> str:
        me = self._env.config.me
        members = grantors(self._cluster.nodes)
        majority = members.majority
        voters = len(members.nodes)
        # With lists, a majority of the members may include no voter of some repository.
        if len(sources) >= majority and not (accept_loss and self._cluster.nodes.from_list):
            raise RejoinRefused(
                "the given nodes are a majority, "
                "so this node will rejoin automatically once they answer"
            )
        if not accept_loss:
            raise RejoinRefused(
                f"{len(sources)} of {voters} members are not a majority ({majority}): "
                "acknowledged pushes stored only on other nodes would be lost permanently; "
                "if those nodes will not return, confirm with --accept-loss"
            )
        if sources:
            taken = f"it restores everything from {', '.join(sorted(sources))}"
        else:
            taken = "it continues with its own data, if it has any"
        return (
            f"{me} becomes a member again in a new incarnation; {taken}; "
            "whatever only other nodes held is lost"
        )

    def _plan_rest(self, sources: frozenset[NodeId], *, accept_loss: bool) -> str:
        waiting = f"{self._env.config.me} waits for {self.restorer.waits_for}"
        if not accept_loss:
            raise RejoinRefused(
                f"{waiting}: acknowledged pushes stored only on absent nodes would be lost "
                "permanently; if those nodes will not return, confirm with --accept-loss"
            )
        named = f", which must include {', '.join(sorted(sources))}" if sources else ""
        return (
            f"{waiting}; it restores them from the nodes that answer{named}; "
            "whatever only other nodes held is lost"
        )

    def subscribe_to_losses(self, accepted: Callable[[], Awaitable[None]]) -> None:
        """``accepted`` is called before a rejoin that may give up pushes."""
        self._on_losses.append(accepted)

    async def rejoin_from(self, sources: frozenset[NodeId]) -> None:
        """Rejoins from members chosen by an operator, even if they are a minority. Data missing
        from those members is lost.

        Raises:
            RejoinRefused, StorageError: the flag could not be written.
        """
        async with self._operator_lock:
            self.plan(sources, accept_loss=True)
            log.warning("operator chose what to rejoin from", sources=sorted(sources))
            for accepted in self._on_losses:
                await accepted()
            if self._epochs.member_record.state is MemberState.MEMBER and not self._flagging:
                self.restorer.sources = sources
                return
            if self._epochs.member_record.state is not MemberState.REJOINING:
                await self._epochs.mark_rejoining("an operator decided", self._env.clock.wall_ms())
            if not sources and not self._identity.founders:
                await self._identity.join((self._epochs.epoch.journal,))
            if self._task is not None:
                await cancel_all([self._task])
                await self._save_flag_again()
            self._begin(sources)

    async def _save_flag_again(self) -> None:
        """Rewrites the rejoin flag, because the cancelled attempt may have queued a write that
        clears the flag."""
        try:
            await self._epochs.mark_rejoining("an operator decided", self._env.clock.wall_ms())
        except BaseException:
            self._begin(None)
            raise

    def _begin(self, sources: frozenset[NodeId] | None) -> None:
        self._obstacle = ""
        if not self._stopped:
            self._task = asyncio.create_task(self._run(sources))

    async def _run(self, sources: frozenset[NodeId] | None) -> None:
        joining = self._was_added
        while not self._identity.founders:
            self._obstacle = "a heartbeat from a node of its cluster"
            await asyncio.sleep(CLUSTER_POLL_S)
        self._obstacle = ""

        while True:
            self._rejoining = Rejoining(
                self._env,
                self._storage,
                self._cluster,
                self._activity,
                self._replicas,
                known=lambda: self._known_incarnation,
                sources=sources,
            )
            try:
                await self._rejoining.run()
            except Exception as error:
                log.exception("rejoining failed")  # an interrupted rejoin starts over (R4)
                self._obstacle = (
                    "its next attempt; the last one failed with an internal error, "
                    f"see this node's log: {error!r}"
                )
                await asyncio.sleep(AGAIN_S)
                self._obstacle = ""
            else:
                break

        self._rejoined = not joining
        self.restorer.sources = sources
        self._rejoining = self._task = None
        if self._cluster.nodes.current.grown:  # the saved epoch may belong to the lost journal
            self._tasks.spawn(self._identity.record_growth())
        if joining:
            log.info("joined the cluster")
        else:
            log.warning("rejoined", incarnation=self._epochs.epoch.incarnation)
        self._open()

    async def close(self) -> None:
        if self._task is not None:
            await cancel_all([self._task])
        await self.restorer.leave("")

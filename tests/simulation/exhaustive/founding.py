"""Explores every interleaving of cluster founding, rejoins, and operator mistakes with data
directories (I1–I5).

    python -m tests.simulation.exhaustive.founding [BOUND…]

The search runs the product's own code: ``recall``, ``ClusterIdentity``, ``founding``,
``has_been_member`` and the comparison of epochs. A push, a cluster growth or a rejoin is a single
step here, because other searches explore their details. A heartbeat may arrive at any time or
never, and a node may act on an outdated heartbeat. To keep the state space small, only the nodes
that vote on a push observe its writes.

The search checks that a cluster acknowledges one history, that no intact directory is fenced, and
that only an operator causes a second founding. Vouchers are tested on running nodes instead.
"""

import sys
from collections import deque
from dataclasses import replace
from functools import cache
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

from structlog.testing import capture_logs

from node.cluster.membership import recall
from node.cluster.peers.founding import FoundingRecord
from node.cluster.peers.identity import ClusterIdentity
from node.config import Config, Member
from node.protocol.recovery import founding as rules
from node.protocol.recovery.epochs import (
    JournalEpoch,
    MemberRecord,
    MemberState,
    merge_epochs,
    outdated,
)
from node.records.catalog.nodes import NodeList, NodeRecord

NODES = ("node-1", "node-2", "node-3")
NEW = MemberState.NEW
MEMBER = MemberState.MEMBER
REJOINING = MemberState.REJOINING
RECORDS = {
    node: NodeRecord(f"http://127.0.0.1:{3001 + at}", ("A" * 43 + "=",))
    for at, node in enumerate(NODES)
}
GROWN = NodeList(2, RECORDS, NODES[:1])


class Bound(NamedTuple):
    what: str
    founders: int = 3
    """The number of founders.
    If there is only one, the other two nodes join later, when the cluster grows."""
    founded: bool = True
    writable: bool = True
    """Whether a node can write to the folder that contains its key."""
    permits: bool = False
    """Whether an operator lets each emptied directory found a cluster. A node's first directory
    always may."""
    emptied: int = 0
    """How often a node may start on an empty directory."""
    returned: int = 0
    """How often an operator may restore a node's previous data directory."""
    pushes: int = 2


BOUNDS = {
    "late-volumes": Bound(
        "all three nodes may start on empty directories, and get their own back",
        emptied=3,
        returned=3,
    ),
    "read-only-keys": Bound(
        "the same with read-only keys", writable=False, emptied=3, returned=3, pushes=1
    ),
    "second-cluster": Bound(
        "the same, and an operator lets the empty ones found a cluster",
        writable=False,
        permits=True,
        emptied=3,
        returned=3,
        pushes=1,
    ),
    "first-start": Bound(
        "a directory is lost during the founding",
        founded=False,
        writable=False,
        permits=True,
        emptied=1,
    ),
    "first-start-writable": Bound(
        "two are, and the keys are writable", founded=False, emptied=2, pushes=1
    ),
    "growth": Bound(
        "one node grows to three; directories are emptied or restored",
        founders=1,
        emptied=2,
        returned=2,
        pushes=3,
    ),
}


class Files(NamedTuple):
    founders: tuple | None = None
    grown: bool = False


class Disk(NamedTuple):
    epoch: JournalEpoch
    record: MemberRecord = MemberRecord(NEW)
    seen: tuple = (None, None, None)
    pushes: tuple = ()
    files: Files = Files()
    outdated: bool = False
    """Whether this directory is stale, because the node has since made progress in the same cluster
    with another directory. Only the invariant checks read this field."""


class Node(NamedTuple):
    disk: Disk
    key: Files = Files()
    shelf: Disk | None = None
    """An earlier data directory that an operator may put back."""
    heard: tuple = (None, None, None)
    confirming: tuple | None = None
    """The node's tentative verdict, and the answers received in the second round, which must
    confirm that verdict."""


class State(NamedTuple):
    nodes: tuple
    acknowledged: tuple = ()
    """For every acknowledged push, the cluster's founders and its history."""
    emptied: int = 0
    returned: int = 0


class Broken(Exception):
    """An invariant does not hold."""


# ---------------------------------------------------------------- the product's code, on values


class _Journal:
    epoch = None

    def __init__(self, record):
        self.member_record = record

    async def mark_rejoining(self, reason, at_ms):
        self.member_record = MemberRecord(REJOINING, self.member_record.founders)

    async def add_founders(self, founders):
        record = self.member_record
        self.member_record = MemberRecord(
            record.state, rules.merge_founders(record.founders, founders)
        )


class _Folder:
    def __init__(self, files, writable=True, may_found=False):
        self.files = files
        self.writable = writable
        self.may_found = may_found

    @property
    def record(self):
        return None if self.files.founders is None else FoundingRecord(self.files.founders)

    async def load(self):
        return self.record, GROWN if self.files.grown else None

    async def save_founding(self, record):
        self.files = self.files._replace(founders=record.founders)

    async def save_nodes(self, nodes):
        self.files = self.files._replace(grown=nodes is not None)


def run_at_once(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the product has waited for something")


@cache
def _config(at, founders):
    names = NODES[:founders] if at < founders else NODES
    members = tuple(
        Member(id=name, url=RECORDS[name].url, public_keys=RECORDS[name].public_keys)
        for name in names
    )
    return Config.model_construct(
        node_id=NODES[at],
        members=members,
        data_dir=Path(),
        private_key=Path(),
        existing_cluster=at >= founders,
    )


class Explorer:
    """Searches one bound breadth first.
    With ``confirms=False``, founding skips its second round."""

    def __init__(self, bound, *, confirms=True):
        self.bound = bound
        self.confirms = confirms
        self.steps = dict.fromkeys(("found", "conflict", "fence", "rejoin", "push"), 0)
        self._compared = cache(self._compare)
        self._started = cache(self._start)

    def run(self):
        """Returns the number of states. Raises ``Broken`` with the shortest path to a violation."""
        first = self._first()
        parents = {first: None}
        queue = deque([first])
        with capture_logs():
            while queue:
                state = queue.popleft()
                for label, step in self._moves(state):
                    try:
                        after = step()
                    except Broken as error:
                        raise Broken(
                            "\n".join((*path_to(state, parents), label, str(error)))
                        ) from None
                    if after not in parents:
                        parents[after] = state, label
                        queue.append(after)
        return len(parents)

    def _first(self):
        nodes = [Node(Disk(JournalEpoch(1, name, 1, "", 0))) for name in NODES]
        founders = tuple(node.disk.epoch.journal for node in nodes[: self.bound.founders])
        for at in range(self.bound.founders * self.bound.founded):
            nodes[at] = _with_disk(
                self._compared(nodes[at], founders)[1], record=MemberRecord(MEMBER, founders)
            )
        return State(
            _acquainted(nodes) if self.bound.founded and self.bound.founders > 1 else tuple(nodes)
        )

    def _others(self, state, at):
        """Returns the peers known to this node.
        A sole founder has no peers until the cluster has grown."""
        if state.nodes[at].disk.files.grown or self.bound.founders > 1:
            return [other for other in range(3) if other != at]
        return []

    def _moves(self, state):
        for at, node in enumerate(state.nodes):
            name = NODES[at]
            others = self._others(state, at)
            standing = node.disk.record.state
            for peer in others:
                if at in self._others(state, peer):
                    yield (
                        f"{name} hears {NODES[peer]}",
                        lambda at=at, peer=peer: self._receive(state, at, peer),
                    )
            if standing is NEW and at < self.bound.founders and not node.disk.files.grown:
                yield f"{name} considers founding", lambda at=at: self._consider(state, at)
            if standing is REJOINING and others:
                yield f"{name} tries to rejoin", lambda at=at: self._rejoin(state, at)
            if standing is MEMBER and not others and not state.nodes[1].disk.files.grown:
                yield (
                    f"{name} is copied",
                    lambda node=node: _with_node(state, 0, node._replace(shelf=node.disk)),
                )
                yield f"{name} grows to three nodes", lambda: self._grow(state)
            if standing is MEMBER and len(state.acknowledged) < self.bound.pushes:
                for voters in combinations(others, len(others) // 2):
                    yield (
                        f"{name} takes a push with {voters}",
                        lambda each=(at, *voters): self._push(state, each),
                    )
            if (
                state.emptied < self.bound.emptied
                and node.shelf is None
                and (at < self.bound.founders or others)
            ):
                yield f"{name} starts on an empty directory", lambda at=at: self._empty(state, at)
            if state.returned < self.bound.returned and node.shelf is not None:
                yield (
                    f"{name} gets its earlier directory back",
                    lambda at=at: self._put_back(state, at),
                )

    # ------------------------------------------------------------ operators

    def _empty(self, state, at):
        node = state.nodes[at]
        disk = Disk(JournalEpoch(1, f"{node.disk.epoch.journal}+", 1, "", 0))
        shelf = node.disk if self.bound.returned else None
        return _with_node(state, at, self._started(at, Node(disk, node.key, shelf)))._replace(
            emptied=state.emptied + 1
        )

    def _put_back(self, state, at):
        node = state.nodes[at]
        started = self._started(at, Node(node.shelf, node.key))
        return _with_node(state, at, started)._replace(
            returned=state.returned + 1, emptied=self.bound.emptied
        )

    def _start(self, at, node):
        journal = _Journal(node.disk.record)
        is_first = not node.disk.epoch.journal.endswith("+")
        data = _Folder(node.disk.files, may_found=is_first or self.bound.permits)
        key = _Folder(node.key, self.bound.writable)
        _, identity = run_at_once(
            recall.recall(_config(at, self.bound.founders), journal, data, key, 0)
        )
        run_at_once(identity.save())
        node = _with_disk(node, record=journal.member_record, files=data.files)
        return node._replace(key=key.files)

    def _grow(self, state):
        founder = state.nodes[0].disk
        nodes = []
        for at, node in enumerate(state.nodes):
            node = self._compared(node, founder.record.founders)[1]
            epoch = JournalEpoch(
                2 if at else 1, node.disk.epoch.journal, 1, "", node.disk.epoch.writes + 1
            )
            files = node.disk.files._replace(grown=True)
            node = _with_disk(
                node, epoch=epoch, record=founder.record, pushes=founder.pushes, files=files
            )
            nodes.append(
                node._replace(key=files, shelf=node.shelf and node.shelf._replace(outdated=True))
            )
        return state._replace(nodes=_acquainted(nodes))

    # ------------------------------------------------------------ nodes

    def _compare(self, node, founders):
        journal = _Journal(node.disk.record)
        data = _Folder(node.disk.files)
        key = _Folder(node.key)
        identity = ClusterIdentity(
            journal, [(each, each.record) for each in (data, key)[: 1 + self.bound.writable]]
        )
        same = run_at_once(identity.compare("a peer", founders, 0.0))
        node = _with_disk(node, record=journal.member_record, files=data.files)
        return same, node._replace(key=key.files)

    def _receive(self, state, at, peer):
        theirs = state.nodes[peer].disk
        same = True
        node = state.nodes[at]
        if theirs.record.founders != node.disk.record.founders:
            same, node = self._compared(node, theirs.record.founders)
        if not same:
            self.steps["conflict"] += 1
            return state
        disk = node.disk
        reason = None
        if disk.record.state is MEMBER and theirs.seen[at]:
            reason = disk.epoch.behind(theirs.seen[at])
        if reason:
            if not disk.outdated:
                raise Broken(f"an intact directory is fenced: {reason}")
            self.steps["fence"] += 1
            node = _with_disk(node, record=MemberRecord(REJOINING, disk.record.founders))
        if disk.seen[peer] is None and rules.has_been_member(theirs.epoch, theirs.record):
            node = _with_disk(node, seen=_with(disk.seen, peer, replace(theirs.epoch, writes=0)))
        if disk.record.state is NEW:
            answer = theirs.epoch.journal, theirs.record
            confirming = node.confirming and (
                node.confirming[0],
                _with(node.confirming[1], peer, answer),
            )
            node = node._replace(heard=_with(node.heard, peer, answer), confirming=confirming)
        return _with_node(state, at, node)

    def _consider(self, state, at):
        node = state.nodes[at]
        others = tuple(NODES[each] for each in self._others(state, at))
        own = node.disk.record.founders
        answers = node.confirming[1] if node.confirming else node.heard
        heard = {name: answer for name, answer in zip(NODES, answers, strict=True) if answer}
        verdict = rules.founding(node.disk.epoch.journal, own, others, heard)
        if isinstance(verdict, rules.Lost):
            return _with_node(state, at, _left_new(node, REJOINING))
        if node.confirming and node.confirming[0] != verdict:
            return _with_node(state, at, node._replace(confirming=None))
        if not isinstance(verdict, rules.Found):
            return state
        if not own and not node.confirming and self.confirms:
            return _with_node(state, at, node._replace(confirming=(verdict, (None, None, None))))
        disks = [disk for each in state.nodes for disk in (each.disk, each.shelf) if disk]
        earlier = [disk.record.founders for disk in disks if disk.record.founders]
        if not self.bound.permits and any(
            set(each).isdisjoint(verdict.founders) for each in earlier
        ):
            raise Broken("a second cluster is founded")
        self.steps["found"] += 1
        return _with_node(state, at, _left_new(self._compared(node, verdict.founders)[1], MEMBER))

    def _accept(self, state, receiver, sender):
        """Whether the receiver treats the sender as a member and accepts its messages."""
        mine = state.nodes[receiver].disk
        theirs = state.nodes[sender].disk
        known = mine.record.founders and not rules.foreign(
            mine.record.founders, theirs.record.founders
        )
        return (
            known
            and theirs.record.state is MEMBER
            and merge_epochs(mine.seen[sender], theirs.epoch)[0]
        )

    def _rejoin(self, state, at):
        others = self._others(state, at)
        nodes = list(state.nodes)
        if not all(self._accept(state, at, other) for other in others):
            return state
        disk = nodes[at].disk
        sources = [nodes[other].disk for other in others]
        answered = {other: nodes[other].disk.epoch for other in others}
        if outdated(
            answered,
            [(other, seen) for source in sources for other, seen in enumerate(source.seen) if seen],
        ):
            return state
        known = max(
            each.incarnation
            for each in (disk.epoch, *(source.seen[at] for source in sources))
            if each
        )
        epoch = JournalEpoch(known + 1, disk.epoch.journal, 1, "", disk.epoch.writes)
        seen = tuple(None if each == at else nodes[each].disk.epoch for each in range(3))
        pushes = max((source.pushes for source in sources), key=len)
        nodes[at] = _outdating(
            _with_disk(nodes[at], epoch=epoch, seen=seen, pushes=pushes, outdated=False)
        )
        nodes[at] = _left_new(nodes[at], MEMBER)
        for other in others:
            nodes[other] = _with_disk(nodes[other], seen=_with(nodes[other].disk.seen, at, epoch))
        self.steps["rejoin"] += 1
        return state._replace(nodes=tuple(nodes))

    def _push(self, state, voters):
        if not all(
            self._accept(state, one, other) for one in voters for other in voters if one != other
        ):
            return state
        nodes = list(state.nodes)
        founders = state.nodes[voters[0]].disk.record.founders
        pushes = (*max((nodes[at].disk.pushes for at in voters), key=len), len(state.acknowledged))
        if any(set(founders).isdisjoint(nodes[at].disk.record.founders) for at in voters):
            raise Broken("nodes of two clusters vote together")
        if any(
            not set(each).isdisjoint(founders) and pushes[: len(past)] != past
            for each, past in state.acknowledged
        ):
            raise Broken("one cluster has acknowledged two histories")
        for at in voters:
            epoch = nodes[at].disk.epoch
            epoch = JournalEpoch(epoch.incarnation, epoch.journal, 1, "", epoch.writes + 1)
            nodes[at] = _with_disk(nodes[at], epoch=epoch, pushes=pushes)
            # Restoring a single-node cluster from a copy is a deliberate rollback.
            if len(voters) == 1:
                nodes[at] = nodes[at]._replace(shelf=None)
        for one, other in ((one, other) for one in voters for other in voters if one != other):
            nodes[one] = _with_disk(
                nodes[one], seen=_with(nodes[one].disk.seen, other, nodes[other].disk.epoch)
            )
        self.steps["push"] += 1
        return state._replace(
            nodes=tuple(nodes), acknowledged=(*state.acknowledged, (founders, pushes))
        )


def _acquainted(nodes):
    epochs = tuple(node.disk.epoch for node in nodes)
    return tuple(_with_disk(node, seen=_with(epochs, at, None)) for at, node in enumerate(nodes))


def _outdating(node):
    same = node.shelf and not set(node.shelf.record.founders).isdisjoint(node.disk.record.founders)
    return node._replace(shelf=node.shelf._replace(outdated=True)) if same else node


def _left_new(node, standing):
    node = _with_disk(node, record=MemberRecord(standing, node.disk.record.founders))
    return node._replace(heard=(None, None, None), confirming=None)


def _with(values, at, value):
    return (*values[:at], value, *values[at + 1 :])


def _with_disk(node, **changes):
    return node._replace(disk=node.disk._replace(**changes))


def _with_node(state, at, node):
    return state._replace(nodes=_with(state.nodes, at, node))


def path_to(state, parents):
    labels = []
    while parents[state] is not None:
        state, label = parents[state]
        labels.append(label)
    return reversed(labels)


if __name__ == "__main__":
    for name in sys.argv[1:] or BOUNDS:
        explorer = Explorer(BOUNDS[name])
        sys.stdout.write(f"{name}: complete, {explorer.run():,} states; steps: {explorer.steps}\n")
        sys.stdout.flush()

"""Defines the scripts: short operations into which faults are injected.

Each script starts from a prepared disk and runs until the node is idle. Its ``operation`` function
returns whether it succeeded. The function may be called again, even after a restart, and then
continues from the current state.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from node.cluster.housekeeping.pack_replacement import NotReplaced
from node.common.ports.errors import NodeError
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.levels import FINAL
from node.protocol.messages import Abort, Claim, Commit, Prepare, Promise, Vote, VoteKind
from node.protocol.model.change import Change
from node.protocol.model.ids import ZERO_OID, Ballot, NodeId, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.write.command import Command
from tests.longruns.crash.subject import Subject
from tests.longruns.crash.values import NAME, A, B, C, Chain, Packed, packed
from tests.support.in_process.insides import garbage_collector, packing_parts
from tests.support.in_process.repacked import files_of, pack_files
from tests.support.in_process.runtime import push_to
from tests.support.values.git import LARGE_BYTES, MEDIUM_BYTES, git

SMALL_BYTES = 2_000

PUSHES_MAX = 6
ALONE = (A,)
THREE = (A, B, C)

Step = Callable[["Script", Subject], Awaitable[bool]]


async def _nothing(script: Script, node: Subject) -> bool:
    return True


@dataclass
class Script:
    """One scenario. ``prepare`` creates the initial disk for every run, and faults are injected
    into ``operation``."""

    name: str
    nodes: tuple[NodeId, ...]
    operation: Step
    prepare: Step = _nothing
    size: int = SMALL_BYTES
    """The size of the incompressible file in each pack."""
    chain: Chain | None = None
    packs: list[Packed] = field(default_factory=list)

    def make(self, folder: Path) -> None:
        """Builds the packs and the history that uses them, deterministically."""
        parent = None
        for number in range(PUSHES_MAX):
            pack, tip = packed(folder, f"{self.name}-{number}", size=self.size, parent=parent)
            self.packs.append(pack)
            parent = tip if self.nodes == THREE else None
        if self.nodes == THREE:
            self.chain = Chain()
            self.chain.create()
            for pack in self.packs[:3]:
                self.chain.push(pack)

    @property
    def history(self) -> Chain:
        assert self.chain is not None
        return self.chain


# ---------------------------------------------------------------- as coordinator


async def _create(script: Script, node: Subject) -> bool:
    for number in range(PUSHES_MAX):
        name = RepositoryName("alice", f"project-{number}" if number else "project")
        if (await node.register(name.key)).exists:
            continue
        if await node.create(name):
            return True
        if not (await node.register(name.key)).exists:
            return False
    raise AssertionError("all names are taken")


async def _created(script: Script, node: Subject) -> bool:
    return await node.create()


async def _push(script: Script, node: Subject) -> bool:
    """Pushes the next branch.
    If that merely completes a push that a restart left in doubt, pushes one more branch."""
    replica = await node.replica()
    for number, pack in enumerate(script.packs):
        ref = RefName(f"refs/heads/b{number}")
        if ref in replica.register.refs:
            continue
        if await node.push(ref, pack):
            return True
        if ref not in replica.register.refs or replica.register.refs[ref].oid != pack.tip:
            return False
    raise AssertionError("all branches are pushed")


async def _created_and_pushed(script: Script, node: Subject) -> bool:
    return await node.create() and await _push(script, node)


async def _created_at_the_highest_level(script: Script, node: Subject) -> bool:
    await node.journal.levels.raise_to(FINAL)
    return await node.create()


async def _push_inline(script: Script, node: Subject) -> bool:
    """Like ``_push``, but succeeds only if the node classified the pack as small enough to be
    inline (O1)."""
    return await _push(script, node) and bool(node.store.inline(pack.ref for pack in script.packs))


async def _upload(script: Script, node: Subject) -> bool:
    """Uploads a large file, with different content each time (L1)."""
    return await node.upload(script.packs[len((await node.replica()).register.files)].content)


async def _upload_small(script: Script, node: Subject) -> bool:
    """Uploads three small files at once. The first is written alone, and the others together."""
    listed = len((await node.replica()).register.files)
    contents = [b"%d" % (listed + number) * 1000 for number in range(3)]
    return all(await asyncio.gather(*map(node.upload, contents)))


async def _fork(script: Script, node: Subject) -> bool:
    """Completes an interrupted fork. If no fork was interrupted, creates a new one."""
    for number in range(1, PUSHES_MAX):
        name = RepositoryName("alice", f"project-{number}")
        if (await node.register(name.key)).refs:
            continue
        if await node.fork(name):
            return True
        if not (await node.register(name.key)).refs:
            return False
    raise AssertionError("all names are taken")


async def _delete(script: Script, node: Subject) -> bool:
    """Deletes the repository, or creates it if it is absent.
    Retries once if the attempt only completed an earlier change."""
    replica = await node.replica()
    for _ in range(2):
        with suppress(NodeError):  # the node would finish an interrupted deletion a little later
            await node.runtime.service.access.refresh()
            await node.runtime.service.names.transitions.finish(NAME.key)
        existed = replica.register.exists
        if await (node.delete() if existed else node.create()):
            return True
        if replica.register.exists == existed:
            break
    return False


async def _with_two_packs(script: Script, node: Subject) -> bool:
    """Creates a repository with two packs and a multi-pack index."""
    if not (await _created_and_pushed(script, node) and await _push(script, node)):
        return False
    await node.settle()
    git("-C", node.store.path(str(NAME)), "multi-pack-index", "write")
    return True


def _only_listed_packs(node: Subject, register: Register) -> bool:
    folder = node.store.path(str(NAME))
    # The injected "gone" fault removes the folder.
    return folder.is_dir() and pack_files(folder) == files_of(register)


async def _remove_obsolete(node: Subject) -> None:
    """Removes obsolete packs, which takes two rounds (K4).
    A round gives up if the disk needs more than a few seconds."""
    _, removal = packing_parts(node.runtime)
    removal._keep_s = 0.0
    if not node.hindered:
        await node.settle()
    for _ in range(2):
        await removal.round(NAME.key)


async def _join(script: Script, node: Subject) -> bool:
    """Repacks (K2, K5) and removes the obsolete packs (K4).
    If a restart left a repack in doubt, may complete that one."""
    replica = await node.replica()
    joining, _ = packing_parts(node.runtime)
    try:
        if len(replica.register.packs) > 1:
            with suppress(NotReplaced):
                await joining.join(replica.register, replica.register.needs(0).packs)
        await _remove_obsolete(node)
    except NodeError as error:
        node.tell("no", reason=str(error))
        return False
    if len(replica.register.packs) > 1:
        return False
    node.tell(
        "committed",
        version=replica.register.position.version,
        digest=replica.register.position.digest,
    )
    return _only_listed_packs(node, replica.register)


async def _with_a_deleted_branch(script: Script, node: Subject) -> bool:
    if not await _with_two_packs(script, node):
        return False
    register = (await node.replica()).register
    ref = next(ref for ref in register.refs if ref != register.head)
    outcome = await push_to(
        node.runtime.service, NAME, [Command(ref, register.refs[ref].oid, ZERO_OID)], EMPTY_PACK
    )
    await node.settle()
    return outcome.kind is OutcomeKind.COMMITTED


async def _sweep(script: Script, node: Subject) -> bool:
    """Marks and sweeps (K3), removes the obsolete packs (K4), and erases deleted data from the
    journal's log."""
    replica = await node.replica()
    try:
        if not replica.register.marked:
            await node.runtime.service.writes.start_gc(NAME, by=Credential(), now=True)
        if replica.register.marked_packs:
            with suppress(NotReplaced):
                await garbage_collector(node.runtime).collect(replica.register)
        await _remove_obsolete(node)
        erased = await node.runtime.storage.journal.integrity.erase_deleted()
    except NodeError as error:
        node.tell("no", reason=str(error))
        return False
    if len(replica.register.packs) > 1:
        return False
    node.tell(
        "committed",
        version=replica.register.position.version,
        digest=replica.register.position.digest,
    )
    return erased and _only_listed_packs(node, replica.register)


# ---------------------------------------------------------------- as voter


def _prepare_of(script: Script, change: Change, round_: int) -> Prepare:
    packs = (
        tuple(pack.inline for pack in script.packs if pack.ref in change.packs)
        if script.size < LARGE_BYTES
        else ()
    )
    voters = script.history.voters.digest
    return Prepare(NAME.key, voters, Ballot(round_, B, 1), change, 2, 15.0, packs, (B,))


async def _prepared(script: Script, node: Subject, change: Change, round_: int) -> bool:
    message = _prepare_of(script, change, round_)
    reply = await node.request(message)
    if isinstance(reply, Vote) and reply.kind is VoteKind.YES:
        node.tell("accepted", round=round_, attempt=1, digest=change.position.digest)
        return True
    node.tell("no", reason=f"{type(reply).__name__}: {getattr(reply, 'reason', '')}")
    return isinstance(reply, Vote) and reply.kind is VoteKind.ALREADY_COMMITTED


async def _committed(script: Script, node: Subject, change: Change) -> bool:
    history = script.history
    node.commit(
        Commit(NAME.key, history.voters.digest, change.position, history.certificate(change))
    )
    replica = await node.replica()
    applied = await replica.wait_applied(change.position.version, node.patience_s)
    if applied and await replica.write_out(timeout_s=node.patience_s, patient=True):
        node.tell("committed", version=change.position.version, digest=change.position.digest)
        return True
    node.tell("no", reason="the commit is not placed")
    return False


async def _learned_creation(script: Script, node: Subject) -> bool:
    change = script.history.changes[0]
    return await _prepared(script, node, change, 1) and await _committed(script, node, change)


async def _vote(script: Script, node: Subject) -> bool:
    """Sends the node a claim, followed by a prepare."""
    claim = Claim(NAME.key, script.history.voters.digest, Ballot(2, B, 0), 15.0)
    record = (await node.replica()).voter.record
    if record.promised <= claim.ballot:
        reply = await node.request(claim)
        if not isinstance(reply, Promise):
            node.tell("no", reason=f"{type(reply).__name__}: {getattr(reply, 'reason', '')}")
            return False
        node.tell("promised", round=2, attempt=0)
    return await _prepared(script, node, script.history.changes[1], 2)


async def _accepted(script: Script, node: Subject) -> bool:
    return await _learned_creation(script, node) and await _vote(script, node)


async def _commit(script: Script, node: Subject) -> bool:
    return await _committed(script, node, script.history.changes[1])


async def _abort(script: Script, node: Subject) -> bool:
    history = script.history
    message = Abort(
        NAME.key, history.voters.digest, Ballot(2, B, 2), history.changes[0].position, 2, 15.0
    )
    reply = await node.request(message)
    if isinstance(reply, Vote) and reply.kind is VoteKind.YES:
        node.tell("accepted", round=2, attempt=2, digest="")
        return True
    node.tell("no", reason=f"{type(reply).__name__}: {getattr(reply, 'reason', '')}")
    return False


async def _catch_up(script: Script, node: Subject) -> bool:
    replica = await node.replica()
    target = script.history.position
    replica.catch_up(target.version, (B,))
    done = await replica.wait_applied(target.version, node.patience_s)
    if not done:
        node.tell("no", reason=f"applied {replica.applied} of {target.version}; {replica.aside}")
        return False
    node.tell("committed", version=target.version, digest=target.digest)
    return True


async def _snapshot(script: Script, node: Subject) -> bool:
    """Catches up from a snapshot (K9), and waits until the skipped history is filled in (K10)."""
    script.history.by_snapshot = True
    if not await _catch_up(script, node):
        return False
    for _ in range(int(node.patience_s * 100)):
        if not await node.journal.skipped(NAME.key):
            break
        await asyncio.sleep(0.01)
    whole = not await node.journal.skipped(NAME.key)
    if not whole:
        node.tell("no", reason="history is not filled")
    return whole


def all_scripts() -> list[Script]:
    return [
        Script("create", ALONE, _create),
        Script("push-small", ALONE, _push, _created),
        Script(
            "push-medium", ALONE, _push_inline, _created_at_the_highest_level, size=MEDIUM_BYTES
        ),
        Script("push-large", ALONE, _push, _created, size=LARGE_BYTES),
        Script("upload", ALONE, _upload, _created, size=LARGE_BYTES),
        Script("upload-small", ALONE, _upload_small, _created_at_the_highest_level),
        Script("fork", ALONE, _fork, _created_and_pushed, size=LARGE_BYTES),
        Script("delete", ALONE, _delete, _created_and_pushed),
        Script("join", ALONE, _join, _with_two_packs),
        Script("sweep", ALONE, _sweep, _with_a_deleted_branch),
        Script("prepare-small", THREE, _vote, _learned_creation),
        Script("prepare-medium", THREE, _vote, _learned_creation, size=MEDIUM_BYTES),
        Script("prepare-large", THREE, _vote, _learned_creation, size=LARGE_BYTES),
        Script("commit-small", THREE, _commit, _accepted),
        Script("commit-medium", THREE, _commit, _accepted, size=MEDIUM_BYTES),
        Script("commit-large", THREE, _commit, _accepted, size=LARGE_BYTES),
        Script("abort", THREE, _abort, _accepted),
        Script("catch-up-small", THREE, _catch_up, _learned_creation),
        Script("catch-up-large", THREE, _catch_up, _learned_creation, size=LARGE_BYTES),
        Script("snapshot-small", THREE, _snapshot, _accepted),
        Script("snapshot-large", THREE, _snapshot, _learned_creation, size=LARGE_BYTES),
    ]

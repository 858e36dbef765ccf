"""Scripted scenarios. Each is a minimal schedule that normally passes, but breaks an invariant if
one rule is removed.

Random schedules seldom find these bugs, because other rules nearly always compensate. A violation
needs either two rules to fail at once, or five voters and a specific message order.
``tests/simulation/scenarios/script.py`` defines the commands. A scenario fails if an invariant
breaks, or if an ``answered`` command names an uncommitted push. At each ``settled`` command and at
the end, all running voters must be open and at the same position, and none may be in doubt.
"""

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import TxnId
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.script import Script
from tests.simulation.scenarios.simulator import Simulator

SCENARIOS: dict[str, str] = {
    # node-3 has accepted t1. node-1 aborts t1, but no other node stores the abort. node-1 loses its
    # round and claims again. Neither node-1 nor node-2 reports an accepted change. Even so, t1 is
    # not safely aborted: node-3 and node-2 can commit it.
    "nothing found": """
        cluster 3
        drop prepare node-1 node-2 99
        drop vote node-3 node-1 99
        drop abort node-1 node-2,node-3 99
        push node-1 t1 main - a
        run 0.1
        cut node-3
        run 1.93
        drop promise node-1 node-2 9
        push node-2 t2 topic - b
        run 0.05
        crash node-2
        run 0.01
        start node-2
        run 0.6
        crash node-1
        heal
        run 5
        start node-1
    """,
    # node-2's vote for t1 is delayed. node-2 loses its disk, and rejoins from three peers that have
    # accepted nothing. Then node-3 accepts t1. node-1 must ignore the delayed vote, because only
    # two disks store t1, and node-4's claim misses both.
    "old vote": """
        cluster 5 amnesia
        drop prepare node-1 node-4,node-5 99
        drop prepare node-1 node-3
        hold vote node-2 node-1
        push node-1 t1 main - a
        run 0.1
        wipe node-2
        start node-2
        run 0.007
        cut node-1
        run 0.1
        heal
        drop prepare node-1 node-2 99
        drop commit node-1 node-2,node-3 99
        drop commit node-1 node-4,node-5 99
        release
        run 0.5
        drop claim node-4 node-1,node-3 99
        drop prepare node-4 node-1,node-3 99
        push node-4 t2 topic - b
        run 0.6
    """,
    # node-1, node-2 and node-3 decide t1, and no other node knows of it. node-1 dies, and node-2
    # loses its disk and rejoins. node-2 must adopt what node-3 has accepted. Otherwise node-4 would
    # miss t1 when it claims with node-2 and node-5.
    "accepted taken over": """
        cluster 5 amnesia
        drop prepare node-1 node-4,node-5 99
        crash node-1 before send commit
        push node-1 t1 main - a
        run 0.1
        wipe node-2
        start node-2
        run 1.2
        drop claim node-4 node-3 99
        drop prepare node-4 node-3 99
        push node-4 t2 topic - b
        run 0.2
        start node-1
    """,
    # node-2 and node-3 promised round 2 to node-4. node-2 then rejoins from node-1, node-3 and
    # node-5, and adopts t1 (round 1). node-2 must also adopt the promise. Otherwise it would vote
    # both for t1 and for node-4's t2.
    "promise taken over": """
        cluster 5 amnesia
        drop prepare node-1 node-3,node-4 99
        hold prepare node-1 node-2,node-5
        push node-1 t1 main - a
        run 0.05
        drop claim node-4 node-1,node-5 99
        drop prepare node-4 node-1,node-5 99
        hold prepare node-4 node-2,node-3
        push node-4 t2 topic - b
        run 0.05
        wipe node-2
        start node-2
        run 0.007
        cut node-4
        run 0.1
        heal
        drop commit node-1 node-2,node-3
        drop commit node-1 node-4,node-5
        release
        run 0.2
    """,
    # node-5 has accepted t1 in round 1, which was never decided. node-3 and node-2 have accepted t2
    # in round 2, which node-4 decided before it died. node-2 rejoins from node-1, node-3 and
    # node-5, and must adopt t2. Otherwise node-5 would find t1 when it claims with node-1 and
    # node-2, and commit it.
    "highest taken over": """
        cluster 5 amnesia
        drop prepare node-1 node-2,node-3,node-4 99
        drop vote node-5 node-1 99
        push node-1 t1 main - a
        run 0.05
        drop claim node-4 node-1,node-5 99
        drop prepare node-4 node-1,node-5 99
        crash node-4 before send commit
        push node-4 t2 topic - b
        run 0.1
        wipe node-2
        start node-2
        run 1.2
        drop claim node-5 node-3 9
        drop claim node-1 node-3 9
        push node-5 t3 other - c
        run 0.8
        start node-4
    """,
    # node-2 receives node-1's abort of t1 just as node-3 proposes t1 again. node-2 may delete
    # objects that were staged for lower ballots, but must keep the objects for node-3's proposal.
    "stage in use": """
        cluster 5
        drop prepare node-1 node-4,node-5 99
        drop vote node-2 node-1 99
        drop vote node-3 node-1 99
        drop abort node-1 node-3,node-4,node-5 99
        hold abort node-1 node-2
        push node-1 t1 main - a pack
        run 2.01
        drop claim node-3 node-1,node-2 99
        hold prepare node-3 node-2
        push node-3 t2 topic - b
        run 0.06
        release
    """,
    # node-2 has accepted t1 for version 2, but the others committed t2. The base of t3 proves that
    # t2 was committed, not t1.
    "base of another": """
        cluster 5
        drop prepare node-1 node-3,node-4,node-5 99
        push node-1 t1 main - a
        run 0.1
        crash node-1
        drop claim node-3 node-2
        drop prepare node-3 node-2
        drop commit node-3 node-2
        push node-3 t2 topic - b
        run 0.15
        push node-3 t3 other - c
        run 1
        start node-1
    """,
    # node-1 and node-2 have accepted t1, but the others committed t2 as version 2. node-1 hears of
    # version 2 only from node-3, which then dies. node-1 must not mistake node-2's accepted t1 for
    # the committed version.
    "history unproved": """
        cluster 5
        drop prepare node-1 node-3,node-4,node-5 99
        push node-1 t1 main - a
        run 0.1
        drop claim node-3 node-1,node-2
        drop prepare node-3 node-1,node-2
        drop commit node-3 node-2
        push node-3 t2 topic - b
        run 0.057
        crash node-3
        crash node-4
        crash node-5
        run 0.5
        start node-3
        start node-4
        start node-5
    """,
    # node-1 is dead. node-2 finds node-1's t1 and sends it to node-3, but the message is lost once.
    # Only node-2 is in doubt.
    "found and lost": """
        cluster 3
        drop prepare node-1 node-3 99
        push node-1 t1 main - a
        run 0.04
        crash node-1
        drop prepare node-2 node-3
        run 8
        settled
    """,
    # node-2 and node-3 decide t1, and then node-2's disk is rolled back. node-3 must remember from
    # the prepare that node-2 had accepted t1. Otherwise node-1 and node-2 would decide a different
    # change.
    "coordinator set back": """
        cluster 3 amnesia
        run 1
        snapshot node-2
        drop prepare node-2 node-1 99
        drop commit node-2 node-1,node-3 99
        push node-2 t1 main - a
        run 0.1
        restore node-2
        start node-2
        run 0.1
        drop claim node-1 node-3 99
        drop prepare node-1 node-3 99
        push node-1 t2 topic - b
        run 0.2
    """,
    # node-2 has no certificate for t1: it inferred the commit because t2 builds on t1. node-1 has
    # the certificate, but is gone. node-2's prepare for t2 also proves t1, so node-3 must learn t1
    # from node-2. Otherwise both nodes would be stuck.
    "proved by a base": """
        cluster 3
        drop commit node-1 node-2,node-3 99
        drop prepare node-1 node-3 99
        push node-1 t1 main - a
        run 0.1
        push node-1 t2 topic - b
        run 0.1
        crash node-1
        run 12
        settled
        start node-1
    """,
    # node-1 restarts and proposes its t2 again. Only node-3 receives t2, but node-3 is a version
    # behind and answers "lagging".
    "lagging voter": """
        cluster 3
        cut node-3
        push node-1 t1 main - a pack
        run 0.5
        withhold node-3
        heal
        drop prepare node-1 node-2 99
        crash node-1 before written
        push node-1 t2 main a b
        run 0.1
        start node-1
        quiet
        run 8
        calm
        supply node-3
        run 8
    """,
    # node-1 sends t1 while it is writing a promise to node-2, so its own acceptance is refused.
    # node-3 has accepted t1, and node-1's next claim finds it there. t1 must not have been queued
    # again meanwhile.
    "overtaken while writing": """
        cluster 3
        push node-1 t9 main - a
        run 2
        drop claim node-2 node-3
        push node-2 t2 topic - b
        run 0.0105
        crash node-2
        push node-1 t1 other - c
        run 3
        answered t1
        start node-2
    """,
    # node-3's claims fail until the network recovers. On its next push, node-3 is outbid by a node
    # that proposes nothing. node-3 must wait only until that node's turn ends. The earlier failures
    # must not add a second of backoff.
    "old contention": """
        cluster 3
        drop claim node-3 node-1,node-2 99
        push node-3 t1 main - a
        run 3
        push node-3 t2 main - a
        run 3
        push node-3 t3 main - a
        run 3
        push node-3 t4 main - a
        run 3
        push node-3 t5 main - a
        run 3
        push node-3 t6 main - a
        run 3
        push node-3 t7 main - a
        run 3
        calm
        run 3
        drop promise node-1 node-3
        drop promise node-2 node-3
        push node-3 t8 other - c
        run 0.014
        push node-1 t9 topic x b
        run 0.5
        answered t8
    """,
    # node-3 does not learn that the repository was deleted and re-created, so it repacks the old
    # repository's packs.
    "joined too late": """
        cluster 3
        push node-1 t1 main - a pack
        run 0.5
        cut node-3
        delete node-1 t2
        run 0.5
        create node-1 t3
        run 0.5
        heal
        join node-3 t4
        run 1
    """,
    # node-3 misses a whole sweep. Then a client pushes a branch to the swept object, which node-3
    # still has.
    "revived too late": """
        cluster 3
        push node-1 t1 main - t1 pack
        run 0.5
        push node-1 t2 main t1 t2 pack
        run 0.5
        cut node-3
        sweep node-1 t3
        run 0.5
        sweep node-1 t4
        run 0.5
        heal
        revive node-3 t5 t1
        run 1
    """,
    # node-3 sweeps without knowing that one of the marked packs was pushed again.
    "swept too late": """
        cluster 3
        push node-1 t1 main - t1 pack
        run 0.5
        push node-1 t2 main t1 t2 pack
        run 0.5
        sweep node-1 t3
        run 0.5
        cut node-3
        revive node-1 t4 t1
        run 0.5
        heal
        sweep node-3 t5
        run 1
    """,
    # node-1 has a wrong value in memory, and proposes a change based on it. A restart corrects the
    # value.
    "spoilt coordinator": """
        cluster 3
        spoil node-1
        push node-1 t1 main - a
        run 1
        crash node-1
        start node-1
    """,
    # node-3's in-memory state is corrupted. Then node-3 learns a change that the other nodes have
    # decided.
    "spoilt learner": """
        cluster 3
        spoil node-3
        push node-1 t1 main - a
        run 1
        answered t1
        crash node-3
    """,
    # node-2 and node-4 miss the handover. node-2 learns of it from node-3, and node-4 learns of it
    # from node-2's claim.
    "missed handover": """
        placed 4 3
        drop prepare node-1 node-2 9
        drop commit node-1 node-2,node-4
        handover node-1 h1 1 2 4
        run 0.5
        crash node-1
        push node-2 t1 main - a
        run 1.5
        answered h1 t1
    """,
    # node-1 and node-4 acknowledge t1 before node-2 and node-3 learn the outcome of the handover.
    "read across a handover": """
        placed 4 3
        hold commit node-1 node-2
        drop commit node-1 node-2,node-3
        handover node-1 h1 1 2 4
        run 0.2
        drop claim node-1 node-2 9
        drop prepare node-1 node-2 9
        push node-1 t1 main - a
        run 0.3
        answered t1
        cut node-1
        read node-2
        run 0.02
        release
    """,
    # node-1 and node-3 acknowledge t1. node-3 loses its disk. It rejoins by asking a majority of
    # the members, but not node-1.
    "sources without a copy": """
        placed 6 3 amnesia
        cut node-2
        push node-1 t1 main - a
        run 0.3
        answered t1
        heal
        cut node-1
        wipe node-3
        start node-3
        run 3
        push node-2 t2 topic - b
        run 3
    """,
    # node-2 has missed two handovers. node-3 has dropped its record, and must not help node-2 to
    # decide version 2 again.
    "left and asked again": """
        placed 5 3
        cut node-2
        handover node-1 h1 1 3 4
        run 0.5
        handover node-1 h2 1 4 5
        run 0.5
        leave node-3
        heal
        cut node-1
        push node-2 t1 main - a
        run 3
    """,
    # node-3 hands over its voter role, but its commit messages are lost. node-1 dies, so only
    # node-3 can inform node-2.
    "only the replaced voter knows": """
        placed 4 3
        drop commit node-3 node-1,node-2,node-4
        drop prepare node-3 node-2
        handover node-3 h1 1 2 4
        run 0.5
        leave node-3
        crash node-1
        push node-2 t1 main - a
        run 3
        answered h1 t1
    """,
    "dead voter replaced": """
        placed 4 3 all
        crash node-3
        suspect node-1 node-3
        handover node-1 h1 1 2 4
        run 1
        answered h1
    """,
    # node-1 decides a handover, commits t1 with node-4, and loses its disk. It then asks peers that
    # know only the old voters.
    "lost after a handover": """
        placed 5 3 amnesia
        drop commit node-1 node-2 2
        drop commit node-1 node-3
        handover node-1 h1 1 2 4
        run 0.1
        drop claim node-1 node-2
        drop prepare node-1 node-2
        push node-1 t1 main - a
        run 0.3
        answered t1
        cut node-4
        wipe node-1
        start node-1
        run 4
        push node-2 t2 topic - b
        run 3
    """,
    # node-2 hands over its voter role and loses its disk. Now only node-1 knows of the handover, so
    # its disk must not be lost.
    "replaced and lost": """
        placed 5 3 amnesia
        drop prepare node-2 node-3
        drop commit node-2 node-3,node-4
        handover node-2 h1 1 3 4
        run 0.5
        wipe node-2
        start node-2
        run 3
        push node-1 t1 main - a
        run 3
        answered t1
    """,
    # While node-1 waits for a promise, node-2 commits t2 in a later round and deletes t2's branch.
    # node-1 catches up, and then gets the promise. If t2 had been delegated to node-1, node-1 would
    # now propose t2 again, and no recall would stop it.
    "delegation during a claim": """
        cluster 3
        handing
        drop commit node-3 node-2
        push node-3 t9 main - a
        run 0.4
        drop claim node-1 node-3 2
        drop refused node-2 node-1
        hold promise node-2 node-1
        drop claim node-2 node-1
        drop abort node-2 node-1
        drop prepare node-2 node-1 2
        push node-1 t1 other - a
        run 0.02
        push node-2 t2 topic - b
        run 0.41
        push node-2 t3 topic b -
        run 0.1
        read node-1
        run 0.3
        release
    """,
    # node-2 recalls t2 and commits it. The late delegation reaches node-1 in a later round, after
    # node-1 deleted t2's branch.
    "late delegation": """
        cluster 3
        handing
        hold delegate node-2 node-1
        push node-1 t1 main - a
        run 0.04
        push node-2 t2 topic - b
        run 1.5
        answered t2
        push node-1 t3 topic b -
        run 0.2
        release
    """,
    # k1 and k2 are copies of one request. k1 is committed and undone before k2 is submitted.
    "late copy": """
        cluster 3
        push node-1 t1 main - a
        push node-1 k1 topic - b
        run 0.2
        push node-1 t2 topic b -
        run 0.2
        push node-2 k2 topic - b
    """,
    # The same happens while node-2 is cut off, and it skips those versions.
    "late copy after a snapshot": """
        cluster 3
        cut node-2
        push node-1 t1 main - a pack
        push node-1 k1 topic - b pack
        run 0.2
        push node-1 t2 topic b -
        run 0.2
        join node-1 j1
        run 1
        heal
        run 3
        push node-2 k2 topic - b
    """,
    # node-2 checks a push while it has not heard of a lock.
    "missed lock": """
        cluster 3
        cut node-2
        lock node-1 l1
        run 1
        heal
        push node-2 t1 main - a
    """,
    # node-1 commits t2, and deletes t2's branch in the same round. A duplicate of the delegation
    # then arrives.
    "delegation repeated": """
        cluster 3
        handing
        echo delegate node-2 node-1
        push node-1 t1 main - a
        run 0.04
        push node-2 t2 topic - b
        run 0.1
        answered t2
        push node-1 t3 topic b -
        run 0.1
        release
    """,
    # node-2 is not told that t2 committed. After a repack, node-2 catches up from a snapshot, which
    # skips t2's version.
    "delegation skipped": """
        cluster 3
        handing
        push node-1 t1 main - a pack
        run 0.045
        push node-2 t2 topic - b pack
        cut node-2
        run 0.1
        push node-1 t3 other - c pack
        run 0.1
        join node-1 j1
        run 1
        heal
    """,
    # node-1 proposes t2 and restarts. A duplicate of the delegation then arrives, while t2 can
    # still commit.
    "delegation repeated after a restart": """
        cluster 3
        handing
        double delegate node-2 node-1
        push node-1 t1 main - a
        run 0.04
        push node-2 t2 topic - b
        run 0.015
        crash node-1
        start node-1
        run 1.5
        answered t2
    """,
    # Only node-1 has accepted t2, so the recall does not find it. Only node-2 accepts the next
    # attempt. The recall must propose "no change". Otherwise node-1 would revive t2 when it claims
    # with node-3.
    "recall misses the proposal": """
        cluster 3
        handing
        push node-1 t1 main - a
        run 0.04
        drop prepare node-1 node-2,node-3
        drop prepare node-2 node-3 99
        push node-2 t2 topic - b
        run 0.02
        crash node-1
        run 0.7
        cut node-2
        start node-1
        push node-1 t3 other - c
        run 0.5
    """,
    # node-1 receives a lookup for t2 while the delegation of t2 is still in flight.
    "lookup at the owner": """
        cluster 3
        handing
        hold delegate node-2 node-1
        push node-1 t1 main - a
        run 0.04
        push node-2 t2 topic - b
        run 0.05
        lookup node-1
        run 0.15
        release
    """,
    # Only node-1 has accepted t2, and node-2 has forgotten it, so the lookup's claim does not find
    # t2. The lookup must propose "no change". Otherwise node-1 would revive t2 with its next claim.
    "lookup misses the proposal": """
        cluster 3
        handing
        push node-1 t1 main - a
        run 0.04
        drop prepare node-1 node-2,node-3
        push node-2 t2 topic - b
        run 0.02
        crash node-1
        crash node-2
        start node-2
        lookup node-3
        run 1
        start node-1
        push node-1 t3 other - c
        run 0.5
    """,
    # node-1 commits t2, but its answer is lost. node-2 must look up the outcome in the history.
    "answer to a delegation lost": """
        cluster 3
        handing
        drop returned node-1 node-2
        push node-1 t1 main - a
        run 0.04
        push node-2 t2 topic - b
        run 0.7
        answered t2
    """,
    # Only node-2 has t1 when its coordinator dies. node-3 does not know that the promise of node-2
    # needs 4 s, which is twice the deadline of a claim.
    "large change that its finisher lacks": """
        cluster 3
        thin 2
        drop prepare node-1 node-3 9
        drop vote node-2 node-1 9
        bulky node-1 t1 500
        run 4.2
        crash node-1
        suspect node-2 node-1
        suspect node-3 node-1
        push node-3 t2 main - a
        run 12
        answered t2
    """,
}


AFTERWARDS = "calm", "run 8", "push {node} last last - d", "run 4"
"""These commands end all faults and push once more to the last running voter.
All nodes should then have the same history."""


def play(name: str, script: Script | None = None) -> None:
    """Runs a scenario. Raises ``Broken`` if an invariant breaks or the cluster does not settle."""
    script = script or Script()
    for line in map(str.strip, SCENARIOS[name].splitlines()):
        if line == "settled":
            _check(script.sim)
        elif line.startswith("answered"):
            _answered(script.sim, line.split()[1:])
        elif line:
            script.do(line)
    last = [
        name for name in script.sim.invariants.reference.voters.nodes if script.sim.nodes[name].open
    ][-1]
    for line in AFTERWARDS:
        script.do(line.format(node=last))
    _check(script.sim)


def _check(sim: Simulator) -> None:
    nodes = [
        node
        for node in sim.nodes.values()
        if node.up and node.name in sim.invariants.reference.voters.nodes
    ]
    for node in nodes:
        sim.invariants.kept(node.name, node.disk)
        record = node.disk.record
        if (
            not node.open
            or record.in_doubt is not None
            or record.committed != nodes[0].disk.record.committed
        ):
            raise Broken(f"at the end {node.name} is not settled: {record}")


def _answered(sim: Simulator, txns: list[str]) -> None:
    for txn in map(TxnId, txns):
        outcomes = sim.invariants.outcomes.get(txn, [])
        if not outcomes or outcomes[-1].kind is not OutcomeKind.COMMITTED:
            raise Broken(f"{txn} still waits")


def transcript(name: str) -> list[str]:
    """Returns a scenario's transcript, as an aid for writing scenarios."""
    script = Script()
    try:
        play(name, script)
    except Broken as broken:
        return [*script.transcript, f"BROKEN {broken}"]
    return script.transcript

"""Places repositories on chosen nodes, and makes those nodes lose their disks."""

from itertools import count

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import NodeId
from node.protocol.model.names import RepositoryName
from tests.support.in_process.runtime import A, B, C
from tests.support.waiting import until

D = NodeId("node-4")
E = NodeId("node-5")
FIVE = (A, B, C, D, E)
COMMITTED = OutcomeKind.COMMITTED


async def created_on(cluster, *voters):
    """Creates a repository on the nodes ``voters``, pushes to it once, and returns its name."""
    await until(
        lambda: all(box.runtime.nodes.from_list for box in cluster.boxes.values()), every_s=0.1
    )
    names = (RepositoryName("alice", f"r{n}") for n in count())
    name = next(
        each for each in names if set(cluster[A].runtime.nodes.place(each.key)) == set(voters)
    )
    assert (await cluster.create(voters[0], name)).kind is COMMITTED
    assert (await cluster.push(voters[0], 1, content=b"1", name=name)).kind is COMMITTED
    return name


async def lose_disk(box, copy=None):
    before = box.journal.identity.incarnation
    await box.crash()
    box.wipe()
    if copy:
        box.journal, box.store = copy
    await box.start()
    await until(lambda: box.journal.identity.incarnation > before, every_s=0.05)


async def restored(box, *left):
    await until(lambda: box.journal.epochs.unrestored == {name.key for name in left}, every_s=0.05)

"""The answer to a change of name or state describes the repository's own change, even if another
node has finished the transition."""

import pytest

from node.common.ports.errors import ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from tests.support.in_process.moves import Placed
from tests.support.in_process.runtime import NAME, simulated

NEW = RepositoryName(NAME.owner, "new")
NEWER = RepositoryName(NAME.owner, "newer")
ON_ANY_NODE = pytest.mark.parametrize("role", ["first", "spare"])


def overtake(cluster, node, afterwards=None):
    """Lets a voter finish the node's next transition as soon as that is in the list.
    Returns a list that receives the voter's outcome."""
    transitions = cluster[node].service.names.transitions
    other = cluster[cluster.second]
    change = transitions.change
    finished = []

    async def change_and_wait(*arguments, **options):
        transitions.change = change
        written = await change(*arguments, **options)
        await other.runtime.cluster.catalog.refresh()
        finished.append(await other.service.names.transitions.finish(NAME.key))
        if afterwards:
            await afterwards()
        return written

    transitions.change = change_and_wait
    return finished


def assert_describes(answer, finished, kind):
    (own,) = finished
    assert own.change.kind is kind
    assert answer.kind is OutcomeKind.COMMITTED
    assert (answer.position, answer.txn, answer.change) == (own.position, own.txn, own.change)


@ON_ANY_NODE
@simulated
async def test_an_erasure_is_answered_with_its_deletion(role):
    async with Placed() as cluster:
        node = getattr(cluster, role)
        finished = overtake(cluster, node)
        assert_describes(await cluster.delete(node), finished, ChangeKind.DELETE)


@ON_ANY_NODE
@simulated
async def test_a_rename_is_answered_with_its_label(role):
    async with Placed() as cluster:
        node = getattr(cluster, role)
        finished = overtake(cluster, node)
        answer = await cluster[node].service.names.rename(NAME, NEW, by=Credential())
        assert_describes(answer, finished, ChangeKind.LABEL)


@simulated
async def test_an_erasure_is_not_answered_with_a_later_deletion():
    async with Placed() as cluster:

        async def create_and_erase():
            assert (await cluster.create(cluster.second)).kind is OutcomeKind.COMMITTED
            assert (await cluster.delete(cluster.second)).change.repository == NAME.key

        finished = overtake(cluster, cluster.first, create_and_erase)
        assert_describes(await cluster.delete(cluster.first), finished, ChangeKind.DELETE)


@simulated
async def test_a_rename_is_not_answered_with_a_later_rename_that_is_pending():
    async with Placed() as cluster:
        catalog = cluster[cluster.first].runtime.cluster.catalog
        other = cluster[cluster.second].service.names

        async def unreachable(*arguments, **options):
            raise ReadUnavailable("a test says so")

        async def begin_a_rename():
            other.transitions.finish = unreachable
            later = await other.rename(catalog.lists.resolve(NAME), NEWER, by=Credential())
            assert later.kind is OutcomeKind.UNKNOWN
            await catalog.refresh()

        finished = overtake(cluster, cluster.first, begin_a_rename)
        answer = await cluster[cluster.first].service.names.rename(NAME, NEW, by=Credential())
        assert_describes(answer, finished, ChangeKind.LABEL)


@simulated
async def test_an_unknown_outcome_has_no_version():
    async with Placed() as cluster:

        async def unreachable(*arguments, **options):
            raise ReadUnavailable("a test says so")

        cluster[cluster.first].service.names.transitions.finish = unreachable
        answer = await cluster.delete(cluster.first)
        assert (answer.kind, answer.position, answer.change) == (OutcomeKind.UNKNOWN, None, None)

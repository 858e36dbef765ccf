"""A mistake in a transaction's URL never makes a push that may commit read as aborted."""

import pytest

from api.rest.repositories.transactions import find
from node.common.platform.system import SystemEntropy
from node.common.ports.errors import ReadUnavailable
from node.protocol.consensus.outcome import Base
from node.protocol.messages import Transaction
from node.protocol.model.ids import TxnId, as_forwarded, has_checksum, is_forwarded, with_checksum
from node.protocol.model.names import looks_like_txn
from node.records.access.rules import Credential
from tests.support.fakes.fakes import SeededEntropy
from tests.support.in_process.levels import unfinalized
from tests.support.in_process.outcomes import ABORTED, COMMITTED, UNKNOWN, lose
from tests.support.in_process.runtime import NAME, A, B, C, one_repository, simulated

ISSUED = with_checksum("20270109-5d0c41f2a6b97e83c1")
OF_EARLIER_RELEASE = TxnId("20270101-5d0c41f2a6b97e83c1d4")


def misspellings(txn):
    for at, digit in enumerate(txn):
        if digit != "-":
            yield from (f"{txn[:at]}{other}{txn[at + 1 :]}" for other in "0123456789abcdef")
            yield f"{txn[:at]}{txn[at + 1 : at + 2]}{digit}{txn[at + 2 :]}"


async def outcome(cluster, node, txn, base):
    service = cluster[node].service
    record = await find(service, Credential(), TxnId(txn), Base(NAME.key, base), admin=True)
    return record and record.outcome


async def push_as(cluster, monkeypatch, txn):
    with monkeypatch.context() as patch:
        patch.setattr(SeededEntropy, "txn_id", lambda _: txn)
        return await cluster.push(A, 1)


def test_generated_ids_have_a_checksum_and_the_form_that_earlier_releases_expect():
    txn = SystemEntropy().txn_id()
    for each in txn, f"{txn}.2", as_forwarded(txn):
        assert has_checksum(each)
        assert looks_like_txn(each)
    assert is_forwarded(as_forwarded(txn))


def test_the_checksum_reveals_a_wrong_digit_and_a_swap():
    assert set(filter(has_checksum, misspellings(ISSUED))) == {ISSUED}


@simulated
async def test_only_an_id_that_a_node_may_have_issued_is_aborted():
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        assert await outcome(cluster, B, ISSUED, 1) is ABORTED
        assert await outcome(cluster, B, ISSUED.replace("5d", "6d"), 1) is None


@pytest.mark.parametrize("typed", ["d9237e371fc5ec244187", f"tx{ISSUED}", f"O{ISSUED[1:]}", "ID"])
@simulated
async def test_an_id_of_another_form_is_not_aborted(monkeypatch, typed):
    """A double click selects an ID without its date."""
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        monkeypatch.setattr(SeededEntropy, "has_txn_form", SystemEntropy.has_txn_form)
        assert await outcome(cluster, B, typed, 1) is None


@simulated
async def test_an_id_of_an_earlier_release_is_found_in_history(monkeypatch):
    async with one_repository() as cluster:
        await push_as(cluster, monkeypatch, OF_EARLIER_RELEASE)
        assert await outcome(cluster, B, OF_EARLIER_RELEASE, 1) is COMMITTED


@simulated
async def test_while_ids_may_lack_a_checksum_a_misspelling_is_told_by_history(monkeypatch):
    async with unfinalized() as cluster:
        await cluster.create()
        await push_as(cluster, monkeypatch, OF_EARLIER_RELEASE)
        assert await outcome(cluster, B, OF_EARLIER_RELEASE.replace("5d", "6d"), 1) is UNKNOWN
        assert await outcome(cluster, B, "20270101-0123456789abcdef0123", 1) is ABORTED


@simulated
async def test_a_push_that_reads_as_aborted_at_a_wrong_base_never_commits():
    """Only the isolated coordinator has accepted the push, so a later claim could finish it."""
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        await cluster.settle(1)
        lose(cluster, lambda sender, to, _: A in (sender, to))
        told = await cluster.push(A, 2, 1)
        assert told.kind is UNKNOWN
        assert await outcome(cluster, B, told.txn, told.base.version - 1) is ABORTED

        lose(cluster)
        await cluster.settle(30)
        assert await outcome(cluster, A, told.txn, told.base.version) is ABORTED


@simulated
async def test_no_push_is_aborted_while_the_nodes_of_another_repository_may_have_it():
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        await cluster.settle(1)
        lose(cluster, lambda _sender, _to, message: isinstance(message, Transaction))
        with pytest.raises(ReadUnavailable, match="did not answer"):
            await outcome(cluster, C, ISSUED, 1)

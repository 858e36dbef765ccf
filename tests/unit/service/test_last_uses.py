"""The day of a credential's last use, on three nodes with simulated time."""

import asyncio
from datetime import date

import pytest

from node.protocol.queries import UseReport
from node.records.access.credentials.last_use import KEPT_DAYS, LastUse, combined
from node.records.access.rules import Credential
from node.service.access import recent_uses
from node.service.access.last_uses import SAVE_AFTER_S
from tests.support.in_process.last_uses import (
    day,
    days_pass,
    recording,
    restart,
    shown,
    use,
)
from tests.support.in_process.runtime import OPERATOR, A, B, C, simulated


@simulated
async def test_a_use_on_any_node_is_shown_at_once_and_writes_nothing_to_the_journal():
    async with recording() as cluster:
        await days_pass(cluster, 2)
        writes = [box.journal.epochs.epoch.writes for box in cluster.boxes.values()]
        for _ in range(50):
            await use(cluster, B)
        assert cluster[B].uses.saves == 0
        assert await shown(cluster) == LastUse(day(2), day(2))
        await days_pass(cluster, 3)
        assert await shown(cluster) == LastUse(day(2), day(2))
        assert await shown(cluster, "write") == LastUse(None, day(0))
        assert cluster[B].uses.saves == 1
        assert writes == [box.journal.epochs.epoch.writes for box in cluster.boxes.values()]


@simulated
async def test_unknown_and_locked_out_tokens_are_not_recorded():
    async with recording() as cluster:
        await cluster[A].service.edits.edit(OPERATOR, {"ada": {"disabled": True}})
        await cluster.settle()
        for secret in ("ada-read", "guessed"):
            await use(cluster, A, secret)
        assert not cluster[A].service.access.uses.unsaved


@simulated
async def test_a_clean_restart_leaves_no_gap_but_a_crash_does():
    async with recording() as cluster:
        await use(cluster, B)
        await restart(cluster, B, saving=True)
        await days_pass(cluster, 1)
        await restart(cluster, B, saving=True)
        assert await shown(cluster) == LastUse(day(0), day(0))
        await use(cluster, B)
        await restart(cluster, B, saving=False)
        assert await shown(cluster) == LastUse(day(0), day(1))


@simulated
async def test_nothing_is_called_unused_while_a_node_is_unreachable():
    async with recording() as cluster:
        await use(cluster, B)
        await days_pass(cluster, 1)
        await cluster[C].crash()
        assert await shown(cluster) == LastUse(day(0), None)
        assert await shown(cluster, "write") == LastUse(None, None)


@pytest.mark.long
@simulated
async def test_a_removed_node_leaves_a_gap():
    async with recording() as cluster:
        node = await cluster.add_node()
        await days_pass(cluster, 4)
        await use(cluster, node)
        await cluster.drain(node)
        await cluster.rebalanced()
        await cluster[A].service.nodes.remove("operator", node)
        await days_pass(cluster, 2)
        assert await shown(cluster) == LastUse(None, day(4))


@pytest.mark.parametrize("fault", ["damaged file", "too many unsaved uses"])
@simulated
async def test_a_lost_record_leaves_a_gap(fault, monkeypatch):
    async with recording() as cluster:
        await days_pass(cluster, 1)
        cluster[B].uses.broken = fault == "damaged file"
        monkeypatch.setattr(recent_uses, "UNSAVED_MAX", int(fault == "damaged file"))
        await use(cluster, B)
        await asyncio.sleep(SAVE_AFTER_S + 1)
        assert await shown(cluster) == LastUse(None, day(1))


@simulated
async def test_only_revoked_credentials_are_forgotten():
    async with recording() as cluster:
        for secret in ("ada-read", "ada-write"):
            await use(cluster, B, secret)
        await cluster[A].service.edits.edit(OPERATOR, {"ada": {"tokens": {"write": None}}})
        await days_pass(cluster, KEPT_DAYS + 1)
        await use(cluster, B, "ada-all")
        await asyncio.sleep(SAVE_AFTER_S + 1)
        assert cluster[B].uses.rows.keys() == {
            Credential.of(secret).sha256 for secret in ("ada-read", "ada-all")
        }


def test_a_day_in_the_future_is_ignored_and_proves_nothing():
    reports = [UseReport((("a", 900),), 5), UseReport((("a", 7),), 5)]
    assert combined(["a"], reports, 10) == {"a": LastUse(date(1970, 1, 8), None)}


@pytest.mark.parametrize(
    ("use_", "words"),
    [
        (LastUse(), "unknown"),
        (LastUse(None, day(1)), "not since 2023-11-15"),
        (LastUse(day(0), None), "2023-11-14 or later"),
        (LastUse(day(0), day(1)), "between 2023-11-14 and 2023-11-15"),
        (LastUse(day(0), day(0)), "2023-11-14"),
    ],
)
def test_the_wording_claims_only_what_is_known(use_, words):
    assert use_.describe() == words

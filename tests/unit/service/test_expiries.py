"""Which expiring tokens a node reports to admins, on three nodes with simulated time."""

from calendar import timegm

import pytest

from node.records.access.credentials.expiry import last_admin_token
from node.records.access.credentials.tokens import sha256_of
from node.service.access import expiries
from node.service.access.expiries import IN_USE_DAYS, REFRESH_S
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.last_uses import day, days_pass, recording, restart, use
from tests.support.in_process.runtime import OPERATOR, A, B, simulated
from tests.support.metrics import Figures
from tests.support.values.access import NOW, access

METRIC = "token_end_timestamp_seconds"


def figures(cluster, node=A):
    return Figures.of(cluster[node].runtime)


async def create(cluster, name, days, *, rotate=False, minutes=None):
    wish = TokenRequest("ada", name, "read", days, rotate, minutes)
    return (await cluster[A].service.edits.create_token(OPERATOR, wish)).secret


async def reported(cluster):
    service = cluster[B].service
    await service.access.try_refresh()
    return [who.name for who in (await service.expiries.find()).credentials]


@simulated
async def test_a_token_in_use_is_reported_in_its_last_days_even_after_a_crash():
    async with recording() as cluster:
        await use(cluster, B, await create(cluster, "monthly", 30))
        await use(cluster, B, await create(cluster, "abandoned", IN_USE_DAYS + 10))
        await create(cluster, "unused", 30)
        await days_pass(cluster, 16)
        assert await reported(cluster) == []
        assert METRIC not in figures(cluster, B)

        await restart(cluster, B, saving=False)
        await days_pass(cluster, 1)
        await cluster.settle(REFRESH_S)
        assert figures(cluster, B)(METRIC) == timegm(day(31).timetuple())
        await days_pass(cluster, 13)
        assert await reported(cluster) == ["ada/monthly"]
        await days_pass(cluster, 6)
        assert await reported(cluster) == []


@simulated
async def test_the_report_follows_a_rotation_a_revocation_and_a_disabled_account(monkeypatch):
    async with recording() as cluster:
        for days, name in enumerate(("rotated", "revoked", "kept"), 1):
            await use(cluster, B, await create(cluster, name, days))
        with monkeypatch.context() as patched:
            patched.setattr(expiries, "EXAMINED_MAX", 2)
            assert await reported(cluster) == ["ada/rotated", "ada/revoked"]
        edits = cluster[A].service.edits
        await create(cluster, "rotated", 365, rotate=True)
        await edits.edit(OPERATOR, {"ada": {"tokens": {"revoked": None}}})
        assert await reported(cluster) == ["ada/kept"]
        await edits.edit(OPERATOR, {"ada": {"disabled": True}})
        assert await reported(cluster) == []
        assert METRIC not in figures(cluster, B)


@simulated
async def test_a_job_token_is_not_tracked_and_no_use_writes_to_a_journal():
    async with recording() as cluster:
        job = await create(cluster, "job", None, minutes=15)
        deploy = await create(cluster, "deploy", 3)
        await cluster.settle(60)
        writes = [box.journal.epochs.epoch.writes for box in cluster.boxes.values()]
        await use(cluster, B, job)
        await cluster.settle(60)
        assert list(cluster[B].uses.rows) == [sha256_of(job)]
        await use(cluster, B, deploy)
        await cluster.settle(60)
        assert await reported(cluster) == ["ada/deploy"]
        assert writes == [box.journal.epochs.epoch.writes for box in cluster.boxes.values()]


def admin(secret, ends=None, may="all", **fields):
    token = {"sha256": sha256_of(secret), "may": may, "ends": ends}
    return {"kind": "user", "admin": True, "tokens": {"first": token}, **fields}


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (admin("bob"), None),
        (admin("bob", may="write", links={"corp": "00u-bob"}), None),
        (admin("bob", may="write"), "ada/first"),
        (admin("bob", disabled=True), "ada/first"),
        (admin("bob", admin=False), "ada/first"),
        (admin("bob", "2001-01-01"), "ada/first"),
    ],
)
def test_an_admins_token_is_the_last_unless_an_admin_can_sign_in_after_it(other, expected):
    who = last_admin_token(access({"ada": admin("ada", str(NOW.date())), "bob": other}), NOW)
    assert (who and who.name) == expected

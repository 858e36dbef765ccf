"""The cluster page shows the findings of ``doctor``."""

import json

import pytest

from node.records.catalog.backup_schedules import Plan
from node.records.catalog.restoration import Restoration
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.waiting import until


async def test_admins_see_what_doctor_says_in_the_same_words(tmp_path, capsys):
    async with site(tmp_path, replicas=3, trash_days=7) as here, terminal(here, capsys) as shell:
        admin = await here.account("ada", admin=True)
        user = await here.account("bob")
        await here.service.names.set_trash_days(30, by=OPERATOR)
        await here.service.backups.set("operator", Plan("s3://company/git"), "")
        await here.service.restorations.begin(Restoration(), by=OPERATOR)
        token = (await shell.run("token create soon --user ada --days 3")).out
        await shell.run("repo list", token=token)
        said = await shell.run("doctor --json")
        found = [each for each in json.loads(said.out) if each["state"] != "ok"]
        checks = {each["check"] for each in found}
        assert checks >= {"replicas", "settings", "restored", "backup", "expiry"}

        page = await admin.reads("/-/cluster")
        reduced = await user.reads("/-/cluster")
        for each in found:
            assert each["detail"] in page
            assert each["detail"] not in reduced


@pytest.mark.long
async def test_a_silent_peer_is_a_problem(tmp_path):
    async with site(tmp_path, (A, B, C), heartbeat_s=0.5, suspect_after_s=1.5) as here:
        admin = await here.account("ada", admin=True)
        here.cluster.network.cut = {frozenset((A, C)), frozenset((B, C))}
        await until(lambda: C not in here.service.overview.heard, every_s=0.05)
        assert f"problem: ✗ this node cannot reach {C}" in await admin.reads("/-/cluster")

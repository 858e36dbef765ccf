"""What clients and operators see on a node whose clocks cannot decide."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.network import identities
from node.protocol.model.times import END_MS, Now
from node.records.access.rules import UNDECIDED_EXPIRY
from node.service.access import authorizer
from node.service.checks.clocks import clocks_agree
from node.service.records.access_edits import TokenRequest
from tests.support.asgi import ask
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import site, words
from tests.support.in_process.ssh_listener import WEB, ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.values.ssh import new_key
from tests.support.waiting import until

DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def uncached_time(monkeypatch):
    monkeypatch.setattr(authorizer, "NOW_S", 0)


async def test_every_front_end_answers_503_to_an_expiring_credential_and_serves_the_others(
    tmp_path,
):
    async with ssh_site(tmp_path) as here:
        made = here.site
        clock = here.site.cluster[A].runtime.env.clock
        browser = await made.account("ada")
        expiring = await made.service.edits.create_token(
            OPERATOR, TokenRequest("ada", "ci", None, 365, False)
        )
        await here.add_key("ada", "year", ends=str(expiring.token.ends))
        clock.bounds = lambda: Now.between(0, clock.own_ms(), END_MS)
        batch = json.dumps({"operation": "download", "objects": []}).encode()
        for method, path, body in (
            ("GET", f"/{WEB}.git/info/refs?service=git-upload-pack", b""),
            ("GET", f"/{WEB}.git/info/refs?service=git-receive-pack", b""),
            ("POST", f"/{WEB}.git/info/lfs/objects/batch", batch),
            ("GET", f"/{WEB}.git/info/lfs/locks", b""),
            ("GET", f"/repos/{WEB}", b""),
            ("GET", f"/api/v3/repos/{WEB}", b""),
            ("GET", "/api/v3/user", b""),
            ("GET", f"/{WEB}/archive/main.zip", b""),
        ):
            refused = 429 if body else 503  # git-lfs retries a batch only after 429
            for secret, status in ((expiring.secret, refused), (browser.token, 200)):
                headers = {
                    "Authorization": f"Bearer {secret}",
                    "Content-Type": "application/vnd.git-lfs+json",
                }
                answer = await ask(made.apps[A], method, path, body, headers)
                assert answer.status == status, (path, answer.body)
                assert (b"cannot tell the time" in answer.body) == (status != 200), (
                    path,
                    answer.body,
                )
                assert "www-authenticate" not in answer.headers
        for page in (
            await browser.get(f"/{WEB}"),
            await made.stranger().post("/-/sign-in", {"token": browser.token}),
        ):
            assert page.status == 503
            assert "set-cookie" not in page.headers
            assert "cannot tell the time" in words(page)
        assert (
            UNDECIDED_EXPIRY[1:]
            in (await here.git("ls-remote", here.url, key="year", ok=False)).err
        )
        assert here.tip in (await here.git("ls-remote", here.url)).out


async def test_doctor_names_the_clocks_that_keep_a_node_from_deciding(tmp_path):
    async with site(tmp_path, (A, B, C), access="open", heartbeat_s=0.05) as here:
        cluster = here.cluster

        async def checks():
            healths = {
                node: json.loads((await ask(here.apps[node], "GET", "/health")).body)
                for node in (A, B)
            }
            return clocks_agree(
                {
                    ClusterNode(node, 0, Path()): {"health": health}
                    for node, health in healths.items()
                }
            )

        assert await checks() == []
        await cluster[C].release().stop()
        cluster.network.down.add(C)
        for node in (A, B):
            cluster[node].runtime.env.clock._readings.pop(C)  # as after a restart
        cluster[B].clock.ahead_ms = 500 * DAY_MS
        await until(
            lambda: not any(cluster[node].runtime.env.clock.bounds().agreed for node in (A, B)),
            60,
            every_s=0.02,
        )
        (check,) = await checks()
        assert check.detail.startswith(f"{A}, {B} cannot tell the time")
        assert f"{B} is 500 days ahead of {A}; {A} does not hear {C}" in check.detail
        assert check.fix == (
            f"start {C}, or restore the connection; on each node's machine: "
            "timedatectl set-ntp true"
        )


@pytest.mark.parametrize(
    ("days", "detail"),
    [
        ((0, 0), "only to cluster admins"),
        ((0, 500), "cannot tell the time"),
        (None, "cannot tell the time"),
        ((-500, -500), "this machine's clock is 500 days ahead of"),
    ],
)
async def test_doctor_blames_the_clocks_if_they_can_have_hidden_a_nodes_details(
    tmp_path, days, detail
):
    async with site(tmp_path) as here:
        now_ms = int(1000 * datetime.now(UTC).timestamp())
        earliest_ms, latest_ms = (now_ms + each * DAY_MS for each in days) if days else (0, END_MS)
        here.cluster[A].runtime.env.clock.bounds = lambda: Now.between(
            earliest_ms, now_ms, latest_ms
        )
        health = json.loads((await ask(here.apps[A], "GET", "/health")).body)
        (check,) = identities({ClusterNode(A, 0, Path()): {"health": health}})
        assert detail in check.detail
        assert ("token" in check.fix) == (days == (0, 0))


async def test_the_last_day_of_a_key_is_counted_from_the_clusters_time(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        # This clock is years behind the one that the command reads.
        clock = here.cluster[A].runtime.env.clock
        (tmp_path / "key.pub").write_text(new_key(tmp_path / "laptop"))
        ends = str(clock.bounds().earliest.date() + timedelta(days=30))
        ran = await shell.run(f"key add {tmp_path}/key.pub --days 30 --json")
        assert json.loads(ran.out)["ends"] == ends
        clock.bounds = lambda: Now.between(0, clock.own_ms(), END_MS)
        assert (
            "no key was added"
            in (await shell.run(f"key add {tmp_path}/key.pub --days 30", code=1)).err
        )

"""A request that waits at a node that is cut off gains nothing from a right that was revoked
meanwhile."""

import asyncio
import json
from contextlib import asynccontextmanager
from unittest.mock import Mock

from api.git.pkt import FLUSH_PKT, pkt
from node.cluster.peers.outages import Patience
from tests.support.asgi import ask
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import site
from tests.support.values.access import group, user
from tests.support.waiting import until

SETTINGS = {"access_max_age_s": 6, "outage_wait_s": 45}
PUBLIC = "acme/public"
LS_REFS = pkt(b"command=ls-refs") + FLUSH_PKT
LFS_BATCH = json.dumps({"operation": "download", "objects": [{"oid": "0" * 64, "size": 1}]})
V2 = {"Content-Type": "application/x-git-upload-pack-request", "Git-Protocol": "version=2"}
LFS = {"Content-Type": "application/vnd.git-lfs+json"}

# Each read has its status for a client without a role.
READS = [
    (404, "GET", f"/{WEB}.git/info/refs?service=git-upload-pack", b"", {}),
    (404, "GET", f"/{WEB}.git/info/refs?service=git-receive-pack", b"", {}),
    (404, "POST", f"/{WEB}.git/git-upload-pack", LS_REFS, V2),
    (404, "POST", f"/{WEB}.git/info/lfs/objects/batch", LFS_BATCH.encode(), LFS),
    (404, "GET", f"/{WEB}.git/info/lfs/locks", b"", {}),
    (404, "GET", f"/repos/{WEB}/refs", b"", {}),
    (404, "GET", f"/repos/{WEB}/search?q=secret", b"", {}),
    (404, "GET", f"/api/v3/repos/{WEB}/commits/main", b"", {}),
    (403, "GET", f"/repos/{PUBLIC}/history", b"", {}),
    (403, "GET", f"/repos/{PUBLIC}/reflog", b"", {}),
]


async def furnish(here):
    """Returns the first commit of ``WEB``, once every node has it."""
    people = {name: user(name) for name in ("ada", "bob", "carol")}
    await here.edit(people | {"acme": group(ada="admin", bob="write", carol="write")})
    await here.create(PUBLIC, {"a": "1"}, public=True)
    commit = await here.create(WEB, {"a": "1"})
    await Api(here, C, "bob-all").get("commits/main")
    return commit


@asynccontextmanager
async def cut_off(here):
    """Cuts C off during the block, and until its access records are too old."""
    access = here.cluster[C].service.access
    await access.refresh()
    links = {frozenset((C, other)) for other in (A, B)}
    here.cluster.network.cut |= links
    yield
    await until(lambda: not access.known, every_s=0.05)
    here.cluster.network.cut -= links


def start(request):
    """Starts a request that waits through a short outage, as on a real server."""

    async def patiently():
        with Patience():
            return await request

    return asyncio.create_task(patiently())


def start_reads(here, token):
    shown = {"Authorization": f"Bearer {token}"}
    return {
        path: start(ask(here.apps[C], method, path, body, headers | shown))
        for _, method, path, body, headers in READS
    }


async def statuses_of(reads):
    return {path: (await task).status for path, task in reads.items()}


async def test_a_read_shows_nothing_that_was_pushed_after_a_revocation(tmp_path, monkeypatch):
    async with site(tmp_path, (A, B, C), **SETTINGS) as here:
        await furnish(here)
        reads = here.cluster[C].service.reads
        monkeypatch.setattr(reads, "read", Mock(wraps=reads.read))

        async with cut_off(here):
            of_bob = start_reads(here, "bob-all")
            of_carol = start_reads(here, "carol-all")
            # The node has admitted all of them by its old records.
            await until(lambda: reads.read.call_count >= 2 * len(READS), every_s=0.01)
            await here.edit({"acme": {"members": {"bob": None}}})
            await here.commit(WEB, {"a": "secret"})

        assert await statuses_of(of_carol) == dict.fromkeys(of_carol, 200)
        assert await statuses_of(of_bob) == {path: status for status, _, path, _, _ in READS}


async def test_a_status_does_not_count_for_a_group_that_its_reporter_has_left(tmp_path):
    async with site(tmp_path, (A, B, C), **SETTINGS) as here:
        first = await furnish(here)
        commit = await here.commit(WEB, {"a": "2"}, branch="topic", onto=first)
        rule = {"statuses": ["ci"], "reporters": ["qa"]}
        await here.edit({"qa": group(bob="read"), WEB: {"protect": {"refs/heads/main": rule}}})
        bob = Api(here, C, "bob-all")
        await bob.get("commits/topic")

        async with cut_off(here):
            await here.edit({"qa": {"members": {"bob": None}}})
            assert here.cluster[C].service.access.known
            status = {"context": "ci", "state": "success"}
            report = start(bob("POST", f"statuses/{commit}", status))
        await report

        ada = Api(here, A, "ada-all")
        refused = await ada("PATCH", "git/refs/heads/main", {"sha": commit}, 422)
        assert "ci is missing" in refused.json["message"]

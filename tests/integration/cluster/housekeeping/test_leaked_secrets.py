"""After ``repo sweep --now``, no cache serves a removed commit, and the command names the places
that may keep it."""

import asyncio
import json

from api.git.pkt import FLUSH_PKT, pkt_lines
from node.cli.client import hooks, outposts
from node.cli.client.errors import CommandError
from node.cluster.housekeeping import pack_scheduler
from node.cluster.replica import syncer
from node.common.ports.errors import FetchFailed
from node.protocol.model.names import RepositoryName
from node.records.catalog.backup_schedules import Plan
from node.service.read import cache_keys
from node.service.read.upload_pack import UploadPackRequest
from node.storage.git.packs import repacker
from node.storage.git.packs.obsolete_packs import DiskObsoletePacks
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A, B
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import user
from tests.support.waiting import until

APP = "ada/app"
NAME = RepositoryName.parse(APP)


async def ways_to_read(here, node, commit):
    """Returns the ways in which the node serves the commit."""
    paths = {
        "page": f"/{APP}/commit/{commit}",
        "raw": f"/{APP}/raw/{commit}/password",
        "archive": f"/{APP}/archive/{commit}.zip",
        "REST": f"/api/v3/repos/{APP}/commits/{commit}",
    }
    found = set()
    for way, path in paths.items():
        response = await here.stranger(node).get(path)
        if response.status == 200:
            found.add(way)

    body = pkt_lines(["command=fetch"]) + b"0001" + pkt_lines([f"want {commit}", "done"])
    wanted = UploadPackRequest(body + FLUSH_PKT, "version=2", body)
    register = await here.cluster.read(node, NAME)
    try:
        async for _ in here.cluster[node].service.fetches.upload_pack(register, wanted):
            pass
    except FetchFailed:
        return found
    return found | {"fetch"}


async def test_no_node_serves_a_swept_commit_from_a_cache(tmp_path, monkeypatch):
    monkeypatch.setattr(syncer, "SYNC_DELAY_S", 0.02)
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    monkeypatch.setattr(repacker, "NICE", 0)
    waiting = set()
    may_hide = asyncio.Event()

    async def wait_for_readers(self, name):
        waiting.add(self)
        await may_hide.wait()

    monkeypatch.setattr(DiskObsoletePacks, "wait_for_readers", wait_for_readers)
    async with site(tmp_path, (A, B), access="open", replaced_packs_keep_s=0.05) as here:
        first = await here.create(APP, {"a": "1"})
        leak = await here.commit(APP, {"password": "secret"})
        git("update-ref", "refs/heads/main", first, cwd=here.client(APP))
        await here.push(APP)
        await here.service.sweeps.start(NAME, by=OPERATOR, now=True, orphans=False)
        await until(lambda: len(waiting) == 2, every_s=0.02)
        for node in (A, A, B, B):  # only a repeated fetch is cached
            ways = await ways_to_read(here, node, leak)
            assert ways == {"page", "raw", "archive", "REST", "fetch"}

        may_hide.set()
        for node in (A, B):
            replica = await here.cluster[node].replica(NAME)
            async with asyncio.timeout(60):
                while not await replica.is_collected():  # noqa: ASYNC110
                    await asyncio.sleep(0.02)
            assert await ways_to_read(here, node, leak) == set()

        # Much later, a replica that is loaded during a repack doubts that it was collected.
        monkeypatch.setattr(cache_keys, "COLLECTING_S", 0.01)
        monkeypatch.setattr(replica.packs, "is_collected", lambda *_: asyncio.sleep(0, False))
        assert await ways_to_read(here, B, leak) == set()


async def test_a_sweep_names_the_remaining_copies_and_what_it_cannot_list(
    tmp_path, capsys, monkeypatch
):
    def refuse(url, name):
        raise CommandError("no majority")

    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.edit({"ada": user("ada")})
        await here.create(APP)
        await here.service.backups.set("operator", Plan("s3://company/git"), "")
        said = await shell.run(f"repo sweep {APP} --now --dry-run --json", token="ada-all")
        (hidden,) = json.loads(said.out)["remaining_copies"]
        assert hidden["advice"] == "ask a cluster admin"

        mirror = {"name": "offsite", "url": "https://example.org/{owner}/{name}.git"}
        monkeypatch.setattr(hooks, "listed_mirrors", lambda url, name: [mirror])
        monkeypatch.setattr(outposts, "listed", lambda *_: [{"region": "eu"}])
        said = await shell.run(f"repo sweep {APP} --now --yes")
        assert "the push mirror offsite at https://example.org/ada/app.git" in said.out
        assert "the outpost in eu" in said.out
        assert "the backups in s3://company/git" in said.out

        monkeypatch.setattr(hooks, "listed_mirrors", refuse)
        said = await shell.run(f"repo sweep {APP} --now --yes --wait 0")
        assert "any push mirrors: no majority" in said.out

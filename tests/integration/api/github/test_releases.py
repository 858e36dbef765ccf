"""Tests releases and their assets: API responses, permissions, quotas, web pages, maintenance, and
restoring from backup."""

import asyncio
import random
from hashlib import sha256
from unittest.mock import patch
from urllib.parse import quote

import pytest
from structlog.testing import capture_logs

from api.server.middleware import as_problem
from node.cluster.housekeeping import pack_scheduler
from node.cluster.membership.upgrade import UpgradeRefused
from node.cluster.moves import rebalancer
from node.cluster.replica import syncer
from node.common.ports.errors import (
    ArchiveRefused,
    EditRefused,
    QuotaExceeded,
    RepositoryIncomplete,
)
from node.protocol.model.lfs import LargeFile
from node.protocol.model.metadata_refs import RELEASES_REF, is_metadata
from node.protocol.model.names import RepositoryName
from node.service.metadata import chains, releases, trees
from node.service.read.reads import Consistency
from node.storage.git.packs import repacker
from tests.support.asgi import ask
from tests.support.github import WEB, Api, validate
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.git_node import git
from tests.support.in_process.operator_terminal import OperatorTerminal
from tests.support.in_process.outposts import world
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.waiting import until

BINARY = {"accept": "application/octet-stream"}


@pytest.mark.long
@pytest.mark.usefixtures("unpaced_queries")
async def test_a_release_is_drafted_published_edited_and_deleted(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        eve = await here.account("eve")
        await here.edit({"acme": {"kind": "group", "members": {"ada": "write", "eve": "read"}}})
        api = Api(here, token=ada.token)
        reader = Api(here, token=eve.token)
        tip = await here.create(WEB, {"NEWS": "1"}, protect={"refs/tags/stable/*": {"push": []}})
        assert "There are no releases" in await eve.reads(f"/{WEB}/releases")
        await api("GET", "releases/latest", status=404)

        notes = "## Fixes\nSee [the news](NEWS). <script>alert(1)</script>"
        draft = (
            await api("POST", "releases", {"tag_name": "app/v1", "body": notes, "draft": True}, 201)
        ).json
        one = f"releases/{draft['id']}"
        upload = f"/api/uploads/repos/{WEB}/{one}/assets?name=my%20app.html&label=App"
        await reader("POST", upload, b"<p>", 403, content_type="text/html")
        asset = (await api("POST", upload, b"<p>", 201, content_type="text/html")).json
        validate("Release", draft)
        validate("ReleaseAsset", asset)
        assert asset["name"] == "my.app.html"
        assert asset["size"] == 3
        assert asset["digest"] == f"sha256:{sha256(b'<p>').hexdigest()}"
        assert await reader.get("releases") == []
        assert await api.get("tags") == []
        for path in (
            one,
            f"{one}/assets",
            f"releases/assets/{asset['id']}",
            "releases/tags/app/v1",
        ):
            await reader("GET", path, status=404)
        download = f"/{WEB}/releases/download/untagged-{draft['id']}/my.app.html"
        assert [(await each.get(download)).status for each in (ada, eve)] == [200, 404]

        published = (await api("PATCH", one, {"draft": False, "name": "One"})).json
        validate("Release", published)
        assert (await api.get("git/ref/tags/app/v1"))["object"]["sha"] == tip
        for path in (one, "releases/latest", "releases/tags/app%2Fv1"):
            assert await reader.get(path) == published
        assert (await reader("GET", f"releases/assets/{asset['id']}", **BINARY)).body == b"<p>"
        for path in ("download/app/v1", "latest/download"):
            served = await eve.get(f"/{WEB}/releases/{path}/my.app.html")
            assert served.body == b"<p>"
            assert served.headers["content-type"] == "application/octet-stream"
        answer = await eve.get(f"/{WEB}/releases/latest")
        assert answer.headers["location"] == f"/{WEB}/releases/tag/app/v1"
        assert "One latest app/v1 · ada" in await eve.reads(f"/{WEB}/releases/tag/app/v1")
        page = (await eve.get(f"/{WEB}/releases")).body
        assert b'href="/acme/web/files/refs/tags/app/v1:NEWS"' in page
        assert b"<script>alert" not in page

        for tag, more in ("v2-rc", {"prerelease": True}), ("v0", {"make_latest": "false"}):
            last = (
                await api(
                    "POST", "releases", {"tag_name": tag, "target_commitish": tip, **more}, 201
                )
            ).json
            assert (await api.get("releases/latest"))["tag_name"] == "app/v1"
        await api("PATCH", f"releases/{last['id']}", {"make_latest": "true"})
        assert (await api.get("releases/latest"))["tag_name"] == "v0"
        assert [each["tag_name"] for each in await reader.get("releases")] == [
            "v0",
            "v2-rc",
            "app/v1",
        ]

        for path, body, status, said in (
            ("releases", {"tag_name": "v0"}, 422, "already_exists"),
            ("releases", {"name": "x"}, 422, "tag_name"),
            ("releases", {"tag_name": "a..b"}, 422, "ref name"),
            ("releases", {"tag_name": "v3", "target_commitish": "absent"}, 422, "target_commitish"),
            ("releases", {"tag_name": "v3", "generate_release_notes": True}, 422, "generate"),
            ("releases", {"tag_name": "stable/1", "draft": True}, 403, "protected"),
            (f"{one}/assets?name=my.app.html", b"x", 422, "already_exists"),
            (f"{one}/assets?name=..", b"x", 422, "name"),
            (f"{one}/assets?name=empty", b"", 411, "Content-Length"),
        ):
            assert said in (await api("POST", path, body, status)).body.decode()
        assert len(await api.get("tags")) == 3

        await here.edit({WEB: {"quota_bytes": 1}})
        await api("POST", f"{one}/assets?name=more", b"more", 413)
        await api("POST", f"statuses/{tip}", {"state": "success"}, 413)
        await api("DELETE", f"releases/{last['id']}", status=204)
        await here.edit({WEB: {"quota_bytes": None}})
        assert [(each["name"], each["label"]) for each in await api.get(f"{one}/assets")] == [
            ("my.app.html", "App")
        ]
        await api("DELETE", f"releases/assets/{asset['id']}", status=204)
        assert [each["assets"] for each in await api.get("releases")] == [[], []]

        await here.create("acme/empty")
        await api(
            "POST", "/api/v3/repos/acme/empty/releases", {"tag_name": "v1", "draft": True}, 422
        )
        fork = RepositoryName.parse("acme/fork")
        await here.service.forks.fork(RepositoryName.parse(WEB), fork, by=OPERATOR, key=None)
        assert await api.get("/api/v3/repos/acme/fork/releases") == []


@pytest.mark.long
@pytest.mark.usefixtures("unpaced_queries")
async def test_statuses_and_releases_survive_maintenance_and_a_restore(
    tmp_path, capsys, monkeypatch
):
    for module, name in (syncer, "SYNC_DELAY_S"), (pack_scheduler, "TICK_S"):
        monkeypatch.setattr(module, name, 0.02)
    monkeypatch.setattr(repacker, "NICE", 0)
    monkeypatch.setattr(rebalancer, "PASS_S", 0.2)
    monkeypatch.setattr("node.protocol.messages.INLINE_PACK_BYTES_MAX", 64 * 1024)
    # The notes exceed the inline pack limit.
    content = random.randbytes(300_000)
    notes = random.randbytes(60_000).hex()
    with capture_logs():
        async with forwarding_site(tmp_path, replaced_packs_keep_s=0.05) as here:
            tip = await here.create(WEB, {"a": "1"})
            outsider, (first, _, leaver) = await here.places(WEB)
            shell = OperatorTerminal(
                here, outsider, (await here.account("ada", admin=True)).token, capsys
            )
            api = Api(here, outsider, shell.token)
            status = (await api("POST", f"statuses/{tip}", {"state": "success"}, 201)).json
            release = (await api("POST", "releases", {"tag_name": "v1", "body": notes}, 201)).json
            kept, deleted = [
                (await api("POST", f"releases/{release['id']}/assets?name={name}", body, 201)).json[
                    "id"
                ]
                for name, body in (("kept", content), ("deleted", b"secret"))
            ]
            await api("DELETE", f"releases/assets/{deleted}", status=204)

            async def check(name):
                path = f"/api/v3/repos/{name}"
                assert [each["id"] for each in await api.get(f"{path}/commits/main/statuses")] == [
                    status["id"]
                ]
                found = await api.get(f"{path}/releases/tags/v1")
                assert found["body"] == notes
                assert [each["id"] for each in found["assets"]] == [kept]
                assert (
                    await api("GET", f"{path}/releases/assets/{kept}", **BINARY)
                ).body == content

            await here.cluster.drain(leaver, first)
            await here.cluster.rebalanced(first, 60)
            assert (await here.places(WEB))[0] == leaver
            await check(WEB)
            await shell.run(f"repo rename {WEB} acme/shop")
            await shell.run("repo sweep acme/shop --now --yes")
            service = here.cluster[outsider].service
            register = await service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)
            assert list(register.files) == [sha256(content).hexdigest()]
            service.metadata.loader._cache.clear()
            await check("acme/shop")

            await shell.run(f"backup {tmp_path / 'saved'}")
            for _ in range(2):
                await shell.run(f"restore {tmp_path / 'saved'} --only acme/shop --as acme/back")
            for node in here.cluster.nodes:
                here.cluster[node].service.metadata.loader._cache.clear()
            await check("acme/back")
            await api("POST", f"/api/v3/repos/acme/back/statuses/{tip}", {"state": "failure"}, 201)


@pytest.mark.long
async def test_an_outpost_forwards_statuses_and_releases_to_the_home_region(tmp_path, monkeypatch):
    monkeypatch.setattr("api.shared.releases.TAG_POLLS", 1)
    async with world(tmp_path) as regions:
        await regions.add_outpost()
        await regions.equal("eu")
        api = Api(regions.site, regions.nodes("eu")[0], regions.tokens["bob"])
        await api("POST", f"statuses/{regions.first}", {"state": "success"}, 201)
        assert (await api.get("commits/main/status"))["state"] == "success"
        await api("POST", "releases", {"tag_name": "v1"}, 409)
        await api("POST", "git/refs", {"ref": "refs/tags/v1", "sha": regions.first}, 201)
        await until(lambda: "refs/tags/v1" in regions.refs(), 40, 0.02)
        await api("POST", "releases", {"tag_name": "v1"}, 201)
        await regions.equal("eu")
        assert [
            sum(map(is_metadata, regions.register(region).refs)) for region in ("us", "eu")
        ] == [2, 0]


async def register_of(here):
    return await here.service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)


@pytest.mark.long
async def test_a_release_and_its_tag_are_one_change_and_a_refusal_changes_nothing(
    tmp_path, monkeypatch
):
    program = tmp_path / "pre-receive"
    seen = tmp_path / "seen"
    program.write_text(
        f"#!/bin/sh\ncut -d' ' -f3 >{seen}\n"
        f"! grep -e bad -e heads/main {seen} || [ ! -e {seen}.strict ]\n"
    )
    program.chmod(0o755)
    async with site(tmp_path, pre_receive=program) as here:
        api = Api(here, token=(await here.account("ada", admin=True)).token)
        await here.edit({"acme": {"kind": "group"}})
        await here.create(WEB, {"a": "1"})
        (tmp_path / "seen.strict").touch()
        version = (await register_of(here)).position.version
        with_notes = await api("POST", "releases", {"tag_name": "v1", "body": "long notes"}, 201)
        one = f"releases/{with_notes.json['id']}"
        register = await register_of(here)
        assert register.position.version == version + 1
        assert seen.read_text() == "refs/tags/v1\n"
        history = await api("GET", f"/repos/{WEB}/history?since={version}")
        (request,) = history.json["changes"][-1]["requests"]
        assert [each["ref"] for each in request["updates"]] == ["refs/tags/v1"]
        assert request["update_count"] == 1
        assert register.refs[RELEASES_REF].oid.encode() not in history.body

        async def refused(status, said, path, body):
            before = (await register_of(here)).position
            assert said in (await api("POST", path, body, status)).json["message"]
            assert (await register_of(here)).position == before

        await refused(422, "refs/tags/bad", "releases", {"tag_name": "bad"})
        await refused(422, "'refs/tags/v1' exists", "releases", {"tag_name": "v1/below"})
        with monkeypatch.context() as full:
            full.setattr(releases, "TEXT_BYTES_MAX", 1)
            await refused(422, "exceed the limit", "releases", {"tag_name": "v2"})
            await refused(422, "exceed the limit", f"{one}/assets?name=a", b"a")
            await api("PATCH", one, {"body": "notes"})
        used_bytes = (await api.get(f"/repos/{WEB}/quota"))["used_bytes"]
        await here.edit({WEB: {"quota_bytes": used_bytes + 500}})
        await refused(413, "exceeded", "releases", {"tag_name": "v2"})
        await refused(413, "exceeded", f"{one}/assets?name=a", b"the file alone would fit")
        edits = {"body": "much longer notes"}, {"body": "n"}, {"name": "a new title for it"}
        statuses = [413, 200, 413]
        await asyncio.gather(
            *(api("PATCH", one, body, status) for body, status in zip(edits, statuses, strict=True))
        )
        await here.edit({WEB: {"quota_bytes": None}})

        path = f"/api/v3/repos/{WEB}/{one}/assets?name=a"
        answers = await asyncio.gather(
            *(ask(api.app, "POST", path, body, api.headers) for body in (b"1", b"2"))
        )
        assert sorted(each.status for each in answers) == [201, 422]
        assert len((await register_of(here)).files) == 1

        await api("POST", "/api/v3/orgs/acme/repos", {"name": "hooked", "auto_init": True}, 422)
        await here.edit({"acme": {"quota_bytes": 1}})
        await api("POST", "/api/v3/orgs/acme/repos", {"name": "full", "auto_init": True}, 413)
        with patch("node.records.access.edit.RECORD_BYTES_MAX", 0):
            await api(
                "POST",
                "/api/v3/orgs/acme/repos",
                {"name": "described", "description": "One byte too many"},
                422,
            )
        for name in "hooked", "full", "described":
            await api("GET", f"/api/v3/repos/acme/{name}", status=404)


async def test_assets_keep_their_names(tmp_path):
    names = {
        "説明.pdf": "",
        "Gro\u0308ßen.csv": "",
        "हिन्दी.txt": "",
        "a\u202efdp.exe": "a.fdp.exe",
        '../\u3164"\u0301b\\': "b",
    }
    names |= {
        "\u0646\u0631\u0645\u200c\u0627\u0641\u0632\u0627\u0631.zip": "",
        "app\u200d.zip": "app.zip",
    }
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        await here.create(WEB, {"a": "1"})
        number = (await api("POST", "releases", {"tag_name": "v1"}, 201)).json["id"]
        for given, stored in names.items():
            asset = (
                await api(
                    "POST", f"releases/{number}/assets?name={quote(given)}", given.encode(), 201
                )
            ).json
            assert asset["name"] == (stored or given)
            served = await here.stranger().get(
                f"/{WEB}/releases/download/v1/{quote(asset['name'])}"
            )
            assert served.body == given.encode()
            assert served.headers["content-disposition"].isascii()
        await api("POST", f"releases/{number}/assets?name={quote('語' * 86)}", b"x", 422)


def as_log(builder, tip, old, new):
    """Writes a release as 0.4.0 did."""
    files = [LargeFile(asset.sha256, asset.size_bytes) for asset in new.assets]
    return builder.commit(*chains.appended(tip, releases.encoded([new])), files)


@pytest.mark.long
@pytest.mark.parametrize("is_full", [False, True])
async def test_a_log_of_releases_is_read_and_becomes_a_tree_at_its_next_write(tmp_path, is_full):
    async def is_tree():
        tips = await here.service.metadata.loader.tips(await register_of(here), [RELEASES_REF])
        return trees.is_folder(tips[RELEASES_REF])

    async with site(tmp_path) as here:
        api = Api(here, token=(await here.account("ada", admin=True)).token)
        await here.create(WEB, {"a": "1"})
        with patch.object(releases, "written", as_log):
            for tag in ("v1", "v2"):
                made = await api("POST", "releases", {"tag_name": tag, "body": tag}, 201)
                await api("POST", f"releases/{made.json['id']}/assets?name=a", tag.encode(), 201)
        here.service.metadata.loader._cache.clear()
        newer, older = await api.get("releases")
        assert [each["body"] for each in (newer, older)] == ["v2", "v1"]
        assert not await is_tree()

        if is_full:
            await here.edit({WEB: {"quota_bytes": 1}})
            await api("PATCH", f"releases/{older['id']}", {"body": "longer notes"}, 413)
        await api("DELETE", f"releases/{newer['id']}", status=204)
        here.service.metadata.loader._cache.clear()
        assert await is_tree()
        assert await api.get("releases") == [older]
        asset = await api("GET", f"releases/assets/{older['assets'][0]['id']}", **BINARY)
        assert asset.body == b"v1"
        folder = await here.service.contents.folder(await register_of(here))
        git("fsck", "--strict", cwd=folder.path)


@pytest.mark.parametrize(
    "kind", [ArchiveRefused, EditRefused, QuotaExceeded, RepositoryIncomplete, UpgradeRefused]
)
def test_a_refusal_that_no_retry_cures_is_a_client_error(kind):
    assert 400 <= as_problem(kind("refused")).kind.status < 500

"""Tests how ``repo import --all`` copies releases, with a real node and mock APIs in the shapes
that the hosts document."""

import json
import os
from hashlib import sha256
from urllib.parse import quote

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.progress import Progress
from node.cli.importing.hosts.api import TRIES, SourceApi
from node.cli.importing.hosts.mover import Mover
from node.cli.importing.hosts.releases.download import PIECE_BYTES, Download
from node.cli.importing.hosts.releases.model import File
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.source_host import Waits, migration
from tests.support.github import WEB, Api, validate

pytestmark = pytest.mark.slow

CREATED = "2020-01-02T03:04:05Z"
PUBLISHED = "2021-06-07T08:09:10Z"
SECRET = "0123456789abcdef" * 2
BINARY = "application/octet-stream"


class GitHub:
    """The releases of ``acme/web`` on both sides."""

    def __init__(self, move, *tags, **fields):
        self.move = move
        self.releases = []
        self.api = Api(move.here, token=move.shell.token)
        self.work = move.add("web", **fields)
        for tag in tags:
            self.work.git("tag", tag)
        move.answer("web", "/releases", self.releases)

    def release(self, number, tag, *assets, **fields):
        times = {"created_at": CREATED, "published_at": None if fields.get("draft") else PUBLISHED}
        made = {
            "id": number,
            "tag_name": tag,
            "body": "Notes",
            "author": {"login": "mona"},
            "assets": list(assets),
        }
        made = made | times | fields
        self.releases.insert(0, made)
        return made

    def asset(self, number, name, content, **fields):
        self.move.answer("web", f"/releases/assets/{number}", content)
        return {
            "id": number,
            "name": name,
            "size": len(content),
            "created_at": CREATED,
            "uploader": {"login": "ci"},
            **fields,
        }

    async def here(self):
        return {each["tag_name"]: each for each in await self.api.get("releases")}

    async def files(self):
        return {
            f"{tag}/{asset['name']}": (
                await self.api("GET", f"releases/assets/{asset['id']}", accept=BINARY)
            ).body
            for tag, release in (await self.here()).items()
            for asset in release["assets"]
        }

    async def version(self):
        return (await self.api.get(f"/repos/{WEB}"))["version"]


@pytest.mark.long
async def test_releases_arrive_with_their_dates_authors_and_files_and_follow_the_source(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:
        hub = GitHub(move, "v1", "v2", archived=True)
        odd = (
            hub.asset(2, "my app", b"odd"),
            hub.asset(3, "empty", b""),
            hub.asset(4, "half", b"x", state="starter"),
        )
        one = hub.release(
            1,
            "v1",
            hub.asset(1, "app", b"one", digest=f"sha256:{sha256(b'one').hexdigest()}"),
            *odd,
        )
        two = hub.release(2, "v2", published_at="2022-01-01T00:00:00Z")
        draft = hub.release(3, "v3", hub.asset(5, "app", b"three"), draft=True, prerelease=True)
        hub.release(4, "tagless")
        move.answer("web", "/releases/latest", one)
        assert await move.run() == {"web": "imported"}
        here = await hub.here()
        validate("Release", list(here.values()))
        assert [here["v1"][key] for key in ("created_at", "published_at", "body")] == [
            CREATED,
            PUBLISHED,
            "Notes",
        ]
        assert here["v1"]["author"]["login"] == "mona"
        assert here["v1"]["assets"][0]["uploader"]["login"] == "ci"
        assert here["v3"]["draft"] is True
        assert here["v3"]["prerelease"] is True
        assert here["tagless"]["tag_missing"] is True
        assert (await hub.api.get("releases/latest"))["tag_name"] == "v1"
        assert {each["name"] for each in await hub.api.get("tags")} == {"v1", "v2"}
        assert await hub.files() == {"v1/app": b"one", "v1/my.app": b"odd", "v3/app": b"three"}
        assert move.result["left_behind"]["release_files"]["count"] == 2

        version = await hub.version()
        move.host.asked = []
        assert await move.run("--update --prune") == {"web": "unchanged"}
        assert await hub.version() == version
        assert not any("/assets/" in each.path for each in move.host.asked)

        one |= {"body": "Better", "assets": [hub.asset(6, "app", b"uno")]}
        draft |= {
            "tag_name": "v3.0",
            "draft": False,
            "prerelease": False,
            "published_at": PUBLISHED,
        }
        hub.work.git("tag", "v3.0")
        hub.releases.remove(two)
        move.answer("web", "/releases/latest", draft)
        assert await move.run("--update") == {"web": "updated"}
        assert (await hub.here())["v1"]["body"] == "Better"
        assert (await hub.api.get("releases/latest"))["tag_name"] == "v3.0"
        assert await hub.files() == {"v1/app": b"uno", "v1/my.app": b"odd", "v3.0/app": b"three"}
        compared = move.found["web"]["comparison"]
        assert compared["releases"]["only_here"] == ["v2"]
        assert compared["release_files"]["only_here"] == ["v1/my.app"]

        version = await hub.version()
        shown = await move.shell.run(
            f"repo import --all {move.host.url}/acme --update --prune --dry-run --json"
        )
        losses = json.loads(shown.out)["losses"][WEB]
        assert losses == [
            "deletes the release v2 with 0 files",
            "deletes the release file v1/my.app",
        ]
        assert await hub.version() == version

        assert await move.run("--update --prune") == {"web": "updated"}
        assert (await hub.here()).keys() == {"v1", "v3.0", "tagless"}
        assert len(await hub.files()) == 2
        assert (await move.records())[WEB] == {"archived": True}


@pytest.mark.long
async def test_only_pruning_overwrites_what_was_made_or_edited_here(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:
        hub = GitHub(move, "v1", "v2", "ours", permissions={"push": True})
        one = hub.release(1, "v1")
        draft = hub.release(2, "hidden", draft=True)
        await move.run()
        path = f"releases/{(await hub.here())['v1']['id']}"
        await hub.api("PATCH", path, {"body": "Edited"})
        await hub.api("POST", f"{path}/assets?name=app", b"ours")
        for tag in ("v2", "ours"):
            await hub.api("POST", "releases", {"tag_name": tag, "body": "Made here"})
        one["assets"].append(hub.asset(1, "app", b"them"))
        hub.release(3, "v2", hub.asset(2, "app", b"two"))
        hub.releases.remove(draft)
        version = await hub.version()
        assert await move.run("--update", code=1) == {"web": "differs"}
        assert move.found["web"]["problem"].split()[-3:] == ["v1", "v1/app", "v2"]
        assert await hub.version() == version

        assert await move.run("--update --prune") == {"web": "updated"}
        bodies = {tag: each["body"] for tag, each in (await hub.here()).items()}
        assert bodies == {"v1": "Notes", "v2": "Notes", "hidden": "Notes", "ours": "Made here"}
        assert await hub.files() == {"v1/app": b"them", "v2/app": b"two"}
        hub.release(4, "shown", draft=True)
        await move.run("--update --prune")
        assert (await hub.here()).keys() == {"v1", "v2", "shown", "ours"}


@pytest.mark.long
async def test_a_file_that_cannot_be_copied_is_an_error_and_nothing_is_lost(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "github", lfs_file_bytes_max=2**20) as move:
        hub = GitHub(move, "v1")
        one = hub.release(1, "v1", hub.asset(1, "app", b"old"), hub.asset(2, "obsolete", b"old"))
        await move.run()

        async def fails(asset, said):
            one["assets"] = [asset]
            assert await move.run("--update --prune", code=1) == {"web": "failed"}
            assert said in move.found["web"]["problem"]
            assert await hub.files() == {"v1/app": b"old", "v1/obsolete": b"old"}

        await fails(hub.asset(3, "app", b"new", size=2**20 + 1), "raise lfs_file_bytes_max")
        await fails(hub.asset(4, "app", b"new", digest=f"sha256:{'0' * 64}"), "checksum")
        await move.here.edit({WEB: {"quota_bytes": 1}})
        await fails(hub.asset(5, "app", b"new"), "Quota exceeded")
        await move.here.edit({WEB: {"quota_bytes": None}})
        move.answer("web", "/releases", {"message": "Resource not accessible"}, 403)
        await fails(hub.asset(5, "app", b"new"), "HTTP 403")
        move.answer("web", "/releases", hub.releases)
        await fails({"id": 6, "name": "lost", "size": 3}, "--missing-files")
        one["assets"].append(hub.asset(5, "app", b"new"))
        assert await move.run("--update --prune --missing-files") == {"web": "updated"}
        assert await hub.files() == {"v1/app": b"new"}


@pytest.mark.long
async def test_if_the_source_lists_only_its_newest_releases_they_are_copied_and_none_is_pruned(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:
        hub = GitHub(move, "v1", "v2")
        hub.release(1, "v1")
        await move.run()
        move.answer("web", "/releases", [hub.release(2, "v2")], Link='</x?page=2>; rel="next"')
        move.answer(
            "web",
            "/releases?page=2",
            {"message": "Only the first 1000 results are available."},
            422,
        )
        assert await move.run("--update --prune", code=1) == {"web": "failed"}
        assert "only the newest 1;" in move.found["web"]["problem"]
        assert (await hub.here()).keys() == {"v1", "v2"}


@pytest.mark.long
async def test_the_final_comparison_detects_a_new_release(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:
        hub = GitHub(move, "v1")
        run = Mover.run
        monkeypatch.setattr(
            Mover,
            "run",
            lambda *given: (run(*given), hub.release(1, "v1", hub.asset(1, "app", b"x"))),
        )
        assert await move.run(code=1) == {"web": "differs"}
        assert move.found["web"]["comparison"]["release_files"]["differing"] == ["v1/app"]


@pytest.mark.long
async def test_only_an_admin_states_an_origin_and_a_wrong_digest_replaces_nothing(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:
        hub = GitHub(move, "v1")
        ada = await move.here.account("ada")
        hub.release(1, "v1", hub.asset(1, "app", b"one"))
        await move.run()
        await move.here.edit({WEB: {"grants": {"ada": "write"}}})
        writer = Api(move.here, token=ada.token)
        release = (await hub.here())["v1"]
        imported = {"id": "1", "version": "1", "author": "root"}
        path = f"releases/{release['id']}"
        await writer("PATCH", path, {"imported": imported}, 403)
        await writer(
            "POST", f"{path}/assets?name=x&imported={quote(json.dumps(imported))}", b"x", 403
        )
        await hub.api("POST", f"{path}/assets?name=x&imported=1", b"x", 422)
        await writer(
            "POST",
            f"{path}/assets?name=app&replaces={release['assets'][0]['id']}&digest=sha256:0",
            b"x",
            422,
        )
        assert await hub.files() == {"v1/app": b"one"}
        assert "mona (imported)" in await ada.reads(f"/{WEB}/releases")


@pytest.mark.long
async def test_only_links_to_the_files_of_the_same_gitlab_project_are_fetched(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "gitlab") as move:
        with answering(Server()) as other:
            hub = GitHub(
                move,
                "v1",
                id=7,
                anonymous=True,
                visibility="public",
                package_registry_access_level="private",
            )
            api = f"{move.host.url}/api/v4/projects"
            fetched = [
                f"{api}/7/packages/generic/app/1.0/app.zip",
                f"{move.host.url}/acme/web/-/jobs/9/artifacts/raw/a/log",
            ]
            kept = [
                f"{other.url}/acme/web/uploads/{SECRET}/x",
                f"{api}/8/packages/generic/a/1/b",
                f"{api}/7/variables",
            ]
            kept.append(f"{api}/7/packages/generic/a/1/%2e%2e/%2e%2e/%2e%2e/%2e%2e/variables")
            links = [
                {"id": number, "name": f"[{number}]", "url": url}
                for number, url in enumerate(fetched + kept)
            ]
            notes = f"[Manual](/uploads/{SECRET}/manual.pdf)"
            release = {
                "tag_name": "v1",
                "description": notes,
                "created_at": "2019-01-03T01:56:19.539Z",
            }
            hub.releases.append(
                release
                | {
                    "released_at": PUBLISHED,
                    "author": {"username": "ada"},
                    "assets": {"links": links},
                }
            )
            move.answer("web", f"/uploads/{SECRET}/manual.pdf", b"manual")
            move.answer("web", "/jobs/9/artifacts/a/log", b"log")
            move.answer("web", "/packages", [{"id": 1, "name": "app", "version": "1.0"}])
            stored = []
            move.answer("web", "/packages/1/package_files", stored)
            for content in (b"old", b"new"):
                checksum = sha256(content).hexdigest()
                stored.append(
                    {"id": len(stored), "file_name": "app.zip", "size": 3, "file_sha256": checksum}
                )
                move.answer("web", "/packages/generic/app/1.0/app.zip", content)
                await move.run("--update")
                assert await hub.files() == {
                    "v1/app.zip": content,
                    "v1/log": b"log",
                    "v1/manual.pdf": b"manual",
                }
        copied = (await hub.here())["v1"]
        assert all(f"(<{url}>)" in copied["body"] for url in kept)
        assert copied["published_at"] == PUBLISHED
        assert move.result["left_behind"]["linked_files"]["count"] == 4
        assert not other.asked
        assert not any("variables" in each.path or "/8/" in each.path for each in move.host.asked)
        assert not (await move.records()).get(WEB, {}).get("public")


@pytest.mark.long
async def test_a_gitlab_project_stays_private_if_a_job_hides_its_artifacts(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "gitlab") as move:
        hub = GitHub(move, "v1", id=7, anonymous=True, visibility="public")
        answer = move.host.otherwise
        move.host.otherwise = lambda it: (
            (403, {}, {})
            if "/jobs/" in it.path and "Authorization" not in it.headers
            else answer(it)
        )
        link = {"name": "log", "url": f"{move.host.url}/acme/web/-/jobs/9/artifacts/raw/log"}
        notes = (
            f'<img src="/-/project/7/uploads/{SECRET}/a.png"> See '
            f"{move.host.url}/acme/web/uploads/{SECRET}/b.pdf."
        )
        notes += f" ![Of another project](/-/project/8/uploads/{SECRET}/c.png)"
        hub.releases.append({"tag_name": "v1", "description": notes, "assets": {"links": [link]}})
        for path in (
            "/jobs/9/artifacts/log",
            f"/uploads/{SECRET}/a.png",
            f"/uploads/{SECRET}/b.pdf",
        ):
            move.answer("web", path, b"content")
        await move.run()
        assert (await hub.files()).keys() == {"v1/log", "v1/a.png", "v1/b.pdf"}
        assert not (await move.records()).get(WEB, {}).get("public")


def download(url, content, folder):
    file = File("app", url, "1", len(content), sha256(content).hexdigest())
    return Download(
        SourceApi("secret", Recorder(), Waits()), file, folder, 2**30, Progress(Recorder())
    )


def test_the_token_does_not_follow_a_redirect_to_another_host_or_back(tmp_path):
    with answering(Server()) as host, answering(Server()) as storage:
        host.answer("GET /asset", 302, b"", Location="/moved")
        host.answer("GET /moved", 302, b"", Location=f"{storage.url}/signed")
        storage.answer("GET /signed", 302, b"", Location=f"{host.url}/back")
        host.answer("GET /back", 200, b"content")
        download(f"{host.url}/asset", b"content", tmp_path).run()
        assert ["Authorization" in each.headers for each in host.asked + storage.asked] == [
            True,
            True,
            False,
            False,
        ]
        host.answer("GET /asset", 302, b"", Location=f"file://{tmp_path}")
        with pytest.raises(CommandError, match="redirects to an invalid"):
            download(f"{host.url}/asset", b"content", tmp_path).run()


@pytest.mark.parametrize("has_ranges", [True, False])
def test_an_interrupted_download_continues_in_the_next_run(tmp_path, has_ranges):
    content = os.urandom(2 * PIECE_BYTES)

    def answer(asked):
        if len(host.asked) == 1:
            return 200, content[: PIECE_BYTES + 9], {"Content-Length": str(len(content))}
        if len(host.asked) <= TRIES:
            return 503, b"", {}
        assert asked.headers["Range"] == f"bytes={PIECE_BYTES - 1}-"
        rest = {"Content-Range": f"bytes {PIECE_BYTES - 1}-{len(content) - 1}/{len(content)}"}
        return (206, content[PIECE_BYTES - 1 :], rest) if has_ranges else (200, content, {})

    with answering(Server(otherwise=answer)) as host:
        with pytest.raises(CommandError, match="try again later"):
            download(host.url, content, tmp_path).run()
        assert download(host.url, content, tmp_path).run() == sha256(content).hexdigest()
        assert len(host.asked) == TRIES + 1

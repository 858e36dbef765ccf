"""No interface shows the content of a repository that is half restored."""

import json
import os

from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.names import RepositoryName
from node.service.write.command import Command
from tests.support.asgi import ask
from tests.support.in_process.runtime import OPERATOR, A, push_to
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.values.git import pack_of
from tests.support.values.ssh import need

WEB = "ada/web"
FILE = "a" * 64
PAGES = (
    "",
    "/files/main/a",
    "/raw/main/a",
    "/log",
    "/commit/main",
    "/commit/main.patch",
    "/refs",
    "/archive/main.zip",
)
GITHUB = (
    "branches",
    "tags",
    "commits",
    "contents/a",
    "git/refs",
    "git/trees/main",
    "tarball/main",
    "compare/main...main",
)
CONTENT = (
    *(f"/api/v3/repos/{WEB}/{path}" for path in GITHUB),
    f"/repos/{WEB}/refs",
    f"/repos/{WEB}/search?q=a",
    f"/{WEB}.git/info/refs?service=git-upload-pack",
    f"/{WEB}.git/info/lfs/objects/{FILE}",
)
ALLOWED = (
    f"/repos/{WEB}",
    f"/repos/{WEB}/history",
    f"/repos/{WEB}/refs?incomplete=true",
    f"/api/v3/repos/{WEB}",
)


async def test_an_incomplete_repository_serves_its_settings_but_not_its_content(tmp_path):
    async def move_mark(old, new):
        command = Command(RefName("refs/gitquorum/incomplete/restore/x"), Oid(old), Oid(new))
        await push_to(web.service, RepositoryName.parse(WEB), [command], pack_of(), by=OPERATOR)

    async def status(path, method="GET", body=None, media="application/json"):
        headers = {
            "Host": "localhost",
            "Authorization": f"Bearer {ada.token}",
            "Content-Type": media,
        }
        return (
            await ask(
                web.apps[A], method, path, json.dumps(body).encode() if body else b"", headers
            )
        ).status

    async def batch(operation):
        body = {"operation": operation, "objects": [{"oid": FILE, "size": 1}]}
        return await status(
            f"/{WEB}.git/info/lfs/objects/batch", "POST", body, "application/vnd.git-lfs+json"
        )

    async with site(tmp_path) as web:
        ada = await web.account("ada")
        tip = await web.create(WEB, {"a": "a"})
        await move_mark(ZERO_OID, tip)
        for path in PAGES:
            page = await ada.reads(f"/{WEB}{path}", 409)
            assert "incomplete until 'gitquorum restore' has finished" in page
        assert {path: await status(path) for path in CONTENT} == dict.fromkeys(CONTENT, 409)
        assert (
            await status(
                f"/api/v3/repos/{WEB}/git/refs", "POST", {"ref": "refs/heads/new", "sha": tip}
            )
            == 409
        )
        assert await batch("download") == 409
        assert await batch("upload") == 200
        assert {path: await status(path) for path in ALLOWED} == dict.fromkeys(ALLOWED, 200)
        await ada.reads(f"/{WEB}/settings")
        await ada.reads(f"/{WEB}/pushes")

        await move_mark(tip, ZERO_OID)
        assert await status(f"/repos/{WEB}/refs") == 200
        assert await status(f"/api/v3/repos/{WEB}/git/refs") == 200
        await ada.reads(f"/{WEB}/refs")


async def test_ssh_clients_are_told_about_oversized_pushes_and_incomplete_repositories(tmp_path):
    need("ssh")
    async with ssh_site(tmp_path, pack_bytes_max=100_000) as here:
        clone = tmp_path / "clone"
        await here.git("clone", here.url, str(clone))
        (clone / "noise").write_bytes(os.urandom(300_000))
        await here.git("add", "noise", cwd=clone)
        await here.git("commit", "-m", "noise", cwd=clone)
        assert "gitquorum repo import --update" in (await here.git("push", cwd=clone, ok=False)).err
        mark = Command(RefName("refs/gitquorum/incomplete/import/x"), ZERO_OID, Oid(here.tip))
        await push_to(here.site.service, RepositoryName.parse(WEB), [mark], pack_of(), by=OPERATOR)
        for command in (("fetch",), ("archive", "--remote=origin", "main")):
            assert (
                "the repository is incomplete"
                in (await here.git(*command, cwd=clone, ok=False)).err
            )

"""Tests the URL and credential formats used by CI jobs and build tools."""

import io
import tarfile
from base64 import b64encode

import pytest

from api import rate_limiter
from tests.support.asgi import ask
from tests.support.in_process.git_node import git
from tests.support.in_process.site import HOST, site

WEB = "ada/web"


def basic(pair):
    return {"Authorization": f"Basic {b64encode(pair.encode('latin-1')).decode()}"}


async def test_revision_names_resolve_as_they_do_in_git(tmp_path):
    async with site(tmp_path, access="open") as here:
        you = here.stranger()
        first = await here.create(WEB, {"V": "tagged", "a:b": "colon"})
        refs = "".join(f"reset refs/tags/{name}\nfrom {first}\n\n" for name in ("1.0", "main"))
        refs += "".join(
            f"reset refs/heads/{name}\nfrom refs/heads/main\n\n"
            for name in ("1.0", "tag", "refs", "tags/1.0")
        )
        await here.commit(WEB, {"V": "later"}, more=refs.encode())
        for name in (
            "1.0",
            "tags/1.0",
            "heads/1.0",
            "refs/tags/1.0",
            "refs/heads/1.0",
            "main",
            first.upper(),
        ):
            with tarfile.open(
                fileobj=io.BytesIO((await you.get(f"/{WEB}/archive/{name}.tar.gz")).body)
            ) as tar:
                assert tar.extractfile(tar.getnames()[1]).read() == git(
                    "show", f"{name}:V", cwd=here.client(WEB)
                ), name
        for place in ("tag/1.0/V", "refs/tags/1.0/V", "1.0/V", f"commit/{first}/V"):
            assert (await you.get(f"/{WEB}/raw/{place}")).body == b"tagged", place
        for place in ("branch/1.0/V", "branch/main/V", "refs/heads/1.0/V", "HEAD:V", "tag/V"):
            assert (await you.get(f"/{WEB}/raw/{place}")).body == b"later", place
        assert (await you.get(f"/{WEB}/raw/branch/main/a:b")).body == b"colon"
        for kind, text in (("tag", "tagged"), ("branch", "later")):
            assert text in await you.reads(
                (await you.get(f"/{WEB}/src/{kind}/1.0/V")).headers["location"]
            )
        assert (await you.get(f"/{WEB}/src/tag/refs/V")).status == 404, (
            "only a branch has that name"
        )
        for page in ("", "/refs"):
            body = (await you.get(f"/{WEB}{page}")).body
            assert b"/files/refs/heads/1.0:" in body
            assert b"/files/refs/heads/main:" in body


async def test_a_token_is_accepted_in_every_authorization_format(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        await here.create(WEB, {"a": "1"})
        paths = (
            f"/{WEB}/raw/main:a",
            f"/{WEB}/archive/main.zip",
            f"/{WEB}/commit/main.patch",
            f"/repos/{WEB}",
        )
        forms = [
            basic(pair.format(ada.token))
            for pair in ("ci:{}", "büro:{}", ":{}", "{}:", "{}:x-oauth-basic", "{}:x")
        ]
        forms += [
            {"Authorization": f"token {ada.token}"},
            [("Authorization", f"Bearer {ada.token}")] * 2,
        ]
        for headers in forms:
            for path in (*paths, f"/{WEB}.git/info/refs?service=git-upload-pack"):
                assert (await ask(ada.app, "GET", path, headers=headers)).status == 200, (
                    path,
                    headers,
                )
        for path in paths:
            assert (
                await ask(ada.app, "GET", path, headers={"PRIVATE-TOKEN": ada.token})
            ).status == 200
            assert (await ask(ada.app, "GET", path, headers=basic("ci:wrong"))).status == 401
        for browser in ({"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}):
            assert (
                await ask(ada.app, "DELETE", f"/repos/{WEB}", headers=forms[0] | browser)
            ).status == 400
        for headers in ({}, {"Accept": "text/html, image/gif", "User-Agent": "Java/21"}):
            private, absent = [
                await ask(ada.app, "GET", f"/{name}/raw/main:a", headers=headers)
                for name in (WEB, "ada/no")
            ]
            assert private.status == 401
            assert private.headers["www-authenticate"] == 'Basic realm="gitquorum"'
            assert absent.status == 401
            assert absent.body == private.body


async def test_anonymous_downloads_of_public_archives_are_rate_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(rate_limiter, "ARCHIVES_BURST", 2)
    monkeypatch.setattr(rate_limiter, "ARCHIVE_INTERVAL_S", 3600)
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        path = f"/{WEB}/archive/main.zip"
        await here.create(WEB, {"a": "1"}, public=True)
        answers = [await ask(ada.app, "GET", path) for _ in range(3)]
        assert [answer.status for answer in answers] == [200, 200, 429]
        assert answers[2].headers["retry-after"] == "3600"
        assert (await ada.get(path)).status == 200


async def test_the_response_to_go_get_does_not_reveal_whether_a_repository_exists(tmp_path):
    async with site(tmp_path) as here:
        for package in ("", "/v2", "/raw/sub", "/settings"):
            answer = await ask(
                here.stranger().app, "GET", f"/{WEB}{package}?go-get=1", headers={"Host": HOST}
            )
            assert (
                f'name="go-import" content="{HOST}/{WEB} git http://{HOST}/{WEB}.git"'
                in answer.body.decode()
            )


@pytest.mark.long
async def test_urls_stay_correct_if_an_owner_is_named_like_the_path_prefix(tmp_path):
    async with site(tmp_path, public_url=f"http://{HOST}/ada") as here:
        ada = await here.account("ada")
        await here.create(WEB, {"a": "1"})
        assert f'href="/ada/{WEB}/files/main:a"' in (await ada.get(f"/{WEB}")).body.decode()
        assert (await ada.get("/ada/openapi.json")).json["servers"] == [{"url": "/ada"}]

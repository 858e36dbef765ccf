"""Runs gh against four nodes. Set ``GITQUORUM_TEST_GH`` to test another gh."""

import asyncio
import json
import os
import shutil
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from api.github.root import EXCLUDED
from node.service.records.access_edits import TokenRequest
from tests.support.gh import HOST, Gh, load_balancer
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import OPERATOR
from tests.support.values.certificates import certify
from tests.support.waiting import until

GH = os.environ.get("GITQUORUM_TEST_GH") or shutil.which("gh")


@pytest.mark.long
@pytest.mark.loopback_only
@pytest.mark.skipif(not GH, reason="gh is not installed")
async def test_gh_manages_repositories_deploy_keys_and_releases(tmp_path):
    home = tmp_path / "home"
    home.mkdir()
    certificate, key = certify(tmp_path, timedelta(days=1), HOST)
    async with (
        forwarding_site(tmp_path, public_url=f"https://{HOST}") as here,
        load_balancer(here, certificate, key) as proxy,
    ):
        gh = Gh(GH, home, proxy, certificate)
        accesses = [here.cluster[node].service.access for node in here.cluster.nodes]

        async def everywhere(condition):
            await until(lambda: all(condition(each.state) for each in accesses), every_s=0.01)

        await here.edit(
            {"ada": {"kind": "user"}, "acme": {"kind": "group", "members": {"ada": "admin"}}}
        )
        token = (
            await here.service.edits.create_token(
                OPERATOR, TokenRequest("ada", "gh", "all", None, False)
            )
        ).secret
        assert "Bad credentials" in await gh(
            f"auth login --hostname {HOST} --with-token", "wrong", fails=True
        )
        await gh(f"auth login --hostname {HOST} --with-token", token)
        assert " ada " in await gh("auth status")
        await gh("auth setup-git")

        assert f"https://{HOST}/acme/app" in await gh(
            "repo create acme/app --private --add-readme --description First"
        )
        assert f"https://{HOST}/acme/lib" in await gh("repo create acme/lib --public")
        assert f"https://{HOST}/ada/own" in await gh("repo create own --private")
        assert "needs admin on acmee" in await gh(
            "repo create acmee/app --private --add-readme", fails=True
        )
        assert "omit license_template" in await gh(
            "repo create acme/new --private --license mit", fails=True
        )
        assert "omit homepage" in await gh(
            "repo create acme/new --private --homepage https://example.org", fails=True
        )
        assert "exists" in await gh("repo create acme/lib --public", fails=True)
        await everywhere(lambda access: access.lists.holder("ada/own"))
        await gh.lists("repo list", "ada/own")
        await gh.lists("repo list acme --no-archived", "acme/app", "acme/lib")
        await gh.lists("repo list acme --visibility public", "acme/lib")
        await here.edit({"acme/app": {"topics": ["machine-learning"]}})
        await asyncio.gather(
            *(here.cluster[node].service.access.try_refresh() for node in here.cluster.nodes)
        )
        await gh.lists("repo list acme --topic machine-learning", "acme/app")
        viewed = await gh("repo view acme/app")
        assert "description:\tFirst" in viewed
        assert "# app" in viewed
        await gh("repo clone acme/app")
        assert (home / "app/README.md").read_text() == "# app\n"
        assert EXCLUDED in await gh("issue view 1 -R acme/app", fails=True)
        assert await gh("pr list -R acme/app --json number") == "[]\n"

        await gh("repo edit acme/app --description Second")
        await everywhere(lambda access: access.named("acme/app").about == "Second")
        shown = json.loads(
            await gh("repo view acme/app --json description,isPrivate,defaultBranchRef")
        )
        assert shown == {
            "description": "Second",
            "isPrivate": True,
            "defaultBranchRef": {"name": "main"},
        }

        public_key = (
            Ed25519PrivateKey.generate()
            .public_key()
            .public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
            .decode()
        )
        await gh("repo deploy-key add - -R acme/app --title flux", public_key)
        await everywhere(lambda access: access.named("acme/app").keys)
        number, title, may, line, _ = (await gh("repo deploy-key list -R acme/app")).split("\t")
        assert title == "flux"
        assert may == "read-only"
        assert line == public_key
        await gh(f"repo deploy-key delete {number} -R acme/app")
        await everywhere(lambda access: not access.named("acme/app").keys)

        content = os.urandom(100_000)
        (home / "app.bin").write_bytes(content)
        await gh("release create v1 app.bin -R acme/app --title One --notes Notes")
        await gh("release create v2 -R acme/app --draft --title Two --notes Later")
        rows = [
            line.split("\t")[:3] for line in (await gh("release list -R acme/app")).splitlines()
        ]
        assert rows == [["Two", "Draft", "v2"], ["One", "Latest", "v1"]]
        assert "Later" in await gh("release view v2 -R acme/app")
        await gh("release download v1 -R acme/app --dir fetched")
        assert (home / "fetched/app.bin").read_bytes() == content
        await gh("repo archive acme/lib --yes")
        await everywhere(lambda access: access.named("acme/lib").archived)
        assert here.forwarded

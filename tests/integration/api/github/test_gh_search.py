"""Runs ``gh search code``, with the current gh, against four nodes."""

import asyncio
import json
from datetime import timedelta

import pytest

from node.service.records.access_edits import TokenRequest
from tests import ROOT
from tests.support.gh import HOST, Gh, load_balancer
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import OPERATOR
from tests.support.values.certificates import certify

GH = ROOT / ".venv/gh/bin/gh"
MANY = {f"many/{number:03}.txt": f"needle {number}\n" for number in range(130)}

pytestmark = [
    pytest.mark.long,
    pytest.mark.loopback_only,
    pytest.mark.skipif(not GH.exists(), reason="the current gh is not installed: run tools/gh"),
]


async def test_gh_searches_code(tmp_path):
    certificate, key = certify(tmp_path, timedelta(days=1), HOST)
    async with (
        forwarding_site(tmp_path, search_index=True, public_url=f"https://{HOST}") as here,
        load_balancer(here, certificate, key) as proxy,
    ):
        await here.edit({"ada": {"kind": "user"}, "bob": {"kind": "user"}})
        request = TokenRequest("ada", "gh", "all", None, False)
        token = (await here.service.edits.create_token(OPERATOR, request)).secret
        load = "# Größe, Maß, Übel: 語語語語語語語語語語語語\nx = yaml.load(a, b)\nend\n"
        commit = await here.create("ada/web", {"src/load.py": load, **MANY})
        await here.create("ada/api", {"notes.md": "Never yaml.load(it)\n"})
        await here.create("bob/private", {"load.py": "yaml.load(secret)\n"})
        for node in here.cluster.nodes:
            await here.cluster[node].service.access.require_fresh()
        (tmp_path / "ada").mkdir()
        gh = Gh(GH, tmp_path / "ada", proxy, certificate)
        await gh(f"auth login --hostname {HOST} --with-token", token)

        async with asyncio.timeout(30):
            while json.loads(await gh("api search/code?q=yaml"))["incomplete_results"]:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        in_web = "ada/web:src/load.py: x = yaml.load(a, b)"
        in_api = "ada/api:notes.md: Never yaml.load(it)"
        for arguments, lines in {
            "'yaml.load('": [in_api, in_web],
            "'load(a, b)'": [in_web],
            "yaml --language python --owner ada": [in_web],
            "yaml --repo ada/web --repo ada/api --match file": [in_api, in_web],
            "yaml --extension md --filename notes": [in_api],
        }.items():
            assert sorted((await gh(f"search code {arguments}")).splitlines()) == lines

        [found] = json.loads(await gh("search code Maß --json path,repository,url,textMatches"))
        assert found["repository"]["nameWithOwner"] == "ada/web"
        assert found["url"] == f"https://{HOST}/ada/web/blob/{commit}/src/load.py"
        assert found["textMatches"][0]["matches"][0]["text"] == "Maß"

        listed = await gh("search code needle --limit 200 --json path --jq .[].path")
        assert sorted(listed.split()) == list(MANY)
        assert "language pyton is unknown" in await gh("search code a --language pyton", fails=True)

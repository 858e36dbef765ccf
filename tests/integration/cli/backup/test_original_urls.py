"""Until it takes over, a restored cluster hands out only its own addresses."""

from functools import cache

import pytest

from node.records.catalog.restoration import Restoration
from tests.support.in_process.runtime import OPERATOR, InProcessCluster
from tests.support.in_process.site import site

pytestmark = pytest.mark.slow

HOST = "git.example.org"
PATHS = ("/api/v3/repos/ada/web", "/api/v3/repos/ada/web/commits", "/ada/web", "/ada/web?go-get=1")


async def test_the_saved_public_url_is_used_only_after_the_takeover(tmp_path, monkeypatch):
    # As in a real node, all parts share one object.
    monkeypatch.setattr(InProcessCluster, "config", cache(InProcessCluster.config))
    url = f"http://{HOST}/git"
    async with site(tmp_path, public_url=url, original_urls=(url,), ssh_port=3021) as here:
        ada = await here.account("ada")
        await here.create("ada/web", {"a": "1"}, public=True)

        async def naming_the_original():
            answers = {path: await ada.get(path) for path in PATHS}
            assert {each.status for each in answers.values()} == {200}
            return [path for path, each in answers.items() if HOST.encode() in each.body]

        before = await naming_the_original()
        await here.service.restorations.begin(Restoration(with_settings=True), by=OPERATOR)
        before += await naming_the_original()
        await here.service.restorations.take_over(by=OPERATOR)
        await here.service.restorations.current()
        after = await naming_the_original()
    assert before == []
    assert after == list(PATHS)

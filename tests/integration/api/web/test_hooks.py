"""The pages through which a repository's admins manage each other's webhooks."""

import pytest

from tests.support.in_process.admin_pages import HOOK, HOOKS, SETTINGS, TARGET, admin_site, confirm


@pytest.fixture
async def here(tmp_path):
    async with admin_site(tmp_path) as made:
        yield made


async def test_a_second_admin_sees_a_webhook_and_the_refs_that_it_is_limited_to(here):
    ada = await here.account("ada")
    eve = await here.account("eve")
    await here.edit({"ada/web": {"grants": {"eve": "admin"}}})
    await confirm(ada, HOOKS, {**HOOK, "refs": "main refs/tags/v*"})
    for path in (HOOKS, SETTINGS):
        assert (
            f"{TARGET} · ada/web · refs/heads/main, refs/tags/v* · slack · by ada"
            in await eve.reads(path)
        )


async def test_an_admin_adopts_a_webhook_whose_creator_has_no_access(here):
    ada = await here.account("ada")
    await here.edit(
        {
            "hook:old": {
                "url": TARGET,
                "repos": ["ada/web"],
                "by": "gone",
                "since": 1,
                "owned": False,
            }
        }
    )
    assert (
        "gone may no longer read ada/web: to resume, run gitquorum hook adopt old"
        in await ada.reads(SETTINGS)
    )
    assert b"Adopt the webhook old" in (await ada.get(SETTINGS)).body
    await confirm(ada, SETTINGS, {"do": "adopt", "name": "old"})
    assert "by ada ✓ no pending events" in await ada.reads(SETTINGS)

"""The reports for admins need the role, but no token that can write."""

import pytest

from node.service.records.access_edits import TokenRequest
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REPORTS = [f"/repos/{WEB}/{name}" for name in ("reviews", "access", "protection")]
PAGES = [f"/{WEB}/settings/reviews", f"/{WEB}/settings/reviews.csv"]


@pytest.fixture
async def here(tmp_path):
    async with site(tmp_path) as made:
        made.ada = await made.account("ada", may="read")
        made.bob = await made.account("bob")
        await made.edit({"acme": {"kind": "group", "members": {"ada": "admin", "bob": "write"}}})
        await made.create(WEB, {"a": "1"})
        yield made


async def test_an_admins_read_token_reads_the_reports_and_changes_nothing(here):
    api = Api(here, token=here.ada.token)
    for path in REPORTS:
        await api("GET", path)
    for path in PAGES:
        assert (await here.ada.get(path)).status == 200, path

    await api("PATCH", "/access", {WEB: {"public": True}}, 403)
    await api("DELETE", f"/repos/{WEB}", status=403)
    assert (await here.ada.get(f"/{WEB}/settings")).status == 403


async def test_neither_a_writer_nor_the_repositorys_token_reads_them(here):
    wish = TokenRequest(WEB, "ci", "write", None, False)
    own = await here.service.edits.create_token(OPERATOR, wish)
    for token in (here.bob.token, own.secret):
        api = Api(here, token=token)
        for path in REPORTS:
            await api("GET", path, status=403)
    for path in PAGES:
        assert (await here.bob.get(path)).status == 403


async def test_a_cluster_admins_read_token_sees_no_hash_of_a_token(here):
    root = Api(here, token=(await here.account("root", admin=True, may="read")).token)
    assert "cluster_id" not in await root.get("/health")
    assert b"sha256" not in (await root("GET", f"/repos/{WEB}/access")).body
    assert b"sha256" not in (await root("GET", "/access/log")).body
    await root("GET", "/snapshots", status=403)

"""The page of the access log: who sees what, its filters, and its pages."""

import re
from collections.abc import AsyncIterator
from datetime import datetime, timedelta
from html import unescape
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from api.web.admin import log
from node.cli.client.repositories import next_page
from node.cluster.replica import history as history_module
from node.common.ports.errors import HistorySkipped
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from node.service.records import access_log
from tests.support.asgi import ask
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.site import Visitor, WebSite, site

_ROW = re.compile(r'<bdi>([^<]*)</bdi></td><td><a href="\?record=[^"]*">([^<]*)</a>')


@pytest.fixture
async def here(tmp_path: Path, unpaced_queries: None) -> AsyncIterator[WebSite]:
    async with site(tmp_path, hook_targets=["https://ci.example.org"]) as made:
        yield made


async def entries(viewer: Visitor, query: str = "") -> list[tuple[str, str]]:
    """Follows the links to older pages, and returns who changed which record."""
    found = []
    query = f"?{query}"
    while query:
        answer = await viewer.get(f"/-/admin/log{query}")
        assert answer.status == 200
        found += _ROW.findall(answer.body.decode())
        query = unescape("".join(re.findall(r'rel="next" href="([^"]*)"', answer.body.decode())))
    return found


async def test_each_viewer_sees_the_entries_of_rest_and_no_secret(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    boss, ada, eve = [
        await here.account(name, admin=name == "boss") for name in ("boss", "ada", "eve")
    ]
    await here.edit({"acme": {"kind": "group", "members": {"ada": "admin", "eve": "write"}}})
    await here.create("acme/web", about="of the earlier repository")
    await here.service.names.delete(RepositoryName.parse("acme/web"), by=OPERATOR, key=None)
    await here.create("acme/web", about="<b>new</b>")
    await here.create("boss/plans", grants={"ada": "read"})
    hook = await here.service.hooks.add(
        Credential.of(ada.token), "ci", "https://ci.example.org/hush", ["acme/web"], None
    )
    seen = {}
    for viewer in (boss, ada, eve):
        rest = await ask(
            viewer.app,
            "GET",
            "/access/log?limit=256",
            headers={"Authorization": f"Bearer {viewer.token}"},
        )
        seen[viewer] = [(each["actor"], each["record"]) for each in reversed(rest.json["changes"])]
        assert await entries(viewer) == seen[viewer]
        body = (await viewer.get("/-/admin/log")).body.decode()
        assert not re.search(f"[0-9a-f]{{64}}|gqt_|hush|<b>|{re.escape(hook.secret)}", body)
        assert ("earlier repository" in body) == (viewer is boss)
        assert ("boss/plans" in body) == (viewer is boss)
    assert ("ada/browser", "hook:ci") in await entries(ada, "record=acme/web")
    assert len(seen[boss]) > len(seen[ada]) > len(seen[eve]) > 0
    for module, name in ((log, "PAGE_ROWS"), (log, "READS_MAX"), (access_log, "VERSIONS_PER_PAGE")):
        monkeypatch.setattr(module, name, 2)
    assert {viewer: await entries(viewer) for viewer in seen} == seen


async def test_filters_select_by_account_record_text_and_day(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    boss = await here.account("boss", admin=True)
    await here.edit({"bob": {"kind": "user"}, "acme": {"kind": "group"}})
    await here.create("acme/web", grants={"bob": "read"}, public=True)
    today = here.service.access.now.date()

    async def records(query: str) -> list[str]:
        return sorted(record for _, record in await entries(boss, query))

    assert await records("account=Bob") == ["acme/web", "bob"]
    assert await records("record=acme") == ["acme", "acme/web"]
    assert await records("record=acme&account=bob") == await records("q=PUBLIC") == ["acme/web"]
    assert "grant bob" not in await boss.reads("/-/admin/log?q=public")
    assert await records(f"from={today - timedelta(1)}&to={today}") == await records("")
    assert (
        await records(f"from={today + timedelta(1)}")
        == await records(f"to={today - timedelta(2)}")
        == []
    )
    assert "YYYY-MM-DD" in await boss.reads("/-/admin/log?from=yesterday", 400)
    assert "after the last day" in await boss.reads(
        "/-/admin/log?from=9999-12-31&to=0001-01-01", 400
    )
    monkeypatch.setattr(log, "LINES_SHOWN", 1)
    assert "and 2 more" in await boss.reads("/-/admin/log?record=acme/web")


async def test_a_time_leads_to_its_version_and_a_gap_is_reported(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    boss = await here.account("boss", admin=True)
    reader = here.service.access_log
    history = here.cluster[A].runtime.replication.history
    journal = here.cluster[A].journal
    for name in ("early", "skipped", "late"):
        await here.edit({name: {"kind": "user"}})
    register = await here.service.reads.read(ACCESS_REPOSITORY, Consistency.LOCAL)
    changes = (await reader.backward(register, register.position.version, client="ada")).changes
    for each in changes:
        before, after = [
            await history.version_before(register, each.at_ms + late_ms) for late_ms in (0, 1)
        ]
        assert before < each.version <= after
    gap = changes[-2].version
    read = journal.history

    async def with_gap(repository, since, limit):
        if since + 1 == gap:
            raise HistorySkipped(repository, gap)
        return await read(repository, since, min(limit, gap - since - 1) if since < gap else limit)

    monkeypatch.setattr(journal, "history", with_gap)
    monkeypatch.setattr(journal, "skipped", AsyncMock(return_value=range(gap, gap + 1)))
    first = (await boss.get("/-/admin/log")).body.decode()
    assert [record for _, record in _ROW.findall(first)] == ["late"]
    assert f'href="?until={gap}"' in first
    assert f"lacks version {gap}" in await boss.reads(f"/-/admin/log?until={gap}", 503)


async def test_the_log_follows_renames_but_a_transfer_reveals_nothing(here: WebSite) -> None:
    async def rename(old: str, new: str) -> None:
        name = await here.service.access.resolve(RepositoryName.parse(old), OPERATOR)
        await here.service.names.rename(name, RepositoryName.parse(new), by=OPERATOR)

    ada = await here.account("ada")
    eve = await here.account("eve")
    await here.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
    await here.create("acme/web")
    await here.service.edits.edit(Credential.of(ada.token), {"acme/web": {"about": "first"}})
    await here.service.hooks.add(
        Credential.of(ada.token), "ci", "https://ci.example.org/", ["acme/web"], None
    )
    await rename("acme/web", "acme/site")
    await here.create("acme/web", about="of a namesake")
    await here.service.owners.rename("acme", "corp", by=OPERATOR)
    await here.service.owners.rename("ada", "adele", by=OPERATOR)
    for query in (
        "account=adele",
        "account=ada",
        "record=corp/site",
        "record=acme/site",
        "record=corp",
        "record=acme",
    ):
        assert {("ada/browser", "acme/web"), ("ada/browser", "hook:ci")} <= {
            *await entries(ada, query)
        }, query
    assert "namesake" not in await ada.reads("/-/admin/log?record=corp/site")
    rest = await ask(
        ada.app,
        "GET",
        "/access/log?account=adele",
        headers={"Authorization": f"Bearer {ada.token}"},
    )
    assert ("ada/browser", "acme/web") in [
        (each["actor"], each["record"]) for each in rest.json["changes"]
    ]

    await rename("corp/site", "eve/site")
    assert {record for _, record in await entries(eve)} == {"eve", "eve/site"}


async def test_a_wrong_clock_hides_no_change_without_a_warning(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    boss = await here.account("boss", admin=True)
    env = here.service.edits._writer._env
    years = [2020] * 3 + [2022] + [2020] * 12 + [2022] * 2 + [2023] * 3
    for number, year in enumerate(years):
        at_ms = int(datetime.fromisoformat(f"{year}-06-01T00:00Z").timestamp()) * 1000
        with monkeypatch.context() as patch:
            patch.setattr(env.clock, "wall_ms", lambda at_ms=at_ms: at_ms)
            patch.setattr(env.entropy, "txn_id", f"{year}0601-{number:020}".__str__)
            await here.edit({f"u{number}": {"kind": "user"}})

    headers = {"Authorization": f"Bearer {boss.token}"}
    path = "/access/log?from=2022-01-01T01:00:00%2B01:00&before=2023-01-01&limit=1"
    pages = []
    while path:
        answer = await ask(boss.app, "GET", path, headers=headers)
        pages.append(answer.json)
        path = next_page(answer.headers.get("link", ""))
    assert [each["record"] for page in pages for each in page["changes"]] == ["u3", "u16", "u17"]
    assert len(pages) < len(years)
    (note,) = (note for page in pages for note in page.get("notes", ()))
    assert "back from 2022-06-01 00:00 to 2020-06-01 00:00" in note

    days = "from=2022-01-01&to=2022-12-31"
    assert [record for _, record in await entries(boss, days)] == ["u17", "u16", "u3"]
    assert note in await boss.reads(f"/-/admin/log?{days}")
    monkeypatch.setattr(history_module, "INDEX_PAGES_MAX", 0)
    assert "requests were searched" in await boss.reads(f"/-/admin/log?{days}")

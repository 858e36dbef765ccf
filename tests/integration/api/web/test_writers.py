"""Where a page or an answer summarizes several people's writes, it shows what counts and who has
written it."""

from contextlib import asynccontextmanager
from hashlib import sha256

from node.service.metadata import chains, statuses
from tests.support.github import WEB, Api, validate
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.values.access import group, tokens, user

TRUSTED = {"statuses": ["CI"], "reporters": ["token:write"]}
JOB = f"{WEB}/write"
DAY_MS = 86_400_000


@asynccontextmanager
async def team(folder, **settings):
    """Yields a site, a browser, and the API clients of two writers and the repository's token."""
    async with site(folder, **settings) as here:
        viewer = await here.account("vera", admin=True)
        members = group(ada="write", bob="write")
        await here.edit({"ada": user("ada"), "bob": user("bob"), "acme": members})
        await here.create(WEB, {"a": "1"}, tokens=tokens("web", "write"))
        yield here, viewer, *(Api(here, token=each) for each in ("ada-all", "bob-all", "web-write"))


async def report(api, state, rev="main", context="ci"):
    await api("POST", f"statuses/{rev}", {"context": context, "state": state}, 201)


async def combined(api, rev="main"):
    found = await api.get(f"commits/{rev}/status")
    validate("CombinedCommitStatus", found)
    return found["state"], [each["state"] for each in found["statuses"]]


async def test_pages_and_the_combined_status_show_the_report_that_a_rule_counts(tmp_path):
    async with team(tmp_path) as (here, viewer, ada, bob, job):

        async def symbols():
            pages = [await viewer.reads(f"/{WEB}{path}") for path in ("", "/log", "/refs")]
            return ["".join(each for each in "✓●✗" if each in page) for page in pages]

        async def table():
            return await viewer.reads(f"/{WEB}/commit/main")

        await report(bob, "success")
        assert await combined(ada) == ("success", ["success"])

        await here.edit({WEB: {"protect": {"refs/heads/release/*": TRUSTED}}})
        await report(bob, "success", context="lint")
        assert await combined(ada) == ("pending", ["success"])
        assert await symbols() == ["●"] * 3
        assert "pending ci Waits for a reporter" in await table()

        await report(job, "failure")
        await report(bob, "success")
        assert await combined(ada) == ("failure", ["failure", "success"])
        assert await symbols() == ["✗"] * 3
        assert f"failure ci {JOB}" in await table()
        assert "not counted ci Reported success, but is not a listed reporter bob" in await table()
        assert len(await ada.get("commits/main/statuses")) == 4

        await report(job, "success")
        await report(bob, "error")
        assert await combined(ada) == ("success", ["success", "success"])
        assert await symbols() == ["✓"] * 3

        await here.edit({"acme": {"protect": {"HEAD": {"statuses": ["ci"], "reporters": ["bob"]}}}})
        assert await combined(ada) == ("failure", ["error", "success"])
        assert "error ci bob" in await table()
        assert f"success ci {JOB}" in await table()


async def test_a_failure_that_counts_outlasts_the_expiry_of_its_commit(tmp_path, monkeypatch):
    monkeypatch.setattr(chains, "has_doubled", lambda tip: tip is not None)
    monkeypatch.setattr(statuses, "log_of", lambda _, log_of=statuses.log_of: log_of("00"))
    async with team(tmp_path) as (here, _, ada, bob, job):
        old = (await ada.get("commits/main"))["sha"]
        await here.commit(WEB, {"a": "2"})
        await here.edit({WEB: {"protect": {"HEAD": TRUSTED}}})
        await report(job, "failure", old)
        await report(bob, "success", old)
        await report(bob, "success", old, "lint")
        here.cluster[A].clock.ahead_ms = 401 * DAY_MS
        await report(bob, "success")
        assert await combined(ada, old) == ("failure", ["failure"])


async def test_rows_that_stand_for_several_writes_name_every_author(tmp_path):
    async with team(tmp_path) as (_, viewer, ada, bob, job):
        for api in (ada, job, bob, job):
            await report(api, "success")
        page = await viewer.reads(f"/{WEB}/pushes")
        assert f"commit statuses added also by ada/all, bob/all {JOB} at" in page

        for api in (ada, bob, job):
            content = api.headers["Authorization"].encode()
            await api("PUT", f"/{WEB}.git/info/lfs/objects/{sha256(content).hexdigest()}", content)
        page = await viewer.reads(f"/{WEB}/pushes")
        assert f"large files uploaded also by ada/all, bob/all {JOB} at" in page

        release = (await ada("POST", "releases", {"tag_name": "v1"})).json["id"]
        await ada("POST", f"releases/{release}/assets?name=own.txt", b"1")
        await bob("POST", f"releases/{release}/assets?name=other.txt", b"2")
        page = await viewer.reads(f"/{WEB}/releases")
        assert "other.txt by bob" in page
        assert "by ada" not in page

"""The settings have the rule that requires pull requests, and the report for auditors."""

import csv
import io

import pytest

from api.web.settings import report
from node.records.access.protection.fields import Protection
from tests.support.github import WEB
from tests.support.in_process.site import words
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

SETTINGS = f"/{WEB}/settings"
REPORT = f"{SETTINGS}/reviews"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        made.admin = made.site.stranger()
        await made.admin.post("/-/sign-in", {"token": made.tokens["ada"]})
        yield made


async def test_the_form_sets_approvals_and_keeps_them_unless_it_is_told_otherwise(t):
    async def send(**fields):
        sure = {"sure": "yes", "token": t.tokens["ada"]}
        return await t.admin.post(SETTINGS, {"do": "protect", "pattern": "main", **fields, **sure})

    async def saved(**fields):
        answer = await send(**fields)
        assert answer.status == 303, words(answer)
        await t.site.service.access.try_refresh()
        return t.site.service.access.state.named(WEB).protect["refs/heads/main"]

    review = {"approvals": 2, "approvers": ("carol",), "skip_review": ("dave",)}
    assert await saved(approvals="2", approvers="Carol", skip_review="dave") == Protection(**review)
    assert await saved(force="ada") == Protection(force=("ada",), **review)
    assert await saved(force="admin", approvals="", approvers="") == Protection(**review)
    assert (await saved(approvers="bob", add="yes")).approvers == ("carol", "bob")
    assert await saved(approvals="0", approvers="write", strict="yes") == Protection(
        approvals=0, strict=True
    )

    for wrong in ({"approvals": "11"}, {"approvals": "off", "approvers": "bob"}):
        assert (await send(**wrong)).status == 422
    assert (await send(pattern="new", skip_review="bob")).status == 422

    ending = {"do": "protect", "pattern": "main", "approvals": "off"}
    assert "stop requiring pull requests for main" in words(await t.admin.post(SETTINGS, ending))
    assert (await t.admin.post(SETTINGS, ending | {"sure": "yes"})).status == 403
    assert await saved(approvals="off") == Protection()


async def test_the_report_shows_findings_first_and_its_csv_has_no_formula(t, monkeypatch):
    title = '=HYPERLINK("x");<b>ü'
    await t.land(await t.propose("topic", title=title))
    said = await t.admin.reads(REPORT)
    assert "Besides 1 reviewed merge, main has" in said
    assert said.index("✗ plain push") < said.index("✓ reviewed merge")
    assert f"#1: {title} by bob; pushers: bob; approvers: carol" in said

    answer = await t.admin.get(f"{REPORT}.csv?branch=main")
    rows = list(csv.DictReader(io.StringIO(answer.body.decode("utf-8-sig"))))
    assert sorted(row["finding"] for row in rows) == ["no-rule", "pushed", "reviewed"]
    assert rows[-1]["title"] == f"'{title}"

    for query, status in (
        ("from=2999-01-01", 422),
        ("from=yesterday", 400),
        ("to=9999-12-31", 400),
        ("from=2027-02-01&to=2027-01-01", 400),
        ("branch=mian", 404),
    ):
        assert "Download" not in await t.admin.reads(f"{REPORT}?{query}", status)

    writer = t.site.stranger()
    await writer.post("/-/sign-in", {"token": t.tokens["bob"]})
    monkeypatch.setattr(report, "ROWS_MAX", 0)
    for path in (REPORT, f"{REPORT}.csv"):
        assert "gitquorum repo reviews acme/web main --csv" in await t.admin.reads(path, 422)
        assert (await writer.get(path)).status == 403

"""What a reader's marks, suggestions and mentions cost everybody else."""

from math import inf

import pytest

from api.web.admin import log
from node.records.pulls.mentions import mentioned_pulls
from node.service.pulls import cross_references, viewed_files
from node.service.records import access_log
from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team, text

PULL = f"/{WEB}/pull/1"
FILES = f"{PULL}/files"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({WEB: {"protect": None}, "ada": {"admin": True}})
        yield made


async def test_marks_outdate_no_judgment_and_leave_the_access_log_its_first_page(t, monkeypatch):
    monkeypatch.setattr(access_log, "VERSIONS_PER_PAGE", 1)
    monkeypatch.setattr(log, "READS_MAX", 2)
    monkeypatch.setattr(log, "PASSING_S", inf)
    await t.propose("topic")
    page = await visit(t, "rita", FILES)
    await t.site.edit({"newcomer": {"kind": "user"}})
    access = t.site.service.access
    before = access.revision
    for _ in range(3):
        page = await page.press("Viewed")
    assert "1 of 1 viewed" in page.words
    assert access.revision == before
    assert "newcomer" in (await visit(t, "ada", "/-/admin/log")).words

    await t.site.edit({"newcomer": None})
    assert access.revision != before


async def test_an_account_that_marks_in_a_loop_is_refused_and_keeps_its_text(tmp_path, monkeypatch):
    monkeypatch.setattr(viewed_files, "BURST", 2)
    async with team(tmp_path) as t:
        await t.propose("topic")
        page = await visit(t, "rita", FILES)
        page.type("body", "Not sent yet.")
        for _ in range(8):
            page = await page.press("Viewed")
            if page.status != 200:
                break
        assert "has used up its 2 marks" in page.words
        assert "Not sent yet." in page.html
        assert "1 of 1 viewed" in (await (await visit(t, "dave", FILES)).press("Viewed")).words


async def test_a_suggestion_that_is_slow_to_compare_leaves_the_others_their_diffs(t):
    long = "".join(f"item {number}\n\n" for number in range(10_000))
    await t.site.commit(
        WEB, {"long": long, "text": text(l5="five")}, "Add", "topic", onto=await t.tip()
    )
    await t.open("topic")
    for path, first, last, lines in (
        ("long", 1, 19_990, "\n" * 199),
        ("long", 1, 1000, "\n" * 199),
        ("text", 4, 5, "short\n"),
    ):
        place = {"path": path, "start_line": first, "line": last}
        await t.rita("POST", "pulls/1/comments", {"body": f"```suggestion\n{lines}```", **place})
    page = await visit(t, "bob", PULL)
    assert "Suggested change line 4 five short" in page.words
    assert page.labels.count("Apply suggestion") == 3


async def test_a_text_is_parsed_once_for_all_the_pull_requests_that_it_names(t, monkeypatch):
    parsed = []

    def counted(body):
        parsed.append(body)
        return mentioned_pulls(body)

    monkeypatch.setattr(cross_references, "mentioned_pulls", counted)
    monkeypatch.setattr(cross_references, "WAIT_S", 60)
    for branch in ("first", "second", "third"):
        await t.propose(branch)
    for body in ("Unlike `#1`, this follows #2.", "Thanks."):
        await t.rita("POST", "issues/3/comments", {"body": body})
        assert "Add third" not in (await visit(t, "bob", PULL)).words
        assert "Add third" in (await visit(t, "bob", f"/{WEB}/pull/2")).words
    assert parsed == ["Unlike `#1`, this follows #2."]

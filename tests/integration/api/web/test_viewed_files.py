"""A reviewer marks files as viewed."""

import pytest

from node.protocol.features import Feature
from node.protocol.model.names import RepositoryName
from node.records.pulls import viewed_files
from node.service.read.reads import Consistency
from tests.support.github import WEB
from tests.support.in_process.runtime import A
from tests.support.page_forms import FormPage, visit
from tests.support.pulls import team, text

FILES = f"/{WEB}/pull/1/files"
CHANGE = {"a": "1\n", "b": "2\n", "text": text(l5="five")}


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({WEB: {"protect": None}, "ada": {"admin": True}})
        await made.site.commit(WEB, CHANGE, branch="topic", onto=await made.tip())
        await made.open("topic")
        yield made


def marks(page):
    return [each["aria-pressed"] == "true" for each in page.controls if each["label"] == "Viewed"]


def records(t):
    cluster = t.site.service.access.state.lists.cluster
    return [key for key in cluster if key.startswith(viewed_files.PREFIX)]


async def mark_all(t, name="carol"):
    page = await visit(t, name, FILES)
    for index in range(len(marks(page))):
        page = await page.press("Viewed", index)
    return page


async def test_a_mark_survives_a_clean_rebase_and_goes_when_the_change_is_different(t):
    assert "3 of 3 viewed" in (await mark_all(t)).words

    main = await t.site.commit(WEB, {"text": "top\n" + text(l7="the base's")})
    rebased = CHANGE | {"b": "two\n", "text": "top\n" + text(l5="five", l7="the base's")}
    await t.site.commit(WEB, rebased, branch="topic", onto=main)
    page = await visit(t, "carol", FILES)
    assert marks(page) == [True, False, True]
    page = await page.press("Viewed", 0)
    assert marks(page) == [False, False, True]
    assert page.words.count("changed since you viewed it") == 1
    assert "b new +1 −0 changed since you viewed it" in page.words

    # The same lines are removed and added, but in another place.
    elsewhere = rebased["text"].replace("five\n", "") + "five\n"
    await t.site.commit(WEB, {"text": elsewhere}, branch="topic")
    assert marks(await visit(t, "carol", FILES)) == [False, False, False]


async def test_a_tab_from_before_a_push_leaves_the_newer_marks(t):
    old = await visit(t, "carol", FILES)
    await t.site.commit(WEB, {"a": "one\n", "b": "two\n"}, branch="topic")
    await (await visit(t, "carol", FILES)).press("Viewed", 0)
    for index in (1, 2):
        await old.press("Viewed", index)
    assert marks(await visit(t, "carol", FILES)) == [True, False, True]


async def test_nobody_else_learns_of_a_mark_and_a_restore_finds_none(t):
    async def traces():
        register = await t.site.service.reads.read(
            RepositoryName.parse(WEB), Consistency.LINEARIZABLE
        )
        # A restore writes only what this export has.
        exported = (await t.ada.get("/access"))["records"]
        log = (await visit(t, "ada", "/-/admin/log")).words
        rights_version = t.site.cluster[A].runtime.cluster.catalog.rights_version
        return register.position, exported, log, rights_version

    await visit(t, "carol", FILES)
    before = await traces()
    await mark_all(t)
    assert await traces() == before
    assert marks(await visit(t, "dave", FILES)) == [False] * 3


async def test_marking_keeps_the_typed_texts_and_collapses_the_file(t):
    page = await visit(t, "rita", FILES)
    page.type("body", "So far.")
    page = await page.press("Viewed", 1)
    assert marks(page) == [False, True, False]
    assert page.fields["body"] == "So far."
    assert page.html.count("<details><summary>") == 1


async def test_a_script_sends_several_marks_and_only_keys(t):
    page = await visit(t, "carol", FILES)
    keys = [each["value"] for each in page.controls if each["label"] == "Viewed"]
    form = {"do": "marks", "fork": page.fields["fork"], "head": page.fields["head"]}
    assert (await page.visitor.post(FILES, form | {"viewed": " ".join(keys)})).status == 204
    assert (await page.visitor.post(FILES, form | {"unviewed": keys[1]})).status == 204
    assert (await page.visitor.post(FILES, form | {"viewed": "a"})).status >= 400
    assert (await t.site.stranger().post(FILES, form | {"viewed": keys[1]})).status >= 400
    assert marks(await FormPage.open(page.visitor, FILES)) == [True, False, True]


async def test_marks_follow_a_renamed_account_and_go_with_a_removed_one(t):
    await mark_all(t)
    await t.ada("PATCH", "/api/v3/admin/users/carol", {"login": "caroline"})
    page = await (await visit(t, "carol", FILES)).press("Viewed", 0)
    assert marks(page) == [False, True, True]
    assert len(records(t)) == 1

    await t.site.edit({"caroline": None})
    await t.site.service.access.refresh()
    assert records(t) == []


async def test_the_pull_request_that_was_marked_longest_ago_gives_way(t, monkeypatch):
    monkeypatch.setattr(viewed_files, "SLOTS", 2)
    addresses = [FILES]
    for branch in ("second", "third"):
        addresses.append(f"/{WEB}/pull/{await t.propose(branch)}/files")
    for address, index in zip(
        (FILES, addresses[1], FILES, addresses[2]), (0, 0, 1, 0), strict=True
    ):
        await (await visit(t, "carol", address)).press("Viewed", index)
    shown = [marks(await visit(t, "carol", address)) for address in addresses]
    assert shown == [[True, True, False], [False], [True]]


async def test_nothing_is_marked_before_the_cluster_has_the_level(t, monkeypatch):
    page = await visit(t, "carol", FILES)
    monkeypatch.setattr(Feature.VIEWED_FILES, "level", 99)
    page = await page.press("Viewed")
    assert "needs cluster level 99" in page.words
    assert marks(page) == []
    assert records(t) == []

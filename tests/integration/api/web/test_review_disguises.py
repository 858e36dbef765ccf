"""An author cannot make the Files tab show something other than what a verdict covers."""

import pytest

from node.protocol.model.object_format import ObjectFormat
from node.service.workers.charsets import revealed
from node.service.workers.html.diffs import reading
from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team, text

FILES = f"/{WEB}/pull/1/files"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({WEB: {"protect": None}})
        made.main = await made.tip()
        yield made


async def test_the_tab_and_the_bar_have_the_same_totals_beside_a_file_in_utf_16(t):
    files = {"plain": "1\n", "wide": "1\n2\n3\n".encode("utf-16")}
    await t.site.commit(WEB, files, branch="topic", onto=t.main)
    await t.open("topic")
    for query in ("", "?file=1", "?file=2"):
        shown = (await visit(t, "carol", FILES + query)).words
        assert "Files 2 +1 −0" in shown
        assert "2 files, +1 −0" in shown
    assert "UTF-16LE +3 −0" in shown


async def test_each_file_is_shown_as_what_it_is(t):
    code = b"steal()\n"
    twin = ObjectFormat.of(t.main).oid_of(b"blob", code).encode()
    others = b"M 160000 %b z\nM 120000 inline link\ndata 1\n/\nM 755 inline run\ndata 0\n" % twin
    await t.site.commit(WEB, {}, branch="topic", onto=t.main, more=others)
    files = {
        "code": code,
        "te\u200bxt": "let {a,\u3164} = b\n",
        "wide.php": b"\xff\xfe<?=steal()?>#\0",
        "text": None,
        "moved": text(),
    }
    head = await t.site.commit(WEB, files, branch="topic")
    await t.open("topic")

    shown = (await visit(t, "carol", FILES)).words
    assert "code new +1 −0 steal()" in shown
    assert "link new symbolic link" in shown
    assert "run new executable" in shown
    assert r"te\u200bxt new +1 −0 let {a,\u3164} = b" in shown
    assert "files that are not in UTF-8: wide.php" in shown
    patches = {each["filename"]: each.get("patch") for each in await t.bob.get("pulls/1/files")}
    assert patches["code"].endswith("+steal()")

    review = await t.review(1, "COMMENT", by=t.bob)
    shown = (await visit(t, "carol", f"{FILES}?since={review['id']}")).words
    assert "leaves out: what was already there at the review by bob, which is not yours" in shown
    shown = (await visit(t, "carol", f"{FILES}?fork={head}&head={head}")).words
    assert f"but that of {head[:7]} against {head[:7]}." in shown

    await t.site.commit(WEB, {"long": "x\n" * (reading.BATCH_LINES + 1)}, branch="topic")
    assert "text → moved" in (await visit(t, "carol", FILES)).words


async def test_a_conflict_in_a_renamed_file_does_not_hide_its_deletion(t):
    files = {"text": None, "moved": text(l5="five")}
    await t.site.commit(WEB, files, branch="topic", onto=t.main)
    await t.open("topic")
    review = await t.review(1)

    main = await t.site.commit(WEB, {"text": text(l5="theirs")})
    await t.site.commit(WEB, {"text": None}, branch="topic", onto=main)
    assert "text deleted +0 −40" in (await visit(t, "carol", f"{FILES}?since={review['id']}")).words


def test_invisible_characters_stay_only_where_a_script_or_an_emoji_needs_them():
    for needed in ("\ufeffusing", "می\u200cرود", "❤\ufe0f\u200d🔥", "1\ufe0f\u20e3"):
        assert revealed(needed) == needed
    assert revealed("is\u200dAdmin\ufeff") == r"is\u200dAdmin\ufeff"
    assert revealed("é\ufe00\ufe01\ufe02\U000e0100") == r"é\ufe00\ufe01\ufe02\U000e0100"

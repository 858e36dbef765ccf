"""Blame follows a repository's ``.git-blame-ignore-revs``, and links lead to lines."""

from urllib.parse import quote

from tests.support.in_process.site import site
from tests.support.page_forms import FormPage

WEB = "acme/web"
LIST = ".git-blame-ignore-revs"
BEFORE = "Blame before this change"
BLAME = f"/{WEB}/blame/main:src/app.py"


async def test_blame_skips_the_listed_commits_and_offers_the_plain_view(tmp_path):
    async with site(tmp_path, access="open") as here:
        reads = here.stranger().reads
        await here.create(WEB)
        await here.commit(WEB, {"src/app.py": "name = 'x'\n", f"{LIST}/file": ""}, "Write")
        oid = await here.commit(WEB, {"src/app.py": 'name = "x"\n'}, "Reformat")
        assert LIST not in await reads(BLAME)

        text = f"{oid.upper()}  # Quotes\r\n\r\n# From another repository\r\n{'1' * 40}"
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            await here.commit(WEB, {LIST: text.encode(encoding)})
            assert f"skips the commits in {LIST}. Include them Write" in await reads(BLAME)
        plain = await reads(f"{BLAME}?plain=1")
        assert f"includes the commits in {LIST}. Skip them Reformat" in plain

        await here.commit(WEB, {LIST: f"{oid[:12]}\n--help\n{'2' * 64}\n{oid}\n"})
        page = await reads(BLAME)
        assert "3 lines have no effect" in page
        assert "Reformat" not in page


async def test_blame_leads_to_the_revision_before_a_change_also_through_a_rename(tmp_path):
    old = 'alt/grüße "1".py'
    lines = [f"line {number}\n" for number in range(1, 9)]
    async with site(tmp_path, access="open") as here:
        await here.create(WEB)
        first = await here.commit(WEB, {old: "".join(lines)}, "Write")
        lines[5] = "six\n"
        await here.commit(WEB, {old: None, "src/app.py": "".join(lines)}, "Rename")
        await here.commit(WEB, {"src/app.py": "".join(["top\n", *lines])}, "Add")
        page = await FormPage.open(here.stranger(), BLAME)
        links = [each["href"] for each in page.controls if each["label"] == BEFORE]
        assert len(links) == 2
        assert links[1] == f"/{WEB}/blame/{first}:{quote(old)}#L6"
        earlier = await page.press(BEFORE, 1)
        assert "line 6" in earlier.words
        assert BEFORE not in earlier.labels


async def test_a_link_to_a_line_of_a_rendered_file_shows_its_source(tmp_path):
    async with site(tmp_path, access="open") as here:
        await here.create(WEB, {"guide.md": "# Guide\n\nFirst step.\n"})
        for link in ("blob/main/guide.md?plain=1", "src/branch/main/guide.md?display=source"):
            moved = await here.stranger().get(f"/{WEB}/{link}")
            assert b'id="L3"' in (await here.stranger().get(moved.headers["location"])).body

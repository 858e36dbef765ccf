"""Blame follows a repository's ``.git-blame-ignore-revs``."""

from tests.support.in_process.site import site

WEB = "acme/web"
LIST = ".git-blame-ignore-revs"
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

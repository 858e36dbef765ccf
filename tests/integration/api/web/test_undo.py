"""Tests restoring a branch from the web UI's list of pushes."""

import re
from html import unescape

from tests.support.in_process.site import site, words


async def test_a_writer_restores_a_branch_and_a_reader_cannot(tmp_path):
    async with site(tmp_path) as here:
        writer = await here.account("writer")
        reader = await here.account("reader")
        first = await here.create(
            "acme/web", {"a": "1"}, grants={"writer": "write", "reader": "read"}
        )
        lost = await here.commit("acme/web", {"a": "2"}, branch="a&b", onto=first)
        await here.commit("acme/web", {"a": "3"}, branch="a&b", onto=first)
        assert "Restore" not in await reader.reads("/acme/web/pushes")
        (link,) = re.findall(
            r'href="([^"]*/restore[^"]*)"', (await writer.get("/acme/web/pushes")).body.decode()
        )
        link = unescape(link)
        page = (await writer.get(link)).body.decode()
        form = {
            name: unescape(value)
            for name, value in re.findall(r'name="(ref|to|expected)" value="([^"]*)"', page)
        }

        assert (await reader.post("/acme/web/restore", form)).status == 403
        assert (await writer.post("/acme/web/restore", form, origin=None)).status == 403
        assert (await writer.post("/acme/web/restore", {})).status == 422
        assert "changed meanwhile" in words(
            await writer.post("/acme/web/restore", form | {"expected": first})
        )
        tip = await here.commit("acme/web", {"a": "4"})
        rewind = await writer.post(
            "/acme/web/restore", {"ref": "refs/heads/main", "to": first, "expected": tip}
        )
        assert rewind.status == 409
        assert "force needs admin" in words(rewind)

        assert (await writer.post("/acme/web/restore", form)).status == 303
        assert f"already points to {lost[:7]}" in await writer.reads(link)

"""An import unarchives a repository and immediately writes to it.
The node's cached records may still say "archived"."""

from node.records.access.rules import Right, Ruling
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site


async def test_a_node_refreshes_its_access_records_before_refusing_an_operator(
    tmp_path, monkeypatch
):
    async with site(tmp_path) as web:
        await web.edit({"ada": {"kind": "user"}})
        await web.create("ada/web", archived=True)
        access = web.service.access
        assert (await access.decide(OPERATOR, Right.WRITE, "ada/web")).answer is Ruling.FORBIDDEN

        async def finds_the_change():
            monkeypatch.undo()
            await web.edit({"ada/web": {"archived": False}})
            return True

        monkeypatch.setattr(access, "try_refresh", finds_the_change)
        assert (await access.decide(OPERATOR, Right.WRITE, "ada/web")).answer is Ruling.ALLOWED

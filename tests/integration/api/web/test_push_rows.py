"""Tests that uploads, locks and statuses do not bury the pushes on a repository's page."""

import re

import pytest

from api.web.pushes import push_rows
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import OPERATOR, stream
from tests.support.in_process.site import site
from tests.support.values.lfs import file_of

NAME = RepositoryName.parse(WEB)


async def test_minor_writes_between_two_pushes_share_a_row_for_each_kind(
    tmp_path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(push_rows, "CHANGES_SHOWN", 6)
    async with site(tmp_path) as web:
        ada = await web.account("ada")
        await web.edit({"acme": {"kind": "group", "members": {"ada": "write"}}})
        tip = await web.create(WEB, {"a": "1"})
        register = await web.service.reads.read(NAME, Consistency.LOCAL)
        for number in range(5):
            content = b"%d" % number
            await web.service.files.upload(register, file_of(content), stream(content), by=OPERATOR)
            await web.service.locks.lock(NAME, f"{number}.psd", by=OPERATOR)
            await Api(web, token=ada.token)("POST", f"statuses/{tip}", {"state": "success"}, 201)

        async def versions(query: str = "") -> list[int]:
            page = await ada.reads(f"/{WEB}/pushes{query}")
            return [int(each) for each in re.findall(r"Version (\d+)", page)]

        assert await versions() == [17, 16, 15, 2, 1]

        monkeypatch.setattr(push_rows, "SEARCHED_MAX", 10)
        assert await versions() == [17, 16, 15]
        assert b'href="?until=7"' in (await ada.get(f"/{WEB}/pushes")).body
        assert await versions("?until=7") == [7, 6, 5, 2, 1]

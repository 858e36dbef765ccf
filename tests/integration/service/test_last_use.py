"""Commands, REST, pages and GitHub's API show the last use of tokens and keys.
A node keeps it in a SQLite file."""

import json

import pytest

from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.ports.errors import StorageError
from node.common.ports.uses import Coverage
from node.records.access.rules import Credential, Right
from node.storage.uses import FILE, SqliteUses
from tests.support.github import Api
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import tokens
from tests.support.values.ssh import public_line


@pytest.mark.long
async def test_every_front_end_shows_the_last_use_to_admins_only(tmp_path, capsys):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        ada = await web.account("ada")
        eve = await web.account("eve")
        keys = {"deploy": {"key": public_line()}, "spare": {"key": public_line()}}
        await web.create("ada/web", tokens=tokens("ada/web", "read", "write"), keys=keys)
        assert (await shell.rest("GET", "/repos/ada/web", token="ada/web-read")).ok
        await web.service.access.require(
            Credential(key=fingerprint_of_line(keys["deploy"]["key"])), Right.FETCH, "ada/web"
        )
        today = web.service.access.now.date().isoformat()

        first = await shell.rest("GET", "/-/last-use?for=Ada/Web&limit=3", token=ada.token)
        rest = await shell.rest(
            "GET", f"/-/last-use?for=ada/web&cursor={first.body['next']}", token=ada.token
        )
        assert [
            tuple(each.values()) for each in first.body["credentials"] + rest.body["credentials"]
        ] == [
            ("deploy", "key", today, today),
            ("read", "token", today, today),
            ("spare", "key", None, today),
            ("write", "token", None, today),
        ]
        for holder, token, status in (
            ("ada/web", eve.token, 404),
            ("ada/web", "ada/web-read", 403),
            ("ada", eve.token, 403),
            ("nobody", eve.token, 403),
            ("nobody", None, 404),
            ("ada/none", None, 404),
            ("a/b/c", None, 422),
        ):
            assert (
                await shell.rest("GET", f"/-/last-use?for={holder}", token=token)
            ).status == status, holder

        listed = json.loads((await shell.run("token list --repo ada/web --json")).out)
        assert [each["last_used"] for each in listed] == [today, None]
        rows = (await shell.run("key list --repo ada/web")).out.splitlines()[1:]
        assert [(today in row, "not since" in row) for row in rows] == [(True, False), (True, True)]
        assert (await ada.reads("/ada/web/settings")).count("· not used since ") == 2
        assert f"last used: {web.service.access.now.day} " in await ada.reads("/-/account")
        found = await Api(web, token=ada.token).get("/api/v3/repos/ada/web/keys")
        assert [each.get("last_used", "absent") for each in found] == [
            f"{today}T00:00:00Z",
            "absent",
        ]


async def test_the_file_keeps_days_and_reports_its_own_loss(tmp_path):
    file = SqliteUses(tmp_path)
    assert await file.days(["a"]) == {}
    assert await file.coverage() is None
    assert list(tmp_path.glob(".last*")) == []
    await file.save({"a": 1, "b": 5, "c": 2}, Coverage(1, 2, "state"))
    await file.forget(await file.unused(5, "a", 10))
    file = SqliteUses(tmp_path)
    assert await file.days(["a", "b", "c"]) == {"a": 1, "b": 5}
    assert await file.coverage() == Coverage(1, 2, "state")
    (tmp_path / FILE).write_bytes(b"damaged" * 1000)
    with pytest.raises(StorageError, match="not a database"):
        await file.days(["a"])
    with pytest.raises(StorageError, match="vanished"):
        await file.save({"a": 2})
    await file.save({"a": 2})
    assert await file.days(["a", "b"]) == {"a": 2}
    assert await file.coverage() is None

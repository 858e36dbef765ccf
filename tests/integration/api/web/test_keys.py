"""SSH keys on the account's page and in a repository's settings."""

from pathlib import Path

import pytest

from node.common.crypto.host_keys import new_pair
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site, words
from tests.support.values.ssh import public_line


@pytest.mark.usefixtures("unpaced_queries")
async def test_an_ssh_key_can_be_added_listed_and_removed(tmp_path: Path) -> None:
    async with site(tmp_path, ssh_port=3021) as made:
        ada = await made.account("ada")
        await made.create("ada/web", {"README": "hello"})
        for page, holder in (("/-/account", "ada"), ("/ada/web/settings", "ada/web")):
            fields = {
                "do": "key",
                "name": "desk",
                "key": f"{public_line()} ada@desk\n",
                "may": "read",
            }
            assert "Anyone with the private key can read" in words(await ada.post(page, fields))
            assert (
                await ada.post(page, {**fields, "sure": "1", "token": "gqt_other"})
            ).status == 403
            assert (await ada.post(page, {**fields, "sure": "1", "token": ada.token})).status == 303
            assert "desk SHA256:" in await ada.reads(page)
            assert made.service.access.state.records[holder].keys["desk"].by == "ada/browser"
            assert "already a key" in words(await ada.post(page, {**fields, "key": public_line()}))
            private = await ada.post(page, {**fields, "key": new_pair()})
            assert private.status == 422
            assert "a private key" in words(private)
            assert b"BEGIN" not in private.body
        for page in ("/-/account", "/ada/web/settings"):
            assert (
                await ada.post(page, {"do": "unkey", "name": "desk", "sure": "1"})
            ).status == 303
            assert "SHA256:" not in await ada.reads(page)


async def test_both_clone_urls_are_offered_with_or_without_a_key(tmp_path: Path) -> None:
    async with site(tmp_path, ssh_port=3021) as made:
        ada = await made.account("ada")
        config = made.cluster.config(A)
        await made.create("ada/web", {"README": "hello"}, public=True)
        await made.create("ada/empty")
        for keys in (None, {"desk": {"key": public_line()}}):
            await made.edit({"ada": {"keys": keys}})
            for name, command in (("ada/web", "git clone"), ("ada/empty", "git remote add origin")):
                shown = await ada.reads(f"/{name}")
                assert f"HTTP {command} {config.client_url}/{name}.git" in shown
                assert f"SSH {command} {config.ssh_url}/{name}.git" in shown
        shown = await made.stranger().reads("/ada/web")
        assert f"git clone {config.client_url}/ada/web.git" in shown
        assert "ssh://" not in shown


async def test_a_write_token_cannot_add_a_key(tmp_path: Path) -> None:
    async with site(tmp_path, ssh_port=3021) as made:
        ada = await made.account("ada", may="write")
        fields = {
            "do": "key",
            "name": "desk",
            "key": public_line(),
            "sure": "1",
            "token": ada.token,
        }
        assert (await ada.post("/-/account", fields)).status == 403
        assert not made.service.access.state.user("ada").keys
        assert (
            (await made.stranger().get("/-/ssh")).headers["content-type"].startswith("text/plain")
        )

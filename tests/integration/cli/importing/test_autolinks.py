"""The first import of a repository on GitHub copies its autolinks."""

import json

import pytest

from tests.support.fakes.source_host import migration

pytestmark = pytest.mark.slow

URL = "https://jira.example/<num>"


async def test_valid_autolinks_are_copied_once(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:

        async def autolinks():
            return json.loads((await move.shell.run("repo autolink acme/web --json")).out)

        move.add("web")
        listed = [
            {"id": 1, "key_prefix": "JIRA-", "url_template": URL, "is_alphanumeric": False},
            {"id": 2, "key_prefix": "APP-", "url_template": "app://open/<num>"},
        ]
        move.answer("web", "/autolinks", listed)
        await move.run()
        assert await autolinks() == {"JIRA-": {"url": URL, "numeric": True}}
        assert "the autolink 'APP-'" in " ".join(move.found["web"]["notes"])

        await move.shell.run("repo autolink acme/web JIRA- --off")
        await move.run("--update")
        assert await autolinks() == {}

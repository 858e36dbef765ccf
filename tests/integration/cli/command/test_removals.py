"""A command says what it removes, and changes nothing if the user declines."""

import io
import sys

import pytest

from node.config import Issuer
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

DECLINED = {
    "repo protect ada/web main --status lint": "stop requiring the status build",
    "repo protect ada/web main --no-status": "stop requiring the status build",
    "repo protect ada/web main --off": "remove the rule for main",
    "repo job ada/web ci corp web --claim team=web": "stop requiring the claim env=live",
    "repo edit ada/web --public": "let anyone read",
    "repo edit ada/web --default-branch next": "stop protecting main",
    "repo edit ada/web --no-outpost eu --accept-loss": "discard any pushes",
    "repo rename ada/web root/web": "remove the CI job ci",
    "repo trash --days 0": "for 9 days",
    "user link ada corp B": "remove the login A",
    "restore {saved} --accounts": "stop requiring the status build for main (ada/web)",
    "backup prune {saved} --keep 1": "delete 1 backup: 1",
}


async def test_declined_edits_change_nothing(tmp_path, capsys, monkeypatch):
    issuer = Issuer(name="corp", url="https://login.example.org", audience="gitquorum")
    saved = tmp_path / "saved"
    async with site(tmp_path, issuers=(issuer,)) as here, terminal(here, capsys) as shell:
        await here.account("ada")
        await here.create("ada/web", {"a": "a"}, about="The shop")
        await shell.run(f"backup {saved}")
        await shell.run(f"backup {saved}")
        await shell.run("repo trash --days 9")

        monkeypatch.setattr("node.cli.command.options.run_by_script", lambda: False)
        monkeypatch.setattr(sys, "stdin", io.StringIO("n\n" * len(DECLINED)))
        for stream in (sys.stdin, sys.stdout, sys.stderr):
            monkeypatch.setattr(stream, "isatty", lambda: True)
        await shell.run("repo protect ada/web main --status build")
        await shell.run("repo protect ada/web main --push admin")
        await shell.run("repo job ada/web ci corp web --read --claim env=live")
        await shell.run("user link ada corp A")

        before = (await shell.run("access export")).out
        for command, expected in DECLINED.items():
            said = (await shell.run(command.format(saved=saved), code=1)).err
            assert expected in said
            assert "canceled" in said
        assert (await shell.run("access export")).out == before
        assert len(list(saved.glob("backups/*.json"))) == 2


UNNAMED = (
    "repo protect ada/web main --status lint",
    "repo job ada/web ci corp web --claim team=web",
    "user link ada corp B",
    "repo edit ada/web --no-outpost eu --accept-loss",
    "repo rename ada/web root/web",
    "restore {saved} --accounts",
)
NAMED = (
    "repo protect ada/web main --status lint --add",
    "repo protect ada/web main --off",
    "repo job ada/web ci --off",
    "user unlink ada corp",
    "repo edit ada/web --public",
)


@pytest.mark.long
async def test_a_script_needs_consent_only_for_what_it_does_not_name(tmp_path, capsys):
    issuer = Issuer(name="corp", url="https://login.example.org", audience="gitquorum")
    saved = tmp_path / "saved"
    async with site(tmp_path, issuers=(issuer,)) as here, terminal(here, capsys) as shell:
        await here.account("ada")
        await here.create("ada/web", {"a": "a"})
        await shell.run(f"backup {saved}")
        await shell.run("repo protect ada/web main --status build")
        await shell.run("repo job ada/web ci corp web --claim env=live")
        await shell.run("user link ada corp A")

        before = (await shell.run("access export")).out
        for each in UNNAMED:
            command = each.format(saved=saved)
            assert f"gitquorum {command} --yes" in (await shell.run(command, code=2)).err
        assert (await shell.run("access export")).out == before
        for command in NAMED:
            await shell.run(command)

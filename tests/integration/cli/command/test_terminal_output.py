"""Tests the words in which commands describe a repository and refuse a name."""

import re
import sys

from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.ssh import public_line


def fields(printed):
    return dict(re.findall(r"^(\S.*?)  +(.*?) *$", printed.out, re.MULTILINE))


async def test_repo_show_gives_a_terminal_a_summary_and_a_pipe_the_fields(
    tmp_path, capsys, monkeypatch
):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        reader = (await here.account("bob", may="read")).token
        await here.create("root/web", {"a": "a"}, about="The shop", internal=True)
        piped = fields(await shell.run("repo show root/web", token=reader))
        monkeypatch.setenv("COLUMNS", "40")  # too few for the URL
        monkeypatch.setenv("LINES", "24")
        monkeypatch.setenv("TERM", "dumb")
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        shown = fields(await shell.run("repo show root/web", token=reader))

    assert (piped["exists"], piped["head"]) == ("True", "refs/heads/main")
    assert piped["size"].isdecimal()
    assert "exists" not in shown
    assert shown["description"] == "The shop"
    assert shown["visibility"] == "internal"
    assert shown["default branch"] == "main"
    assert re.fullmatch(r"[\d.]+ k?B", shown["size"])
    assert shown["clone URL"] == f"{shell.url}/root/web.git"


async def test_a_token_cannot_take_the_name_of_a_key(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.edit({"root": {"keys": {"laptop": {"key": public_line()}}}})
        answer = await shell.rest("POST", "/tokens", {"for": "root", "name": "laptop"})
        refused = await shell.run("token create laptop", code=2)

    assert (answer.status, answer.reason) == (422, "root already has a key named laptop.")
    assert answer.reason in refused.err

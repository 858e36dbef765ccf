"""A token or key that expires soon warns wherever it is used, and each warning's advice works."""

import asyncio
import json
import shlex

import pytest

from node.__main__ import main
from node.cli.client import git, store
from node.common.answers.expiries import WARNING_HEADER
from tests.support.asgi import ask
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import WEB, ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.values.ssh import need, new_key

pytestmark = pytest.mark.slow


def advised(text):
    """Returns the arguments of the command in the only warning."""
    (line,) = (each for each in text.splitlines() if " ends on " in each)
    return line.partition(": gitquorum ")[2].strip()


@pytest.mark.long
async def test_every_interface_warns_and_an_admin_can_follow_the_advice(tmp_path, capsys):
    need("ssh")
    async with ssh_site(tmp_path) as here, terminal(here.site, capsys) as shell:
        token = (await shell.run(f"token create deploy --repo {WEB} --read --days 3")).out
        job = (await shell.run(f"token create job --repo {WEB} --minutes 5")).out
        for secret, count in ((token, 1), (job, 0)):
            said = [(await shell.run("repo list --json", token=secret)).err]
            for version in (0, 2):
                clone = ("clone", shell.remote(WEB, secret), f"clone-{count}-{version}")
                said.append((await here.git("-c", f"protocol.version={version}", *clone)).err)
            headers = {"Host": "localhost", "Authorization": f"Bearer {secret}"}
            answer = await ask(here.site.apps[A], "GET", f"/api/v3/repos/{WEB}", b"", headers)
            said.append(answer.headers.get(WARNING_HEADER.lower(), ""))
            browser = here.site.stranger()
            await browser.post("/-/sign-in", {"token": secret})
            said.append(await browser.reads(f"/{WEB}"))
            assert [each.count(" ends on ") for each in said] == [count] * len(said)

        listed = await shell.run("repo list --json", token=token)
        assert listed.out == (await shell.run("repo list --json", token=job)).out
        public = tmp_path / "bot.pub"
        public.write_text(new_key(tmp_path / "bot"))
        await shell.run(f"key add {public} --user ada --days 5 --refs 'bot/*'")
        cloned = await here.git("clone", here.url, "by-key", key="bot")
        expiring = (await shell.rest("GET", "/-/expiring")).body["credentials"]
        assert [each["renewal"] for each in expiring] == [
            f"gitquorum {advised(said)}" for said in (listed.err, cloned.err)
        ]

        new = (await shell.run(advised(listed.err))).out
        assert not (await shell.run("repo list", token=new)).err
        assert f"use the new {WEB}/deploy" in (await shell.run("repo list", token=token)).err
        await shell.run(advised(cloned.err).replace("KEY.pub", str(public)))
        assert (await shell.rest("GET", "/-/expiring")).body["credentials"] == []
        assert here.site.service.access.state.user("ada").keys["bot"].refs == ("refs/heads/bot/*",)


async def test_a_user_who_follows_the_advice_stays_signed_in(tmp_path, capsys, monkeypatch):
    async def run(line):
        assert await asyncio.to_thread(main, shlex.split(line)) == 0
        return capsys.readouterr()

    def with_git(token):
        git.run("config", "--global", "credential.helper", f"store --file={tmp_path}/saved")
        git.run("credential", "approve", given=f"url={shell.url}\nusername=x\npassword={token}\n\n")

    def with_login(token):
        store.save(store.Login((shell.url,)), "root", token, "")

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        monkeypatch.setenv("GITQUORUM_NODE", shell.url)
        for name, sign_in in (("helper", with_git), ("login", with_login)):
            sign_in((await shell.run(f"token create {name} --may all --days 1")).out)
            rotated = await run(advised((await run("user list")).err))
            assert " ends on " not in rotated.err
            after = await run("whoami --json")
            assert json.loads(after.out)["name"] == f"root/{name}"
            assert not after.err

        saved = store.find().token
        other = (await run("token rotate helper --days 1")).out
        rotated = await shell.run("token rotate helper --days 30", token=other)
        assert "GITQUORUM_TOKEN still has the old token" in rotated.err
        assert store.find().token == saved

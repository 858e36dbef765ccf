"""Mail through Postfix and Exim, which are misconfigured in turn, and then repaired."""

import asyncio
import os
import shutil

import pytest

from tests.integration.service.delivery.post import mailing, say, shorten_pauses
from tests.support.fakes.mail import free_port, text_of
from tests.support.in_process.terminal import terminal
from tests.support.mail_servers import Exim, Postfix, Setup
from tests.support.waiting import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.loopback_only(install="tools/mail-servers"),
    pytest.mark.skipif(os.geteuid() or not shutil.which("apt-get"), reason="it needs root and apt"),
    pytest.mark.usefixtures("unpaced_queries"),
]

FAULTS = {
    "sender": Setup(sender="another@example.org"),
    "relay": Setup(relays=False),
    "password": Setup(password="changed"),
}
TOLD = ("ada", "carol", "dave")


@pytest.mark.parametrize("server", [Postfix, Exim])
async def test_every_mail_arrives_once_after_each_repair(tmp_path, monkeypatch, capsys, server):
    shorten_pauses(monkeypatch)
    port = free_port()
    with server(port) as relay:
        async with (
            mailing(tmp_path, port=port, **relay.settings) as (t, post),
            terminal(t.site, capsys) as shell,
        ):
            (sender,) = post.senders
            await t.propose("topic")
            for (fault, setup), refusal in zip(FAULTS.items(), relay.REFUSALS, strict=True):
                await asyncio.to_thread(relay.restart, setup)
                failed = sender.mail.results["failed"]
                for number in (1, 2):
                    await say(t.bob, f"@ada @carol @dave {fault} {number}")
                await until(lambda n=failed: sender.mail.results["failed"] > n + len(TOLD))
                assert refusal in t.site.service.status.state().mail_problem
                assert not post.sink.mails

                await asyncio.to_thread(relay.restart, Setup())
                if fault == "password":
                    assert relay.refused_logins == 1
                    await shell.run("mail test bob@example.org")
                await post.settle()
                await until(lambda: relay.is_idle)
                for name in TOLD:
                    quotes = sorted(text_of(each).split("\n")[2] for each in post.sink.to(name))
                    assert quotes == [f"> @ada @carol @dave {fault} {number}" for number in (1, 2)]
                post.sink.mails = []
            assert sender.mail.results["dropped"] == 0

            # Only Postfix says that a mailbox does not exist.
            await say(t.bob, "@rita")
            if server is Exim:
                await until(sender.mail_trouble)
                await t.site.edit({"rita": {"email": "dave@example.org"}})
            await post.settle()
            await until(lambda: relay.is_idle)
            assert sender.mail.results["dropped"] == (server is Postfix)
            assert len(post.sink.mails) == (server is Exim)

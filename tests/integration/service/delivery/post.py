"""A team whose nodes send their mail to a real SMTP server."""

from contextlib import asynccontextmanager

from node.records.catalog.mail import mail_since_ms
from node.runtime.telemetry.readings import of_hooks
from tests.support.fakes.mail import MailSink
from tests.support.in_process.runtime import A
from tests.support.pulls import ROLES, team
from tests.support.waiting import until


def shorten_pauses(monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.05)
    monkeypatch.setattr("node.service.hooks.mail_switch.RETRY_S", 0.05)


class Post:
    """The mail of a team's site."""

    def __init__(self, t, sink):
        self.t = t
        self.sink = sink
        self.cluster = t.site.cluster

    @property
    def senders(self):
        return [box.runtime.hooks for box in self.cluster.boxes.values() if box.up]

    @property
    def is_on(self):
        return bool(mail_since_ms(self.cluster[A].service.access.state.lists))

    def readings(self, node=A):
        found = of_hooks(self.cluster[node].runtime.hooks)
        return {(each.name, *each.labels): each.value for each in found}

    async def settle(self):
        for sender in self.senders:
            await sender._follow_newest()
        await until(
            lambda: not any(each.backlogs.waiting(None) for each in self.senders), every_s=0.02
        )

    async def news(self):
        """Returns the first sentence of each new mail, by account."""
        await self.settle()
        found = {name: said for name in (*ROLES, "eve") if (said := self.sink.sentences(name))}
        self.last = self.sink.mails
        self.sink.mails = []
        return found

    async def restart(self, node, **settings):
        self.cluster.own_settings[node] = settings
        await self.t.site.restart(node)
        await until(lambda: self.cluster._is_ready(self.cluster[node]), every_s=0.02)
        for name in ROLES:
            setattr(self.t, name, self.t.at(A, name))


@asynccontextmanager
async def mailing(folder, nodes=(A,), port=0, **settings):
    """``settings`` may name a relay, which passes the mail on to ``port``."""
    with MailSink(port) as sink:
        async with team(folder, nodes, **sink.settings | settings) as t:
            await t.site.account("eve")
            await t.site.edit({name: {"email": f"{name}@example.org"} for name in (*ROLES, "eve")})
            post = Post(t, sink)
            await until(lambda: post.is_on)
            yield t, post


async def say(by, text, number=1):
    made = await by("POST", f"issues/{number}/comments", {"body": text}, 201)
    return f"issues/comments/{made.json['id']}"

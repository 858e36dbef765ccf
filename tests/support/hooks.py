"""The webhooks of an in-process site, and what their receiver has got."""

import json

import pytest

from node.records.access.hooks.hook_events import REQUEST_EVENTS
from tests.support.github import WEB
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET


@pytest.fixture
def short_pauses(monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.05)


class Hooks:
    """Each hook has its own path on the site's receiver."""

    def __init__(self, here):
        self.site = here
        self.receiver = here.cluster.receiver

    @property
    def sender(self):
        return self.site.cluster[A].runtime.placement.hooks

    async def add(self, name, format_="github", events=REQUEST_EVENTS, repos=(WEB,), **fields):
        url = f"{TARGET}/{name}"
        await self.site.service.hooks.add(OPERATOR, name, url, repos, format_, events, **fields)

    def refuse(self, is_refused=lambda posted: True):
        self.receiver.status = lambda posted: 500 if is_refused(posted) else 200

    def accept(self):
        self.refuse(lambda posted: False)

    def posts(self, name):
        return [each for each in self.receiver.taken if each.url == f"{TARGET}/{name}"]

    def bodies(self, name):
        return [json.loads(each.body) for each in self.posts(name)]

    def actions(self, name):
        return [(body["action"], number_in(body)) for body in self.bodies(name) if "action" in body]

    async def settle(self):
        """Waits until the node has examined every change, and no event is left."""
        await self.sender._follow_newest()
        await until(lambda: not self.sender.backlogs.waiting(None), every_s=0.02)


def number_in(body):
    return body.get("pull_request", body.get("issue"))["number"]

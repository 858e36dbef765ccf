"""A workload of comments that cause mail, with a mail server that comes and goes.

The server also takes some mails without confirming them, and one mailbox is full until the end.
Every comment has a text of its own. So it must reach each of its people, under one ``Message-ID``.
"""

import asyncio
import json
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from itertools import count
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.longruns.nemesis.checks.pulls import PullFindings
from tests.longruns.nemesis.checks.replicas import FinalChecks
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.faulty_cluster import PATIENCE_S, FaultyCluster
from tests.longruns.nemesis.pull_client import PullClient
from tests.support.cluster.harness import free_port_range
from tests.support.fakes.mail import MailSink, text_of
from tests.support.github import file

AUTHOR = "mia"
WRITER = "max"
FULL = "mel"
"""Her mailbox is full for as long as the faults last."""
PEOPLE = (AUTHOR, WRITER, FULL)
COMMENTS_MAX = 100
"""After so many, the writer goes on in a new pull request."""
UNCONFIRMED_EVERY = 7


class Received(NamedTuple):
    account: str
    text: str
    message_id: str


class Mails:
    repository = "mailed/web"

    def __init__(self, cluster: FaultyCluster, recorder: Recorder, seed: int) -> None:
        self._cluster = cluster
        self._recorder = recorder
        self._rng = Random(f"{seed} mail")
        self._api = PullClient(cluster, recorder, self._rng, self.repository)
        self._sink = MailSink(free_port_range(1))
        cluster.settings = {**cluster.settings, **self._sink.environment}
        self._serial = count(1)
        self._root = ""
        self._acknowledged: list[str] = []
        self._stored: list[str] = []
        self._outages = 0

    async def prepare(self) -> None:
        await self._api.create(PEOPLE)
        addresses = {name: {"email": f"{name}@example.org"} for name in PEOPLE}
        await self._cluster.insist("PATCH", "/access", addresses)
        self._root = await self._api.add_file("README")
        self._sink.refusals[f"{FULL}@example.org"] = "452 4.2.2 The mailbox is full"
        self._sink.confirms = lambda _: len(self._sink.mails) % UNCONFIRMED_EVERY != 1

    async def live(self, until: asyncio.Event, pace: float) -> None:
        self._api.until = until
        async with asyncio.TaskGroup() as group:
            group.create_task(self._come_and_go(until))
            while not until.is_set():
                await self._discuss(until, pace)

    async def settle(self) -> None:
        """Waits for the mails of all stored comments, including those with an unknown outcome."""
        self._api.until = asyncio.Event()
        self._sink.refusals.clear()
        self._sink.confirms = lambda _: True
        await asyncio.to_thread(self._sink.start)
        try:
            gives_up_at = self._recorder.now() + 2 * PATIENCE_S
            while True:
                received = self._received()
                self._stored = await self._comments()
                if not lost(self._stored, received) or self._recorder.now() > gives_up_at:
                    return
                await asyncio.sleep(1)
        finally:
            await asyncio.to_thread(self._sink.stop)

    def judge(self, seen: FinalChecks, minutes: float, folder: Path) -> PullFindings:
        received = self._received()
        saved = {"acknowledged": self._acknowledged, "stored": self._stored, "mails": received}
        (folder / "mail.json").write_text(json.dumps(saved))
        found = check_mails({*self._acknowledged, *self._stored}, received)
        found.counts["outages of the mail server"] = self._outages
        shown = ("mails", "repeated mails", "outages of the mail server")
        found.bad += [
            f"too few to show anything: no {each}" for each in shown if not found.counts[each]
        ]
        return found

    async def _come_and_go(self, until: asyncio.Event) -> None:
        while not until.is_set():
            await asyncio.to_thread(self._sink.start)
            try:
                await self._pause(until, 5, 20)
            finally:
                await asyncio.to_thread(self._sink.stop)
            self._outages += not until.is_set()
            await self._pause(until, 1, 15)

    async def _pause(self, until: asyncio.Event, low_s: float, high_s: float) -> None:
        ends_at = self._recorder.now() + self._rng.uniform(low_s, high_s)
        while not until.is_set() and self._recorder.now() < ends_at:  # noqa: ASYNC110
            await asyncio.sleep(0.2)

    async def _discuss(self, until: asyncio.Event, pace: float) -> None:
        """After a failure to open a pull request, the author starts again on another branch."""
        head = f"topic-{next(self._serial)}"
        for method, path, body in (
            ("POST", "git/refs", {"ref": f"refs/heads/{head}", "sha": self._root}),
            ("PUT", f"contents/{head}", file(head, branch=head)),
            ("POST", "pulls", {"title": head, "head": head, "base": "main"}),
        ):
            answer = await self._api.send(AUTHOR, method, path, body)
            if not answer.ok:
                await self._pause(until, 0.5, 1)
                return
        path = f"issues/{answer.body['number']}/comments"
        for number in range(COMMENTS_MAX):
            if until.is_set():
                return
            text = f"comment {next(self._serial)}"
            # This keeps the mentions of an hour below their limit.
            text += f" for @{FULL}" if number == 0 else ""
            if (await self._api.send(WRITER, "POST", path, {"body": text})).ok:
                self._acknowledged.append(text)
            await asyncio.sleep(pace * self._rng.uniform(0.3, 1.0))

    async def _comments(self) -> list[str]:
        node = self._cluster.members[0]
        return [
            comment["body"]
            for pull in await self._api.listed("pulls?state=all&", node)
            for comment in await self._api.listed(f"issues/{pull['number']}/comments?", node)
        ]

    def _received(self) -> list[Received]:
        return [
            Received(name, re.findall(r"(?m)^> (.*)", text_of(mail))[0], str(mail["Message-ID"]))
            for name in PEOPLE
            for mail in self._sink.to(name)
        ]


def due(texts: Iterable[str]) -> set[tuple[str, str]]:
    """Returns who must be told of which comment."""
    mentioned = {(FULL, text) for text in texts if f"@{FULL}" in text}
    return mentioned | {(AUTHOR, text) for text in texts}


def lost(texts: Collection[str], received: Iterable[Received]) -> set[tuple[str, str]]:
    return due(texts) - {(each.account, each.text) for each in received}


def check_mails(texts: Collection[str], received: Collection[Received]) -> PullFindings:
    ids = defaultdict[tuple[str, str], set[str]](set)
    for each in received:
        ids[each.account, each.text].add(each.message_id)
    uses = Counter(identifier for each in ids.values() for identifier in each)
    bad = [f"{name} was never told of {text}" for name, text in sorted(lost(texts, received))]
    bad += [f"{name} was wrongly told of {text}" for name, text in sorted(ids.keys() - due(texts))]
    bad += [f"a repeat has another Message-ID: {key}" for key, each in ids.items() if len(each) > 1]
    bad += [f"different mails have the Message-ID {each}" for each, n in uses.items() if n > 1]
    counts = Counter({"mails": len(ids), "repeated mails": len(received) - len(ids)})
    return PullFindings(counts, bad)

"""The order and the rate of one repository's GitHub events, over simulated hours."""

from types import SimpleNamespace

import pytest

from node.common.ports.reception import Reception
from node.service.delivery.backlog import PAUSE_S, PAUSE_SHARE
from node.service.delivery.delivery import Delivery
from node.service.delivery.outbox import Outbox
from tests.support.in_process.runtime import simulated

MAIN = "refs/heads/main"
TOPIC = "refs/heads/topic"
HOUR_S = 3600
ATTEMPTS_PER_HOUR = 180
"""Pauses of 1/30 allow about 30 + 30 ln(3600 / 30) attempts."""


def branches(count):
    return [f"refs/heads/b{number}" for number in range(count)]


class Sending(Delivery):
    """Runs the turns of one outbox, without building the events."""

    def __init__(self, refused):
        self.refused = refused
        self.now = 0.0
        self.sent = []
        self.outbox = Outbox(0, hook=None)
        self._clock = SimpleNamespace(now=lambda: self.now)
        self.push(*refused)

    def push(self, *refs):
        moved = dict.fromkeys(refs, ("old", "new"))
        self.outbox.add(SimpleNamespace(end=1, changes_left_out=0, refs=moved, last=moved))

    async def run(self, seconds):
        end = self.now + seconds
        while self.now < end:
            await self._send_due("ci", None, SimpleNamespace(head=MAIN), self.outbox)
            pause = self.outbox.pause
            self.now = min(end, max(self.now + PAUSE_S, pause.again_at if pause else 0))

    async def _send_ref(self, name, hook, register, start, event, branch_at):
        self.sent.append(event.ref)
        return Reception(self.refused.get(event.ref, 200), "")


@pytest.mark.parametrize("count", [1, 100])
@pytest.mark.parametrize("status", [0, 404, 422, 500])
@simulated
async def test_retries_do_not_grow_with_the_refs_and_recovery_takes_a_thirtieth(status, count):
    sending = Sending(dict.fromkeys(branches(count), status))
    await sending.run(HOUR_S)
    first_attempts = count if status in (422, 500) else 0
    assert len(sending.sent) <= first_attempts + ATTEMPTS_PER_HOUR
    sending.refused = {}
    await sending.run(HOUR_S * PAUSE_SHARE)
    assert not sending.outbox.events


@pytest.mark.parametrize("ref", [MAIN, TOPIC])
@simulated
async def test_a_new_value_of_a_refused_ref_passes_hundreds_of_refused_refs(ref):
    sending = Sending(dict.fromkeys(branches(400), 422))
    sending.refused[ref] = 422
    for _ in range(2):
        sending.push(ref)
        await sending.run(30)
    del sending.refused[ref]
    sending.push(ref)
    await sending.run(1)
    assert ref not in sending.outbox.events


@simulated
async def test_a_stalled_ref_keeps_its_pause_when_it_moves_and_holds_up_no_other():
    sending = Sending({TOPIC: 0})
    for _ in range(HOUR_S // 10):
        sending.push(TOPIC)
        await sending.run(10)
    assert len(sending.sent) <= ATTEMPTS_PER_HOUR
    sending.push(MAIN)
    await sending.run(1)
    assert MAIN in sending.sent


@simulated
async def test_a_refused_default_branch_does_not_take_every_retry():
    sending = Sending({MAIN: 422, TOPIC: 422})
    await sending.run(60)
    del sending.refused[TOPIC]
    await sending.run(5)
    assert list(sending.outbox.events) == [MAIN]

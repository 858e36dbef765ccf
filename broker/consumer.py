"""Receives messages from the broker. One connection declares the topology, and consumes this node's
inbox and replies.

Deliveries are acknowledged in batches, every ``ACKNOWLEDGE_S``, because each acknowledgement costs
a write and wakes the broker. A delivery that is not a valid envelope is dead-lettered. A delivery
may be repeated after a reconnect. ``redelivered`` is ignored: it is not set on duplicates that a
publisher sends.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from pika.exceptions import AMQPError, ChannelWrongStateError
from pika.spec import ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED

from broker.connection import Link, LinkLost, Session
from broker.topology import INSPECT_QUEUE, Binding, Exchange, Queue, Topology, inbox, replies
from node.protocol.model.ids import NodeId

PREFETCH = 256
"""How many unacknowledged deliveries the broker may send. A value of 1 halves the throughput."""
ACKNOWLEDGE_S = 0.25
UNACKNOWLEDGED_MAX = PREFETCH // 4

_log = logging.getLogger(__name__)

Deliver = Callable[[str | None, bytes], bool]
"""Called with the publisher's user name and the message body.
Returns false to dead-letter the message."""


class Consumer:
    """Declares ``topology``, then calls ``deliver`` for each delivery.
    ``deliver`` runs on the event loop, and must be fast."""

    def __init__(
        self,
        url: str,
        topology: Topology,
        me: NodeId,
        deliver: Deliver,
        turned: asyncio.Event,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.link = Link(url, f"gitquorum {me} consume", self._set_up, turned, self._probe, tls)
        self._me = me
        self._topology = topology
        self._deliver = deliver
        self._channel: Any = None
        self._unacknowledged: dict[Any, int] = {}
        """For each channel, the tag of the last accepted delivery that is not yet acknowledged."""
        self._count = 0
        self._timer: asyncio.TimerHandle | None = None

    async def stop(self) -> None:
        self._acknowledge()
        await self.link.stop()

    async def renew_inspect(self, *, empty: bool) -> None:
        """Redeclares the inspect queue. If ``empty`` is set, first deletes the queue, because nodes
        may not purge it. That also deletes the bindings of all nodes. Raises ``LinkLost``."""
        if not self.link.up:
            raise LinkLost(self.link.problem)
        if empty and self._topology.inspect is not None:
            await _delete(self.link.session, INSPECT_QUEUE)
        await self._declare_inspect(self.link.session)

    async def _set_up(self, session: Session) -> None:
        channel = await session.channel()
        self._channel = channel
        channel.add_on_cancel_callback(
            session.guard(lambda _frame: session.lose("a queue was deleted"))
        )
        await declare(session, channel, self._topology)
        await self._declare_dead_letters(session)
        await self._declare_inspect(session)
        await session.call(
            lambda done: channel.basic_qos(0, PREFETCH, False, done), what="basic.qos"
        )
        for queue, name in ((replies(self._me), "replies"), (inbox(self._me), "inbox")):
            await self._consume(session, channel, queue, f"{self._me} {name}")

    async def _probe(self, session: Session) -> None:
        """Checks that this node's queues respond.
        They may be hosted on another broker of the cluster."""
        for queue in self._topology.queues:
            if not queue.shared:
                await session.call(
                    partial(_declare_queue, queue, self._channel, passive=True),
                    what="the broker's answer",
                )

    async def _consume(self, session: Session, channel: Any, queue: str, tag: str) -> None:
        def on_message(_channel: Any, method: Any, properties: Any, body: bytes) -> None:
            if self._deliver(properties.user_id, body):
                self._acknowledge_soon(channel, method.delivery_tag)
            else:
                _settle(lambda: channel.basic_reject(method.delivery_tag, requeue=False))

        await session.call(
            lambda done: channel.basic_consume(
                queue, session.guard(on_message), consumer_tag=tag, callback=done
            ),
            what=f"consuming {queue}",
        )

    def _acknowledge_soon(self, channel: Any, tag: int) -> None:
        self._unacknowledged[channel] = tag
        self._count += 1
        if self._count >= UNACKNOWLEDGED_MAX:
            self._acknowledge()
        elif self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(ACKNOWLEDGE_S, self._acknowledge)

    def _acknowledge(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        taken = self._unacknowledged
        self._unacknowledged = {}
        self._count = 0
        self._timer = None
        for channel, tag in taken.items():
            _settle(partial(channel.basic_ack, tag, multiple=True))

    async def _declare_dead_letters(self, session: Session) -> None:
        """Declares the dead-letter queue.
        The queue is optional, so separate channels keep errors from ending the session."""
        for queue in self._topology.queues:
            if not queue.shared:
                continue
            bindings = tuple(each for each in self._topology.bindings if each.queue == queue.name)
            try:
                await _make_missing(session, partial(_declare_queue, queue), f"queue {queue.name}")
                await _declare_on_spare(
                    session, Topology(exchanges=(), queues=(), bindings=bindings)
                )
            except LinkLost as error:
                if session.lost.done():
                    raise
                _log.warning("no %s: %s", queue.name, error)

    async def _declare_inspect(self, session: Session) -> None:
        """Declares or deletes the optional inspect queue.
        Separate channels keep errors from ending the session."""
        try:
            if self._topology.inspect is None:
                await _delete(session, INSPECT_QUEUE)
            else:
                await self._make_inspect(session)
        except LinkLost as error:
            if session.lost.done():
                raise
            _log.warning("no %s: %s", INSPECT_QUEUE, error)

    async def _make_inspect(self, session: Session) -> None:
        queues = (self._topology.inspect,) if self._topology.inspect else ()
        part = Topology(exchanges=(), queues=queues, bindings=self._topology.inspect_bindings)
        try:
            await _declare_on_spare(session, part)
        except LinkLost as error:
            if error.reply_code != PRECONDITION_FAILED:
                raise
            # The existing queue has a different length limit. Recreating it is safe, because it
            # holds only copies.
            _log.info("making %s again with new bounds", INSPECT_QUEUE)
            await _delete(session, INSPECT_QUEUE)
            await _declare_on_spare(session, part)


async def declare(
    session: Session, channel: Any, topology: Topology, *, spare: bool = False
) -> None:
    """Creates missing exchanges, bindings and unshared queues. Anything that exists with the same
    arguments is left unchanged.

    Raises:
        LinkLost: the broker refused, for example because a queue exists with other arguments; the
            message names the queue.
    """
    watched = channel if spare else None
    shared = {queue.name for queue in topology.queues if queue.shared}
    for exchange in topology.exchanges:
        await _make_missing(
            session, partial(_declare_exchange, exchange), f"exchange {exchange.name}"
        )
    for queue in topology.queues:
        if queue.name not in shared:
            await session.call(
                partial(_declare_queue, queue, channel),
                what=f"declaring queue {queue.name}",
                channel=watched,
            )
    for binding in topology.bindings:
        if binding.queue not in shared:
            await session.call(
                partial(_bind_queue, binding, channel),
                what=f"binding {binding.queue} to {binding.key}",
                channel=watched,
            )


async def _declare_on_spare(session: Session, topology: Topology) -> None:
    channel = await session.channel(spare=True)
    await declare(session, channel, topology, spare=True)
    _close_spare(channel)


async def _call_on_spare(session: Session, method: Callable[[Any, Any], None], what: str) -> None:
    """Calls ``method(channel, callback)`` on a channel of its own, which a refusal closes."""
    channel = await session.channel(spare=True)
    await session.call(partial(method, channel), what=what, channel=channel)
    _close_spare(channel)


def _close_spare(channel: Any) -> None:
    """Closes a spare channel.
    The channel may already be closed, if the connection broke after the last reply."""
    with suppress(ChannelWrongStateError):
        channel.close()


async def _make_missing(session: Session, act: Callable[..., None], what: str) -> None:
    """Declares an exchange or queue only if it is missing. Uses separate channels, because "not
    found" closes the channel.

    RabbitMQ 4.2.6 and 4.3.0 refuse the existence check if the user lacks the ``configure``
    permission. That refusal is ignored, because such a user cannot declare anything anyway. A
    missing exchange or queue then causes an error when it is bound."""
    try:
        await _call_on_spare(session, partial(act, passive=True), f"looking for {what}")
    except LinkLost as error:
        if not session.lost.done() and error.reply_code == ACCESS_REFUSED:
            return
        if session.lost.done() or error.reply_code != NOT_FOUND:
            raise
        await _call_on_spare(session, partial(act, passive=False), f"declaring {what}")


def _declare_exchange(exchange: Exchange, channel: Any, done: Any, passive: bool) -> None:
    channel.exchange_declare(
        exchange.name, exchange.type, passive=passive, durable=True, callback=done
    )


def _declare_queue(queue: Queue, channel: Any, done: Any, passive: bool = False) -> None:
    channel.queue_declare(
        queue.name, passive=passive, durable=True, arguments=dict(queue.arguments), callback=done
    )


def _bind_queue(binding: Binding, channel: Any, done: Any) -> None:
    channel.queue_bind(binding.queue, binding.source, binding.key, callback=done)


async def _delete(session: Session, queue: str) -> None:
    await _call_on_spare(
        session,
        lambda channel, done: channel.queue_delete(queue, callback=done),
        f"deleting queue {queue}",
    )


def _settle(how: Callable[[], None]) -> None:
    """Acknowledges or rejects a delivery.
    If the connection was lost meanwhile, the call fails and the broker redelivers."""
    try:
        how()
    except AMQPError as error:
        _log.info("a delivery could not be settled and will come again: %s", error)

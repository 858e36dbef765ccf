"""Encodes messages in envelopes and decodes them. An envelope is versioned, human-readable JSON,
signed by its sender.

    {"v":12,"cluster":…,"sender":…,"receiver":…,"life":{…},"incarnations":[…],"sent_at_ms":…,
     "letters":[{"kind":"gitquorum.prepare.v1","id":…,"body":{…}}],"signature":"base64"}

The signature is the last field, and covers every byte before it. Nothing is canonicalised, and no
message is parsed before the signature is verified. So a message cannot be replayed to another
receiver, as another kind, in another cluster or as the answer to another request. A replay to the
same receiver is harmless: the receiver answers from its own records. Clocks need not agree, so no
message is refused for being late.

Each message is validated separately: one that cannot be sealed or opened is logged and skipped
(M3). Only a bad signature or a wrong header rejects the whole envelope. ``life`` and
``incarnations`` identify the sender's journal epoch (R4), and are read when the envelope is sealed
(M5). ``ports.Origins`` alone decides whether they are current.

``v`` gives the cluster level of the content: version 11 means level 9, and so on.
``protocol/levels.py`` decides which versions a node sends and accepts. A large envelope is signed
by its SHA-256.

``amqp.py`` and ``direct.py`` move the bytes. The signatures of votes are made by the runtime.
"""

import logging
import time
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from hashlib import sha256
from re import compile as pattern
from typing import Any, Literal

import msgspec
import structlog

from broker.kinds import (
    BY_MESSAGE,
    BY_NAME,
    DECODED_BYTES_MAX,
    TRANSPORT_REPLIES,
    TRANSPORT_REQUESTS,
    Kind,
)
from node.common.ports.epochs import Origin, Origins
from node.common.ports.errors import NodeError
from node.common.ports.journal import LevelState
from node.common.ports.system import Signer
from node.common.ports.transport import TaggedMessage
from node.protocol.levels import HIGHEST, LOWEST
from node.protocol.messages import Message, Ping, Pong
from node.protocol.model.ids import NodeId
from node.protocol.model.reasons import as_text
from node.protocol.recovery.epochs import JournalEpoch
from node.protocol.recovery.incarnations import Incarnations

VERSIONS = {level: level + 2 for level in range(LOWEST, HIGHEST + 1)}
"""The envelope version of each cluster level."""
VERSION = VERSIONS[HIGHEST]
_LEVELS = {version: level for level, version in VERSIONS.items()}
_HEARTBEATS = frozenset(BY_MESSAGE[message].name for message in (Ping, Pong))
_DOMAIN = b"gitquorum-envelope-v2\n"
_HASHED_DOMAIN = b"gitquorum-envelope-sha256-v1\n"
HASHED_BYTES_MIN = 32 * 1024
_ID = pattern(r"[A-Za-z0-9._-]{1,64}")

_FROM_NEWEST_EPOCH = frozenset(name for name, kind in BY_NAME.items() if kind.from_newest_epoch)

MESSAGES_MAX = 64
MESSAGES_BYTES_MAX = 1024 * 1024
"""The limits on the number and total size of an envelope's messages.
A message above the size limit is sent alone (M2)."""

_log = logging.getLogger(__name__)
log = structlog.get_logger()


Fault = Literal[
    "bad body",
    "bad signature",
    "malformed",
    "not UTF-8",
    "outdated",
    "oversize",
    "unknown kind",
    "unknown sender",
    "wrong cluster",
    "wrong path",
    "wrong receiver",
    "wrong version",
]


class EnvelopeRefused(NodeError):
    """An envelope or a message was refused, or could not be encoded.
    ``Codec.refused`` counts refusals by ``reason``."""

    def __init__(self, reason: Fault, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


OUTDATED: Fault = "outdated"
"""The reason for rejecting a message from an older epoch of its sender (R4).
This is normal after a restart."""


@dataclass(frozen=True, slots=True)
class Sealed:
    """A signed envelope, with the metadata that the transport needs to send it."""

    receiver: NodeId
    messages: tuple[TaggedMessage, ...]
    sent_at_ms: int
    data: bytes

    @property
    def kind(self) -> Kind:
        """The kind of the first message."""
        return BY_MESSAGE[type(self.messages[0].message)]


@dataclass(frozen=True, slots=True)
class Opened:
    """One or more verified messages from ``sender`` to this node."""

    sender: NodeId
    messages: tuple[TaggedMessage, ...]


class Item(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """A message on the wire."""

    kind: str
    id: str
    body: msgspec.Raw


class Envelope(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The wire format; ``tools/asyncapi.py`` generates its description from this class."""

    v: int
    cluster: str
    sender: str
    receiver: str
    epoch: JournalEpoch = msgspec.field(name="life")
    incarnations: Incarnations
    sent_at_ms: int
    messages: msgspec.Raw = msgspec.field(name="letters")
    signature: str


class Codec:
    """Seals this node's envelopes and opens those of its peers.
    ``refused`` counts the refusals by reason."""

    def __init__(
        self,
        cluster: str,
        me: NodeId,
        signer: Signer,
        origins: Origins,
        *,
        members: Container[NodeId] | None = None,
        levels: LevelState | None = None,
        wall_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
    ) -> None:
        """If ``members`` is given, non-members are refused before their signature is checked.
        Without ``levels``, the codec uses the highest cluster level."""
        self.cluster = cluster
        self.me = me
        self.origins = origins
        self.refused: Counter[str] = Counter()
        self._signer = signer
        self._levels = levels or LevelState()
        self._members = members
        self._wall_ms = wall_ms
        self._last_message: Message | None = None
        self._last_body = b""
        """Caches the last encoded message, because each prepare goes to several peers.
        The next heartbeat replaces it."""

    def __repr__(self) -> str:
        return f"<Codec {self.me} of {self.cluster!r}, refused {dict(self.refused)}>"

    # ------------------------------------------------------------ sealing

    def seal(self, to: NodeId, tagged: TaggedMessage) -> Sealed:
        """Signs one message for the node ``to``.

        Raises:
            EnvelopeRefused: the message is too large for its kind, or contains invalid Unicode. Not
                counted in ``refused``.
        """
        return self._seal(to, [(tagged, self._item(tagged))])

    def seal_all(self, to: NodeId, messages: Sequence[TaggedMessage]) -> Iterator[Sealed]:
        """Signs messages to ``to``, in order, in as few envelopes as the limits allow (M2)."""
        waiting: list[tuple[TaggedMessage, bytes]] = []
        size = 0
        for tagged in messages:
            try:
                item = self._item(tagged)
            except EnvelopeRefused as refusal:
                _log.error("%s to %s not sent: %s", type(tagged.message).__name__, to, refusal)
                continue
            full = len(waiting) == MESSAGES_MAX or size + len(item) > MESSAGES_BYTES_MAX
            if waiting and full:
                yield self._seal(to, waiting)
                waiting = []
                size = 0
            waiting.append((tagged, item))
            size += len(item)
        if waiting:
            yield self._seal(to, waiting)

    def size_of(self, tagged: TaggedMessage) -> int:
        """Returns how much of an envelope the message takes. Raises like ``seal``."""
        return len(self._item(tagged))

    def _item(self, tagged: TaggedMessage) -> bytes:
        kind = BY_MESSAGE[type(tagged.message)]
        if self._last_message is not tagged.message:
            try:
                self._last_body = _encoder.encode(tagged.message)
            except UnicodeEncodeError as error:
                raise EnvelopeRefused("not UTF-8", str(error)) from error
            self._last_message = tagged.message
        body = self._last_body
        if len(body) > kind.bytes_max:
            raise EnvelopeRefused(
                "oversize",
                f"{kind.word} too large: {len(body)} bytes; the limit is {kind.bytes_max}",
            )
        return _encoder.encode(Item(kind.name, tagged.id, msgspec.Raw(body)))

    def _seal(self, to: NodeId, items: Sequence[tuple[TaggedMessage, bytes]]) -> Sealed:
        origin = self.origins.own
        sent_at_ms = self._wall_ms()
        sealed, encoded = zip(*items, strict=True)
        messages = msgspec.Raw(b"[%b]" % b",".join(encoded))
        version = VERSIONS[self._levels.current.sending]
        envelope = Envelope(
            v=version,
            cluster=self.cluster,
            sender=self.me,
            receiver=to,
            epoch=origin.epoch,
            incarnations=origin.incarnations,
            sent_at_ms=sent_at_ms,
            messages=messages,
            signature="",
        )
        signed = _encoder.encode(envelope).removesuffix(_UNSIGNED)
        signature = self._signer.sign(_statement(signed))
        data = signed + _ending(signature)
        return Sealed(to, sealed, sent_at_ms, data)

    # ------------------------------------------------------------ opening

    def open(self, data: bytes) -> Opened:
        """Verify and decode an envelope. Messages that are refused are left out.

        Raises:
            EnvelopeRefused: the envelope or every message in it was refused. Every refusal is
                counted.
        """
        try:
            envelope = self._verified(data)
            items = _decode(list[Item], envelope.messages, "malformed")
            if not 0 < len(items) <= MESSAGES_MAX:
                raise EnvelopeRefused("malformed", f"{len(items)} messages")
            admitted = self.origins.admits(NodeId(envelope.sender), envelope.epoch)
            if not admitted and not _only_heartbeats(items):
                raise EnvelopeRefused(
                    "wrong cluster",
                    f"cannot confirm that {envelope.sender} has this node's cluster ID",
                )
            if _LEVELS[envelope.v] != self._levels.current.active:
                self._check_level(envelope, items)
        except EnvelopeRefused as refusal:
            self.refused[refusal.reason] += 1
            raise
        return self._opened(envelope, items)

    def _check_level(self, envelope: Envelope, items: Sequence[Item]) -> None:
        level = _LEVELS[envelope.v]
        own = self._levels.current
        if _only_heartbeats(items):
            return
        if not own.accepts(level):
            raise EnvelopeRefused(
                "wrong version",
                f"{envelope.sender} is at cluster level {level}, this node at {own.active}",
            )
        self._levels.current = own.received(level)

    def _opened(self, envelope: Envelope, items: Sequence[Item]) -> Opened:
        sender = NodeId(envelope.sender)
        outdated = False
        if not _FROM_NEWEST_EPOCH.isdisjoint([item.kind for item in items]):
            origin = Origin(envelope.epoch, envelope.incarnations)
            outdated = not self.origins.counts(sender, origin)

        messages = []
        refused = []
        for item in items:
            try:
                messages.append(_tagged(item, outdated=outdated))
            except EnvelopeRefused as refusal:
                self.refused[refusal.reason] += 1
                refused.append(refusal)
                if refusal.reason == OUTDATED:
                    _log_outdated(sender, BY_NAME[item.kind])

        if not messages:
            raise refused[0]
        if refused:
            _log.warning(
                "%d of %d letters of %s refused: %s", len(refused), len(items), sender, refused[0]
            )
        return Opened(sender, tuple(messages))

    def _verified(self, data: bytes) -> Envelope:
        if len(data) > DECODED_BYTES_MAX:
            raise EnvelopeRefused("oversize", f"{len(data)} bytes")
        envelope: Envelope = _decode(Envelope, data, "malformed")
        if envelope.v not in _LEVELS:
            raise EnvelopeRefused("wrong version", f"{envelope.v}")
        if envelope.cluster != self.cluster:
            raise EnvelopeRefused("wrong cluster", repr(envelope.cluster[:64]))
        if envelope.receiver != self.me:
            raise EnvelopeRefused("wrong receiver", repr(envelope.receiver[:64]))
        if self._members is not None and envelope.sender not in self._members:
            raise EnvelopeRefused("unknown sender", repr(envelope.sender[:64]))
        self._check_signature(envelope, data)
        return envelope

    def _check_signature(self, envelope: Envelope, data: bytes) -> None:
        try:
            signature = b64decode(envelope.signature)
        except ValueError as error:
            raise EnvelopeRefused("bad signature", "the signature is not base64") from error
        ending = _ending(signature)
        if not data.endswith(ending):
            raise EnvelopeRefused(
                "bad signature", "the signature must be the last field, in canonical base64"
            )
        signed = _statement(data.removesuffix(ending))
        if not self._signer.verify(NodeId(envelope.sender), signed, signature):
            raise EnvelopeRefused(
                "bad signature", f"the envelope was not signed by {envelope.sender[:64]!r}"
            )


def _statement(signed: bytes) -> bytes:
    """Returns what the signature is made over. For a large envelope that is its SHA-256, because
    Ed25519 would hash every byte twice, with a slower function."""
    if len(signed) >= HASHED_BYTES_MIN:
        return _HASHED_DOMAIN + sha256(signed).digest()
    return _DOMAIN + signed


def _only_heartbeats(items: Sequence[Item]) -> bool:
    return all(item.kind in _HEARTBEATS for item in items)


def _log_outdated(sender: NodeId, kind: Kind) -> None:
    if kind in TRANSPORT_REQUESTS:
        log.warning("request of an older life", sender=sender, kind=kind.message.__name__)
    elif kind in TRANSPORT_REPLIES:
        log.warning("answer of an older life", peer=sender, kind=kind.message.__name__)


def _tagged(item: Item, *, outdated: bool) -> TaggedMessage:
    kind = BY_NAME.get(item.kind)
    if kind is None:
        raise EnvelopeRefused("unknown kind", repr(item.kind[:64]))
    size = memoryview(item.body).nbytes
    if size > kind.bytes_max:
        raise EnvelopeRefused("oversize", f"{kind.word} message is too large: {size} bytes")
    if not _ID.fullmatch(item.id):
        raise EnvelopeRefused("malformed", "invalid message id")
    if outdated and kind.from_newest_epoch:
        raise EnvelopeRefused(
            OUTDATED, f"{kind.word} message is from an older journal epoch of its sender"
        )
    return TaggedMessage(item.id, _decode(kind.message, item.body, "bad body"))


def _ending(signature: bytes) -> bytes:
    """Encodes the last field of an envelope.
    Only this canonical base64 form of a signature is accepted."""
    return b',"signature":"%b"}' % b64encode(signature)


_UNSIGNED = _ending(b"")
_encoder = msgspec.json.Encoder(enc_hook=as_text)
_decoder_of = cache(msgspec.json.Decoder)


def _decode(shape: type, data: bytes | msgspec.Raw, reason: Fault) -> Any:
    """Turns msgspec's three kinds of failure (malformed data, too much nesting, invalid UTF-8) into
    ``EnvelopeRefused``."""
    try:
        return _decoder_of(shape).decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise EnvelopeRefused(reason, str(error)) from error
    except RecursionError as error:
        raise EnvelopeRefused(reason, "nested too deeply") from error

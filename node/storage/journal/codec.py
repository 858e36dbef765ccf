"""Encodes structured values as JSON text for the journal's columns.
Decoding treats an invalid value as damage."""

from collections.abc import Mapping
from dataclasses import asdict
from functools import lru_cache
from typing import Any

import msgspec

from node.common.ports.errors import JournalRefused, StorageError
from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.acceptor import Accepted
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.model.ids import Position
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Sentence
from node.protocol.recovery.epochs import JournalEpoch


class VoterExtras(msgspec.Struct, frozen=True, omit_defaults=True):
    """Register fields without a column of their own. They share the ``voters`` column, so that the
    layout and checksums of stored rows stay valid."""

    labeled: int = 0
    departed_at: Position | None = None
    """See ``departures.py``."""
    chosen_format: ObjectFormat | None = None


def to_text(value: Accepted | Certificate | Change | TransactionRecord | VoterSet) -> str:
    """Raises ``StorageError`` for text that is not valid Unicode (a lone surrogate); nothing was
    written."""
    try:
        return _ENCODER.encode(value).decode()
    except (UnicodeEncodeError, TypeError) as error:
        raise StorageError(f"a {type(value).__name__} cannot be stored: {error}") from error


def read_accepted(text: str) -> Accepted:
    return _decode(_ACCEPTED, text)


def read_certificate(text: str) -> Certificate:
    return _decode(_CERTIFICATE, text)


def read_change(text: str) -> Change:
    return _decode(_CHANGE, text)


def read_transaction(text: str) -> TransactionRecord:
    return _decode(_TRANSACTION, text)


@lru_cache(maxsize=4096)
def read_voters(text: str) -> VoterSet:
    return _decode(_VOTERS, text)


def read_extras(text: str | None) -> VoterExtras:
    return _decode(_EXTRAS, text or "{}")


def voters_to_text(voters: VoterSet, extras: VoterExtras) -> str:
    return _ENCODER.encode(msgspec.to_builtins(voters) | msgspec.to_builtins(extras)).decode()


_KEPT_AS = {"boot_id": "nonce", "writes_at_boot": "began"}
"""Fields of a ``JournalEpoch`` that are stored under other names.
The stored names are part of the journal's format."""
_READ_AS = {kept: name for name, kept in _KEPT_AS.items()}


def epoch_to_text(epoch: JournalEpoch) -> str:
    return msgspec.json.encode(
        {_KEPT_AS.get(name, name): value for name, value in asdict(epoch).items()}
    ).decode()


def epoch_from_text(text: str) -> JournalEpoch:
    kept = msgspec.json.decode(text, type=dict[str, Any])
    return msgspec.convert(
        {_READ_AS.get(name, name): value for name, value in kept.items()}, JournalEpoch
    )


def _decode[T](decoder: msgspec.json.Decoder[T], text: str) -> T:
    try:
        return decoder.decode(text)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise JournalRefused(f"the journal is damaged: a row cannot be read ({error})") from error


def _plain(value: Any) -> Any:
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, Sentence):
        return str(value)
    raise TypeError(f"{type(value).__name__} cannot be stored in the journal")


_ENCODER = msgspec.json.Encoder(enc_hook=_plain)
_ACCEPTED = msgspec.json.Decoder(Accepted)
_CERTIFICATE = msgspec.json.Decoder(Certificate)
_CHANGE = msgspec.json.Decoder(Change)
_TRANSACTION = msgspec.json.Decoder(TransactionRecord)
_EXTRAS = msgspec.json.Decoder(VoterExtras)
_VOTERS = msgspec.json.Decoder(VoterSet)

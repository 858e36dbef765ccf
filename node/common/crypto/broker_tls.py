"""Verifies a broker's certificate against a private CA, or against the broker's own self-signed
certificate."""

import ssl
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding

from node.common.crypto.authority import read_certificates
from node.common.net.tls import trusting_only

BROKER_CA = "broker-ca.pem"
"""The name of ``amqp_ca`` in the folder of a node that ``setup`` or ``node join`` has
configured."""


def broker_ca(file: Path) -> bytes:
    """Returns the file's certificates, without any private key that it also holds.
    Raises ``KeyRefused``."""
    return b"".join(each.public_bytes(Encoding.PEM) for each in read_certificates(file))


def broker_context(file: Path | None) -> ssl.SSLContext | None:
    """Returns a context that trusts only the file's certificates, or ``None`` without a file.
    Raises ``KeyRefused``."""
    return None if file is None else trusting_only(broker_ca(file).decode())

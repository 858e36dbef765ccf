"""Mutual TLS between nodes, pinned to their public keys.

Each process generates a TLS key and certifies it with the node's key. The other end trusts exactly
the keys in its list of nodes. No certificate authority, host name or date is involved, so there is
nothing to renew.

Peers and clients use the same port. Peers identify themselves by ALPN, so browsers are never asked
for a certificate.
"""

import ssl
from base64 import b64decode
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from hashlib import sha256

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding

from node.common.crypto.certificates import common_name, draft, private_pem
from node.common.crypto.tls import piped
from node.common.net.tls import NO_CHECK_TIME, server_context, trusting_only
from node.protocol.model.ids import NodeId

ALPN = "gitquorum-peer/1"
CONTEXTS_MAX = 128


class PeerTls:
    """``keys`` returns the current public keys of all nodes. Changes apply to new connections."""

    def __init__(
        self, private: Ed25519PrivateKey, keys: Callable[[], Mapping[NodeId, Iterable[str]]]
    ) -> None:
        self._keys = keys
        self._key = Ed25519PrivateKey.generate()
        unsigned = draft(
            common_name("gitquorum node"),
            self._key.public_key(),
            _name(private.public_key()),
            3650,
            ca=False,
        )
        self._certificate = unsigned.sign(private, None).public_bytes(Encoding.PEM)
        self._context = lru_cache(CONTEXTS_MAX)(self._build)

    def client(self, peer: NodeId) -> ssl.SSLContext:
        """Returns a client TLS context that accepts only the given peer."""
        return self._context(frozenset(self._keys().get(peer, ())), server=False)

    def server(self) -> ssl.SSLContext:
        """Returns a server context that accepts any listed node."""
        return self._context(
            frozenset(key for keys in self._keys().values() for key in keys), server=True
        )

    def _build(self, keys: frozenset[str], *, server: bool) -> ssl.SSLContext:
        context = server_context() if server else trusting_only()
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= NO_CHECK_TIME
        context.set_alpn_protocols([ALPN])
        with piped(self._certificate) as certificate, piped(private_pem(self._key)) as private:
            assert certificate is not None, "a pipe holds at least one page"
            context.load_cert_chain(certificate, private)
        for key in keys:
            context.load_verify_locations(cadata=self._anchor(key))
        return context

    def _anchor(self, text: str) -> bytes:
        """Wraps a key in a certificate, because OpenSSL can trust only certificates.
        The signer is irrelevant."""
        key = Ed25519PublicKey.from_public_bytes(b64decode(text))
        unsigned = draft(_name(key), key, common_name("gitquorum node list"), 3650, ca=True)
        return unsigned.sign(self._key, None).public_bytes(Encoding.DER)


def _name(key: Ed25519PublicKey) -> x509.Name:
    return common_name(sha256(key.public_bytes_raw()).hexdigest())

"""Tests mutual TLS between nodes on the client port.
``cluster/operations/test_machines.py`` tests it with real nodes."""

import asyncio
import ssl
from base64 import b64decode
from contextlib import suppress

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from api.server.tls import TlsLayer
from node.common.crypto import peer_tls
from node.common.crypto.keys import public_text
from node.common.crypto.peer_tls import ALPN, PeerTls
from node.common.crypto.tls import ServerCertificate
from tests.support.values.certificates import certify


class Wire(asyncio.Transport, asyncio.Protocol):
    """A fake that plays two roles for a ``TlsLayer``: the underlying socket and the application
    protocol."""

    def __init__(self):
        super().__init__()
        self.sent = ssl.MemoryBIO()
        self.received = b""

    def write(self, data):
        self.sent.write(data)

    def data_received(self, data):
        self.received += data

    def get_write_buffer_size(self):
        return 0

    def close(self):
        self.closed = True


class Nodes:
    def __init__(self, folder):
        private = {name: Ed25519PrivateKey.generate() for name in "abc"}
        self.listed = {name: [public_text(key)] for name, key in private.items()}
        self.a, self.b, self.c = (PeerTls(key, lambda: self.listed) for key in private.values())
        self.certificate = ServerCertificate(*certify(folder))

    def connect(self, context, server):
        """Connects a client that sends seven bytes at a time.
        Returns the server's classification of that client."""
        wire = Wire()
        outgoing = ssl.MemoryBIO()
        layer = TlsLayer(self.certificate.context, wire, server)
        layer.connection_made(wire)
        client = context.wrap_bio(wire.sent, outgoing, server_hostname="localhost")
        for _ in range(2):
            with suppress(ssl.SSLWantReadError):
                client.do_handshake()
                client.write(b"request")
            while outgoing.pending:
                layer.data_received(outgoing.read(7))
        if not wire.received:
            return "refused"
        return "node" if layer.get_extra_info("mutual_tls") else "client"


@pytest.fixture
def nodes(tmp_path):
    return Nodes(tmp_path)


def test_nodes_and_clients_share_a_port(nodes, tmp_path):
    assert nodes.connect(nodes.a.client("b"), nodes.b) == "node"
    assert (
        nodes.connect(ssl.create_default_context(cafile=tmp_path / "cert.pem"), nodes.b) == "client"
    )


def test_a_node_is_accepted_only_while_it_is_listed(nodes):
    keys = nodes.listed.pop("a")
    assert nodes.connect(nodes.a.client("b"), nodes.b) == "refused"
    nodes.listed["a"] = [public_text(Ed25519PrivateKey.generate()), *keys]
    assert nodes.connect(nodes.a.client("b"), nodes.b) == "node"
    del nodes.listed["a"]
    assert nodes.connect(nodes.a.client("b"), nodes.b) == "refused"


def test_one_node_cannot_impersonate_another(nodes):
    with pytest.raises(ssl.SSLCertVerificationError):
        nodes.connect(nodes.a.client("b"), nodes.c)


def test_a_certificate_with_a_listed_name_but_another_key_is_refused(nodes, monkeypatch):
    name = peer_tls._name(Ed25519PublicKey.from_public_bytes(b64decode(nodes.listed["a"][0])))
    with monkeypatch.context() as patch:
        patch.setattr(peer_tls, "_name", lambda key: name)
        stranger = PeerTls(Ed25519PrivateKey.generate(), lambda: nodes.listed)
    assert nodes.connect(stranger.client("b"), nodes.b) == "refused"


def test_a_client_that_offers_the_peer_protocol_without_a_certificate_is_refused(nodes):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols([ALPN])
    assert nodes.connect(context, nodes.b) == "refused"

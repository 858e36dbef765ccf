"""Secrets and certificates mean the same, however an editor or a shell has saved them."""

import io
import ssl

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from node.cli.client.connection import trust
from node.cli.command.deploy.join import read_invitation
from node.cli.command.setup.plan import with_broker_password
from node.common.crypto.authority import Authority
from node.common.crypto.certificates import issued_by_cluster
from node.common.crypto.invitations import InvitationText


@pytest.fixture(
    params=[("utf-8", "\r"), ("utf-8-sig", "\r\n"), ("utf-16", "\n")], ids=["CR", "BOM", "UTF-16"]
)
def saved(request):
    encoding, ending = request.param
    return lambda text: text.replace("\n", ending).encode(encoding)


@pytest.fixture
def pipe_in(saved, monkeypatch):
    def redirect(text):
        monkeypatch.setattr(
            "sys.stdin", io.TextIOWrapper(io.BytesIO(saved(text)), "utf-8", newline="\n")
        )

    return redirect


@pytest.fixture
def certificate(saved):
    return saved(Authority.new().certificate.public_bytes(Encoding.PEM).decode())


def test_the_brokers_password_is_the_first_line_of_the_input(pipe_in):
    pipe_in("secret\nanother line\n")
    assert with_broker_password("amqps://node@localhost/git") == "amqps://node:secret@localhost/git"


def test_an_invitation_is_the_first_line_of_the_input(pipe_in):
    invitation = InvitationText("node-4", "https://localhost", ())
    pipe_in(f"{invitation.encode()}\nanother line\n")
    assert read_invitation("-") == invitation


def test_the_cluster_recognizes_its_own_certificate(certificate):
    assert issued_by_cluster(certificate)


def test_git_gets_a_ca_file_that_openssl_can_read(certificate, tmp_path):
    file = tmp_path / "ca.pem"
    file.write_bytes(certificate)
    with trust.trusting(file):
        settings = dict(trust.git_settings("https://localhost"))
    context = ssl.create_default_context(cafile=settings["http.https://localhost.sslCAInfo"])
    assert len(context.get_ca_certs()) == 1

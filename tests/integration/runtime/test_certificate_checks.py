"""Every client of TLS accepts and refuses the certificates that curl does, on every Python."""

import asyncio
import re
import ssl
import subprocess
import threading
from contextlib import asynccontextmanager, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import quote
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import pytest

from broker.connection import parameters_of
from node.cli.client.rest import request
from node.cli.importing.hosts.api import opened
from node.common.net import tls
from node.common.ports.mirrors import Remote
from node.service.access import issuer_http
from node.service.delivery.mirrors.targets import HttpTargets
from node.service.delivery.receivers import HttpReceivers
from node.storage.s3.client import Retries, S3Client
from node.storage.s3.credential_source import CredentialSource
from node.storage.s3.credentials import BucketCredentials
from node.storage.s3.operations import BucketAddress
from node.storage.s3.role import Role

ROOT = Path(__file__).parents[3]
KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


@pytest.fixture(scope="module")
def issued(tmp_path_factory):
    """Makes certificates as a company's admin would. Neither CA has ``keyUsage``."""
    folder = tmp_path_factory.mktemp("certificates")

    def openssl(words):
        subprocess.run(["openssl", *words.split()], cwd=folder, check=True, capture_output=True)

    for ca in ("company", "stranger"):
        openssl(f"req -x509 {KEY} -days 900 -subj /CN={ca} -keyout {ca}.key -out {ca}.pem")
    openssl(f"req {KEY} -subj /CN=git -keyout server.key -out request")
    for name, ca, address, days in (
        ("valid", "company", "127.0.0.1", 300),
        ("wrong-name", "company", "127.0.0.2", 300),
        ("expired", "company", "127.0.0.1", 0),
        ("other-ca", "stranger", "127.0.0.1", 300),
    ):
        (folder / "names").write_text(f"subjectAltName=IP:{address}\n")
        openssl(
            f"x509 -req -in request -CA {ca}.pem -CAkey {ca}.key -set_serial 1 -days {days} "
            f"-extfile names -out {name}.pem"
        )
    return folder


@pytest.fixture(autouse=True)
def _defaults_of_python_3_13(monkeypatch):
    lenient = ssl.create_default_context

    def strict(*arguments, **options):
        context = lenient(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)


@pytest.fixture
def machine(issued, monkeypatch, tmp_path):
    """A machine whose store has the company's CA, which Python's own default CAs lack."""
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "GIT_SSL_CAINFO"):
        monkeypatch.delenv(name, raising=False)
    for name in ("AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    bundles = (str(tmp_path / "another-distribution.pem"), str(issued / "company.pem"))
    monkeypatch.setattr(tls, "MACHINE_BUNDLES", bundles)
    monkeypatch.setattr(tls, "MACHINE_FOLDER", str(tmp_path))
    tls._shared.cache_clear()
    yield
    tls._shared.cache_clear()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.was_reached = True
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_POST = do_HEAD = do_GET

    def log_message(self, *_):
        pass


@contextmanager
def serving(certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_name("server.key"))
    with HTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.was_reached = False
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


async def login(url):
    await asyncio.to_thread(request, url, "GET", "/livez", unknown=True)


async def webhook(url):
    async with closed_after(HttpReceivers()) as receivers:
        await receivers.post(url, {}, b"")


async def mirror(url):
    async with closed_after(HttpTargets([url])) as targets:
        await targets.refs(Remote("copy", f"{url}/acme/web.git", "token"), None)


async def repository_import(url):
    (await asyncio.to_thread(opened, url, {})).close()


async def company_login(url):
    async with issuer_http.client_session() as session:
        await issuer_http.read(session, url)


async def bucket(url):
    keys = BucketCredentials(CredentialSource(access_key="id", secret_key="secret"), "", "")
    client = S3Client(BucketAddress("company", "us-east-1", url), keys, Retries(()))
    async with closed_after(client):
        await client.call("HeadObject", Key="file")


async def token_service(url):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("AWS_ENDPOINT_URL_STS", url)
        patch.setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/gitquorum")
        patch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", __file__)
        await asyncio.to_thread(Role("us-east-1").keys)


async def broker(url, options=None):
    query = f"?ssl_options={quote(repr(options))}" if options else ""
    parameters = parameters_of(f"amqps://127.0.0.1/gitquorum{query}", "test")
    await handshake(url, parameters.ssl_options.context)


async def broker_with_options(url):
    await broker(url, {"ciphers": "HIGH"})


async def peer(url):
    await handshake(url, tls.peer_context())


async def handshake(url, context):
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
    (await asyncio.to_thread(opener.open, url, timeout=10)).close()


@asynccontextmanager
async def closed_after(client):
    try:
        yield client
    finally:
        await client.close()


CLIENTS = [
    login,
    webhook,
    mirror,
    repository_import,
    company_login,
    bucket,
    token_service,
    broker,
    broker_with_options,
]


@pytest.mark.usefixtures("machine")
@pytest.mark.parametrize("client", CLIENTS)
async def test_a_ca_in_the_machines_store_is_accepted(client, issued):
    assert await accepted_by(client, issued) == ["valid"]


@pytest.mark.usefixtures("machine")
async def test_a_brokers_own_ca_excludes_the_machines_store(issued):
    options = {"cafile": str(issued / "stranger.pem")}
    assert await accepted_by(lambda url: broker(url, options), issued) == ["other-ca"]


@pytest.mark.usefixtures("machine")
async def test_the_machines_store_is_trusted_for_peers_too(issued):
    assert await accepted_by(peer, issued) == ["valid", "expired"]


@pytest.mark.parametrize("client", CLIENTS)
async def test_a_plain_company_ca_is_accepted_and_bad_certificates_are_refused(
    client, issued, monkeypatch
):
    for name in ("AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(issued / "company.pem"))
    assert await accepted_by(client, issued) == ["valid"]


async def accepted_by(client, issued):
    """Returns the names of the certificates with which the client has sent a request."""
    reached = []
    for name in ("valid", "wrong-name", "expired", "other-ca"):
        # The empty answer means nothing to most clients. Only the handshake is under test.
        with serving(issued / f"{name}.pem") as server, suppress(Exception):
            await client(f"https://127.0.0.1:{server.server_port}")
        if server.was_reached:
            reached.append(name)
    return reached


def test_only_one_module_builds_tls_contexts():
    builds = re.compile(r"create_default_context\(|SSLContext\(|TCPConnector\(|HTTPSHandler\(\)")
    found = [
        str(file.relative_to(ROOT))
        for package in ("node", "api", "broker")
        for file in (ROOT / package).rglob("*.py")
        if builds.search(file.read_text())
    ]
    assert found == ["node/common/net/tls.py"]

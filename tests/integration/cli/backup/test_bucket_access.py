"""How a schedule reaches its bucket: key files, a private CA, a role, and the node's trial."""

import json
import os
import socket
import ssl
import threading
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from node.cli.backup.secrets import secrets_of
from node.cli.client.errors import Exit
from node.cli.command.backup.destination import destination_of
from node.cli.command.options import StoreOptions
from node.cli.command.schedule.job import perform
from node.cli.deploy.local.home import Home
from node.records.catalog.backup_schedules import Plan
from node.service.backups.runner import BackupJob
from tests.support.backup_bucket import URL, backup_bucket
from tests.support.exits import refused
from tests.support.fakes.s3 import APPENDER, bucket
from tests.support.values.certificates import certify

ROLE = {"AccessKeyId": "role", "SecretAccessKey": "s", "Expiration": "2999-01-01T00:00:00Z"}


class _RoleHandler(BaseHTTPRequestHandler):
    """Stands in for the metadata services of a machine and a container, and the token service."""

    def do_PUT(self):
        self._answer("session")

    def do_GET(self):
        token = "container" if self.path == "/container" else "machine"
        self._answer("backups" if self.path.endswith("/") else json.dumps(ROLE | {"Token": token}))

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        text = "".join(f"<{name}>{value}</{name}>" for name, value in ROLE.items())
        text += "<SessionToken>pod</SessionToken>"
        for tag in ("Credentials", "AssumeRoleWithWebIdentityResult", "Response"):
            text = f"<{tag}>{text}</{tag}>"
        self._answer(text)

    def _answer(self, text):
        self.server.paths.append(self.path)
        self.send_response(self.server.status)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


@pytest.fixture(autouse=True)
def roles(monkeypatch):
    """Points every source of a role at a fake. botocore can resolve no other address."""
    resolve = socket.getaddrinfo

    def only_loopback(host, *rest, **more):
        assert host in ("127.0.0.1", "localhost")
        return resolve("127.0.0.1", *rest, **more)

    monkeypatch.setattr(socket, "getaddrinfo", only_loopback)
    for name in list(os.environ):
        if name.startswith("AWS_") or name.upper().endswith("_PROXY"):
            monkeypatch.delenv(name)
    with HTTPServer(("127.0.0.1", 0), _RoleHandler) as fake:
        fake.url = f"http://127.0.0.1:{fake.server_port}"
        fake.paths = []
        fake.status = 200
        monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", fake.url)
        monkeypatch.setenv("AWS_ENDPOINT_URL_STS", fake.url)
        monkeypatch.setenv("AWS_DEFAULTS_MODE", "auto")  # this invites botocore to ask for a region
        thread = threading.Thread(target=fake.serve_forever, args=(0.01,))
        thread.start()
        yield fake
        fake.shutdown()
        thread.join()


@pytest.fixture
def server(roles):
    with backup_bucket() as server:
        yield server


@pytest.fixture
def trial(tmp_path):
    """Returns the error of a node that tries the stored secrets."""
    return lambda secrets: perform(BackupJob("trial", Plan(URL), secrets, ()), Home(tmp_path)).error


def stored(**options):
    destination = destination_of(URL, StoreOptions(no_encryption=True, **options))
    return secrets_of(destination)


def test_a_trial_needs_the_right_to_write_but_not_to_delete(server, trial):
    assert trial(stored()) == ""
    assert list(server.objects) == ["/files/git/gitquorum-backups-1"]
    os.environ["AWS_ACCESS_KEY_ID"] = APPENDER
    assert trial(stored()) == ""
    server.fault = "read-only"
    assert "AccessDenied to s3:PutObject" in trial(stored())


def test_a_schedule_carries_a_private_ca(server, trial, tmp_path):
    certificate, key = certify(tmp_path, timedelta(days=1), "localhost")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    with bucket(tls) as private:
        os.environ["AWS_ENDPOINT_URL_S3"] = f"https://localhost:{private.server_port}"
        os.environ["SSL_CERT_FILE"] = str(certificate)
        secrets = stored()
        del os.environ["SSL_CERT_FILE"]
        assert trial(secrets) == ""
        assert "for a private CA" in trial(stored())


def test_amazon_is_addressed_by_path_as_in_earlier_releases(server, monkeypatch):
    monkeypatch.delenv("AWS_ENDPOINT_URL_S3")
    destination = destination_of(URL, StoreOptions(no_encryption=True))
    assert not destination.endpoint
    assert not destination.virtual_host


@pytest.mark.parametrize(("source", "requests"), [("machine", 3), ("container", 1), ("pod", 1)])
def test_a_node_uses_its_role_if_asked(server, roles, trial, tmp_path, source, requests):
    secrets = stored(s3_role=True)
    assert "access_key" not in secrets
    if source == "container":
        os.environ["AWS_CONTAINER_CREDENTIALS_FULL_URI"] = f"{roles.url}/container"
    elif source == "pod":
        (tmp_path / "token").write_text("the pod's token")
        os.environ["AWS_WEB_IDENTITY_TOKEN_FILE"] = str(tmp_path / "token")
        os.environ["AWS_ROLE_ARN"] = "arn:aws:iam::123456789012:role/backups"
    server.token = source
    assert trial(secrets) == ""
    assert len(roles.paths) == requests


def test_a_missing_role_is_not_replaced_by_keys_in_the_environment(server, roles, trial):
    roles.status = 404
    assert "has no role" in trial(stored(s3_role=True))
    assert server.requests == []


def test_no_role_is_used_by_default(server, roles, trial):
    server.fault = "revoked"
    assert "InvalidAccessKeyId" in trial(stored())
    del os.environ["AWS_ACCESS_KEY_ID"]
    with refused(Exit.USAGE, "needs credentials"):
        stored()
    assert roles.paths == []


@pytest.mark.parametrize(
    "form", ["{}", '"{}"', "'{}'", "\u201c{}\u201d", "{} # new", "{}\t; new", '"{}"  # a "new" key']
)
def test_keys_are_read_without_their_quotes_and_comments(server, tmp_path, form):
    file = tmp_path / "credentials"
    file.write_text(
        f"[default]\naws_access_key_id = {form.format('id')}\n"
        f"aws_secret_access_key = {form.format('a#b;c')}\n"
    )
    found = json.loads(stored(s3_credentials=file))
    assert found["access_key"] == "id"
    assert found["secret_key"] == "a#b;c"


def test_a_refused_key_that_has_a_quote_is_explained(server, trial):
    os.environ["AWS_ACCESS_KEY_ID"] = '"key"'
    server.fault = "revoked"
    assert "seems to include a quote" in trial(stored())

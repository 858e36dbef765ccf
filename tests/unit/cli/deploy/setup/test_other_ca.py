"""Certificates from another CA, such as certbot's: which are refused and why, and that neither a
restore nor a login goes on with the wrong CA."""

import ssl
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from node.cli.client import store
from node.cli.client.connection import trust
from node.cli.client.errors import CommandError
from node.cli.command.output import Output
from node.cli.command.remote import login
from node.cli.command.setup import names
from node.cli.deploy import authority
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.setup import folder, former
from node.cli.deploy.setup.plan import Founding
from node.cli.diagnose.doctor.certificates import same_authority
from node.cluster.membership.welcome import welcome
from node.common.crypto.certificates import OTHER_CA
from node.common.net.tls import trusting_only
from node.common.platform.users import config_folder
from node.config import Config

HOST = "127.0.0.1"
EC = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"


def openssl(place, words):
    command = f"openssl req -x509 -nodes -days 90 {words}"
    subprocess.run(command.split(), cwd=place, check=True, capture_output=True)


def lineage(place, key=EC, extension="extendedKeyUsage=serverAuth"):
    """Makes a folder like certbot's, with its CA in ``public.pem``."""
    place.mkdir()
    openssl(place, f"{EC} -subj /CN=public -keyout public.key -out public.pem")
    openssl(
        place,
        f"{key} -subj /CN=node -CA public.pem -CAkey public.key -addext {extension} "
        f"-addext basicConstraints=CA:false -addext subjectAltName=IP:{HOST} "
        "-keyout privkey.pem -out fullchain.pem",
    )
    return place


@pytest.mark.parametrize(
    ("options", "chain", "said"),
    [
        ({}, "{leaf}\n", ""),
        ({}, "{leaf}\n{ca}\n", ""),
        ({"key": "-newkey rsa:2048"}, "{leaf}\n{ca}\n", ""),
        ({}, "{leaf}{ca}\n", "without a line break"),
        ({}, "{ca}\n{leaf}\n", "must begin with the node's own"),
        ({}, "{ca}\n", "privkey.pem does not belong"),
        ({"key": "-newkey rsa:1024"}, "{leaf}\n", "key is too short"),
        ({"extension": "extendedKeyUsage=clientAuth"}, "{leaf}\n", "serverAuth"),
        ({"extension": "keyUsage=cRLSign"}, "{leaf}\n{ca}\n", "serverAuth"),
        ({"extension": "1.2.3.4=critical,ASN1:NULL"}, "{leaf}\n", "critical extension"),
    ],
)
def test_a_certificate_that_no_client_accepts_is_refused_for_its_own_fault(
    tmp_path, options, chain, said
):
    live = lineage(tmp_path / "live", **options)
    leaf = (live / names.CHAIN).read_text().strip()
    ca = (live / "public.pem").read_text().strip()
    (live / names.CHAIN).write_text(chain.format(leaf=leaf, ca=ca))
    if said:
        with pytest.raises(CommandError, match=said):
            names._checked(live, HOST)
    else:
        assert names._checked(live, HOST)


def found(place, shared=None):
    place.mkdir(exist_ok=True)
    plan = Founding(f"https://{HOST}:1", "", "gitquorum", None, "", b"", shared=shared)
    folder.configure(place, plan, Output())
    return Config.from_file(place / "node.toml")


def install(live, place):
    (place / authority.KEY).write_bytes((live / names.PRIVATE_KEY).read_bytes())
    (place / authority.CERTIFICATE).write_bytes((live / names.CHAIN).read_bytes())


class Alive(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"status": "alive"}')

    def log_message(self, *_):
        """Suppresses the request log."""


@contextmanager
def serving(place):
    """Yields a node that only presents the folder's certificate, and says that it is alive."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(place / authority.CERTIFICATE, place / authority.KEY)
    with HTTPServer((HOST, 0), Alive) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.handle_error = lambda *_: None  # some clients leave after the handshake
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield ClusterNode(place.name, 0, place, f"https://{HOST}:{server.server_port}")
        finally:
            server.shutdown()
            thread.join()


def findings(*places):
    with ExitStack() as stack:
        nodes = [stack.enter_context(serving(place)) for place in places]
        return [each.detail for each in same_authority({node: {"running": True} for node in nodes})]


def test_a_restore_keeps_the_machines_certificate_and_doctor_names_a_node_without_one(
    tmp_path, monkeypatch
):
    live = lineage(tmp_path / "live")
    monkeypatch.setenv("SSL_CERT_FILE", str(live / "public.pem"))
    same = tmp_path / "same"
    empty = tmp_path / "empty"
    config = found(same)
    assert findings(same) == []
    install(live, same)
    shared = welcome(config, config.members)

    (same / "data").mkdir(exist_ok=True)
    former.put_aside(same)
    found(same, shared)
    assert (same / authority.CERTIFICATE).read_bytes() == (live / names.CHAIN).read_bytes()
    assert findings(same) == []

    restored = found(empty, shared)
    assert welcome(restored, restored.members).other_ca
    assert "clients will reject empty," in findings(empty)[0]
    (empty / OTHER_CA).unlink()
    assert findings(empty) == []
    assert "clients will reject empty," in findings(same, empty)[0]


def test_a_restored_cluster_gets_a_bucket_prefix_of_its_own(tmp_path):
    config = found(tmp_path / "old")
    shared = welcome(config, config.members)
    shared.settings.update(lfs_store="s3://bucket/git", lfs_access_key="id", lfs_secret_key="s")
    first = found(tmp_path / "first", shared)
    second = found(tmp_path / "second", welcome(first, first.members))
    assert first.lfs_store != second.lfs_store
    assert first.lfs_store.rpartition("/")[0] == "s3://bucket/git"
    assert second.lfs_store.rpartition("/")[0] == "s3://bucket/git"


def test_a_second_login_keeps_the_saved_ca_only_if_the_cluster_still_uses_it(tmp_path, monkeypatch):
    live = lineage(tmp_path / "live")
    node = tmp_path / "node"
    found(node)
    system = trusting_only((live / "public.pem").read_text())
    system.load_verify_locations(node / authority.CA)
    monkeypatch.setattr(trust, "tls_context", lambda url: system)
    for name in ("SSL_CERT_FILE", "GIT_SSL_CAINFO"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr(store, "configure_git", lambda: "")
    monkeypatch.setattr(login, "_read_token", lambda url: "token")
    who = {"account": "ada", "name": "ada", "cluster_admin": True, "ends": None}
    monkeypatch.setattr(login, "_check_token", lambda url, token: who)

    def git_has_ca_after_login():
        with serving(node) as served:
            store.save(store.Login((served.url,)), "ada", "old", trust.read_ca(node / authority.CA))
            login.login([served.url], None, Output())
            settings = (config_folder() / "gitconfig").read_text()
            return f'[http "{served.url}"]\n\tsslCAInfo' in settings

    assert git_has_ca_after_login()
    install(live, node)
    assert not git_has_ca_after_login()

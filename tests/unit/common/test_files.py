"""Files are parsed identically regardless of encoding and line endings.
An unusable file is refused with a reason."""

import json

import pytest

from node.__main__ import main
from node.cli.client.errors import CommandError, Exit
from node.cli.command.access import keys, transfer
from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from node.cli.deploy.local.settings_file import set_transport
from node.common.crypto.host_keys import read_host_keys
from node.common.crypto.keys import public_text, read_hook_key, read_private
from node.common.crypto.tls import ServerCertificate
from node.common.text.files import InvalidFile, decode, read_toml
from node.config import Config
from tests.support.fakes.access_node import AccessNode
from tests.support.fakes.canned_server import answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.values.certificates import certify


@pytest.fixture(params=["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def resave(request):
    def save(*paths):
        for path in paths:
            path.write_bytes(path.read_text().replace("\n", "\r\n").encode(request.param))

    return save


def test_configuration_keys_and_certificates_parse_the_same_in_every_encoding(tmp_path, resave):
    home = Home(tmp_path)
    (node,) = init(home, nodes=1).nodes
    certificate, tls_key = certify(tmp_path)
    host_keys = node.folder / "ssh.key"
    public_key = tmp_path / "id.pub"
    public_key.write_text(f"{read_host_keys(host_keys)[0].public} zoë@laptop\n")

    def read():
        return (
            home.load(),
            Home(node.folder).load(),
            Config.from_file(node.config),
            public_text(read_private(node.key)),
            read_host_keys(host_keys),
            keys.read(public_key),
            ServerCertificate(certificate, tls_key).ends_at,
        )

    before = read()
    resave(home.file, node.config, node.key, host_keys, public_key, certificate, tls_key)
    assert read() == before
    set_transport(node.config, "amqp://a:b@localhost/")
    assert Config.from_file(node.config).transport == "amqp"


def test_the_webhook_key_is_read_and_copied_byte_for_byte(tmp_path, resave):
    folders = [node.folder for node in init(Home(tmp_path), nodes=2).nodes]
    first, second = (folder / "hook.key" for folder in folders)
    resave(first)
    second.unlink()
    shared_keys.complete(folders)
    assert read_hook_key(first) == read_hook_key(second) == first.read_bytes().strip()


def test_access_import_reads_every_encoding(tmp_path, resave):
    file = tmp_path / "access.json"
    file.write_text(
        json.dumps(
            {"ada": {"kind": "user"}, "ada/web": {"about": "Zoë"}}, indent=2, ensure_ascii=False
        )
    )
    wanted = json.loads(file.read_text())
    resave(file)
    with answering(AccessNode({}, "ada/web")) as node:
        node.answer("GET /whoami", 200, {"cluster_admin": True})
        transfer.import_(node.url, file, Recorder(), yes=True)
    assert node.record("ada/web")["about"] == wanted["ada/web"]["about"]


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        pytest.param("[" * 200_000 + "]" * 200_000, "the limit is 32 levels", id="very deep"),
        pytest.param('{"a":' * 500 + "1" + "}" * 500, "the limit is 32 levels", id="deep"),
        pytest.param("9" * 10_000, "not valid JSON", id="long number"),
        pytest.param(
            '{"ada": {"admin": false, "admin": true}}', "'admin' appears twice", id="duplicate"
        ),
        pytest.param("", "the limit is 64 MiB", id="huge"),
    ],
)
def test_access_import_refuses_unusable_json_before_asking_a_node(
    tmp_path, monkeypatch, content, cause
):
    monkeypatch.setattr(transfer, "FILE_BYTES_MAX", 64 * 1024**2)
    with (tmp_path / "access.json").open("w") as file:
        file.write(content)
        file.truncate(len(content) or 1024**3)
    with answering(AccessNode()) as node, pytest.raises(CommandError, match=cause) as refused:
        transfer.import_(node.url, tmp_path / "access.json", Recorder(), yes=True)
    assert refused.value.code == Exit.USAGE
    assert node.asked == []


def test_a_legacy_code_page_is_refused_with_the_line_number(tmp_path, capsys):
    (tmp_path / "node.toml").write_bytes('port = 1\ndata_dir = "Büro"\n'.encode("latin-1"))
    assert main(["-C", str(tmp_path), "status"]) == Exit.FAILED
    assert "node.toml, line 2: not valid UTF-8" in capsys.readouterr().err


def test_deeply_nested_toml_is_refused(tmp_path):
    (tmp_path / "node.toml").write_text("a = " + "[" * 5000)
    with pytest.raises(InvalidFile, match="nested too deeply"):
        read_toml(tmp_path / "node.toml")


def test_every_byte_order_mark_is_stripped_from_concatenated_files():
    assert (
        decode("leaf\r\n".encode("utf-8-sig") + "issuer\r\n".encode("utf-8-sig"), "chain")
        == "leaf\nissuer\n"
    )

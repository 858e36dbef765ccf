"""Invalid configuration produces a clear message, never a traceback."""

import subprocess
import sys
from pathlib import Path

import pytest
from pydantic import ValidationError

from node.common.crypto.keys import KeyRefused, read_private, write_private
from node.common.fault_points import FaultPoint
from node.config import Config, StoredConfig, plain

CORP = '{name = "corp", url = "https://login.example.org/", audience = "git"}'


def write(tmp_path: Path, *lines: str) -> Path:
    public = write_private(tmp_path / "key.pem")
    members = [
        (
            f'[[members]]\nid = "node-{n}"\nurl = "http://127.0.0.1:{3000 + n}"\n'
            f'public_keys = ["{public}"]'
        )
        for n in (1, 2, 3)
    ]
    head = ['node_id = "node-1"', 'data_dir = "data"', 'private_key = "key.pem"', *lines]
    path = tmp_path / "node.toml"
    path.write_text("\n".join([*head, *members]) + "\n")
    return path


def test_a_quorum_may_be_written_as_a_number(tmp_path: Path) -> None:
    assert Config.from_file(write(tmp_path, "quorum = 3")).write_quorum == 3


def test_stored_settings_are_validated_again_only_after_a_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write(tmp_path, "quorum = 3")
    assert StoredConfig.from_file(path) is StoredConfig.from_file(path)
    path.write_text(path.read_text().replace("quorum = 3", "quorum = 2"))
    assert StoredConfig.from_file(path).write_quorum == 2
    monkeypatch.setenv("GITQUORUM_QUORUM", "all")
    assert StoredConfig.from_file(path).write_quorum == 3


def test_relative_paths_and_fault_point_names_are_resolved(tmp_path: Path) -> None:
    config = Config.from_file(write(tmp_path, 'fault_points = ["after-accept"]'))
    assert config.data_dir == tmp_path / "data"
    assert config.fault_points == (FaultPoint.AFTER_ACCEPT,)


def test_a_key_listed_as_both_current_and_retired_is_refused(tmp_path: Path) -> None:
    path = write(tmp_path)
    *_, key = path.read_text().splitlines()
    path.write_text(path.read_text() + key.replace("public_keys", "retired_keys"))
    with pytest.raises(ValidationError, match=r"node-3 .*public_keys.*retired_keys"):
        Config.from_file(path)


def test_an_issuer_url_is_not_normalized(tmp_path: Path) -> None:
    """A JWT's issuer must match the configured URL exactly, including any trailing slash."""
    assert (
        Config.from_file(write(tmp_path, f"issuers = [{CORP}]")).issuers[0].url
        == "https://login.example.org/"
    )


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("quorum = 1", "a quorum of 1 of 3 is not a majority"),
        ('fault_points = ["nonsense"]', "fault_points.0: Input should be"),
        ("prot = 3", "prot: this release has no such setting"),
        ('public_url = "git.example.org"', "is not an http:// or https:// URL"),
        ('public_url = "http://user:secret@git.example.org"', "no user, query or fragment"),
        (
            'public_url = "http://git.example.org:99999"',
            "is not a usable address: Port out of range",
        ),
        ('public_url = "http://git.example.org:0"', "the port must not be 0"),
        ('public_url = "http://git\\u0000.example.org"', "a space or a control character"),
        ('public_url = "http://git .example.org"', "a space or a control character"),
        ('public_url = "http://git..example.org"', "is not a usable address"),
        (
            'issuers = [{name = "corp", url = "http://login.example.org", audience = "git"}]',
            "must begin with https://",
        ),
        (
            'issuers = [{name = "a/b", url = "https://login.example.org", audience = "git"}]',
            "issuers.0.name: ",
        ),
        (f"issuers = [{CORP}, {CORP}]", "two issuers share a name or a URL"),
        ("suspect_after_s = 0.1", "suspect_after_s must be longer than heartbeat_s"),
    ],
)
def test_a_wrong_setting_is_reported_in_one_plain_line(
    tmp_path: Path, line: str, said: str
) -> None:
    with pytest.raises(ValidationError) as refused:
        Config.from_file(write(tmp_path, line))
    told = plain(refused.value)
    assert said in told
    assert "Value error" not in told
    assert len(told.splitlines()) == 1


OUTSIDE = (
    "sends traffic over the network without TLS: use tls_certificate, https:// and amqps://, "
    "or set plaintext = true"
)


@pytest.mark.parametrize(
    ("line", "what"),
    [
        ('host = "0.0.0.0"', "host = 0.0.0.0"),
        ('host = "::"', "host = ::"),
        ('otlp_url = "http://jaeger:4318/v1/traces"', "otlp_url = http://jaeger:4318/v1/traces"),
        ('transport = "amqp"\namqp_url = "amqp://a:geheim@broker/v"', "the broker on broker"),
        (
            'transport = "amqp"\namqp_url = "amqp://a:p@localhost/v,amqp://a:p@10.0.0.1/v"',
            "the broker on 10.0.0.1",
        ),
        (
            'members = [{id = "node-1", url = "http://git1.example.org", public_keys = ["k"]}]',
            "http://git1.example.org",
        ),
    ],
)
def test_remote_connections_need_tls_or_the_plaintext_setting(
    tmp_path: Path, line: str, what: str
) -> None:
    path = write(tmp_path, line, 'access = "tokens"')
    if "members" in line:
        path.write_text(path.read_text().partition("[[members]]")[0])
    with pytest.raises(ValidationError) as refused:
        Config.from_file(path)
    assert f"{what} {OUTSIDE}" in plain(refused.value)
    path.write_text("plaintext = true\n" + path.read_text())
    assert Config.from_file(path).plaintext


@pytest.mark.parametrize(
    ("line", "what"),
    [
        ('host = "0.0.0.0"', "host = 0.0.0.0"),
        (
            'members = [{id = "node-1", url = "https://git1.example.org", public_keys = ["k"]}]',
            "https://git1.example.org",
        ),
    ],
)
def test_open_access_is_allowed_only_on_a_single_machine(
    tmp_path: Path, line: str, what: str
) -> None:
    path = write(tmp_path, 'access = "open"', "plaintext = true", line)
    if "members" in line:
        path.write_text(path.read_text().partition("[[members]]")[0])
    with pytest.raises(ValidationError) as refused:
        Config.from_file(path)
    assert f'{what} is not a local address: set access = "tokens"' in plain(refused.value)
    path.write_text(path.read_text().replace('"open"', '"tokens"'))
    assert Config.from_file(path).access == "tokens"


def test_remote_connections_are_allowed_over_tls(tmp_path: Path) -> None:
    lines = (
        'host = "0.0.0.0"',
        'tls_certificate = "cert.pem"',
        'tls_key = "tls.pem"',
        'access = "tokens"',
    )
    path = write(tmp_path, *lines, 'transport = "amqp"', 'amqp_url = "amqps://a:p@broker/v"')
    path.write_text(path.read_text().replace("http://127.0.0.1", "https://git.example.org"))
    assert Config.from_file(path).tls_certificate == tmp_path / "cert.pem"


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "said"),
    [("quorum = 1", "a quorum of 1 of 3 is not a majority"), ("port = [", "is not TOML")],
)
def test_serve_reports_a_config_error_in_one_line_and_exits_with_1(
    tmp_path: Path, line: str, said: str
) -> None:
    command = [sys.executable, "-P", "-m", "node", "serve", "--config", str(write(tmp_path, line))]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1
    assert said in done.stderr
    assert "Traceback" not in done.stderr
    assert "Value error" not in done.stderr
    assert len(done.stderr.splitlines()) == 1


def test_the_public_url_is_used_for_clients_but_not_for_peers(tmp_path: Path) -> None:
    assert Config.from_file(write(tmp_path)).client_url == "http://127.0.0.1:3001"
    (tmp_path / "key.pem").unlink()
    config = Config.from_file(write(tmp_path, 'public_url = "https://git.example.org/"'))
    assert config.client_url == "https://git.example.org"
    assert config.urls[config.me] == "http://127.0.0.1:3001"


def test_a_key_readable_by_others_is_refused_and_the_error_shows_the_fix(tmp_path: Path) -> None:
    path = tmp_path / "key.pem"
    write_private(path)
    path.chmod(0o644)
    with pytest.raises(KeyRefused, match="run: chmod 600"):
        read_private(path)


@pytest.mark.parametrize(
    ("url", "said"),
    [
        ("http://a:geheim@h/v", "URL 1 in amqp_url is not amqp://"),
        ("amqp://a:geheim@h/v,", "URL 2 in amqp_url is not amqp://"),
        ("amqp://a:geheim@h/v,amqp://a:geheim@h:99999/v", "URL 2 in amqp_url is not amqp://"),
        (
            "amqp://a:geheim@h/v,amqp://b:geheim@i/v",
            "all URLs in amqp_url need the same user, password and vhost",
        ),
        (
            "amqp://a:geheim@h/v,amqp://a:geheim@i/w",
            "all URLs in amqp_url need the same user, password and vhost",
        ),
    ],
)
def test_bad_amqp_urls_are_refused_without_showing_the_password(
    tmp_path: Path, url: str, said: str
) -> None:
    with pytest.raises(ValidationError) as refused:
        Config.from_file(write(tmp_path, 'transport = "amqp"', f'amqp_url = "{url}"'))
    assert said in plain(refused.value)
    assert "geheim" not in plain(refused.value)


def test_printing_a_configuration_shows_no_password(tmp_path: Path) -> None:
    config = Config.from_file(
        write(tmp_path, 'transport = "amqp"', 'amqp_url = "amqps://a:geheim@h/v"')
    )
    assert config.amqp_url == "amqps://a:geheim@h/v"
    for shown in (repr(config), str(config), f"{config}"):
        assert "node-1" in shown
        assert "geheim" not in shown


def test_broker_urls_and_the_queue_type_are_configurable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    urls = "amqps://a:p%2Cw@one/v, amqps://a:p%2Cw@two:5673/v"
    monkeypatch.setenv("GITQUORUM_QUEUE_TYPE", "quorum")
    path = write(tmp_path, 'transport = "amqp"', f'amqp_url = "{urls}"')
    config = Config.from_file(path)
    assert config.amqp_url == urls
    assert config.queue_type == "quorum"
    monkeypatch.delenv("GITQUORUM_QUEUE_TYPE")
    assert Config.from_file(path).queue_type == "classic"


def test_otlp_url_must_be_a_complete_url_or_empty(tmp_path: Path) -> None:
    assert Config.from_file(write(tmp_path, 'otlp_url = ""')).otlp_url is None
    (tmp_path / "key.pem").unlink()
    with pytest.raises(ValidationError, match="http://localhost:4318/v1/traces"):
        Config.from_file(write(tmp_path, 'otlp_url = "http://localhost:4318/"'))

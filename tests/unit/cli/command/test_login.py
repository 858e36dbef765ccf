"""Tests logging in, and how commands choose which cluster to contact."""

import io
import json
import subprocess
import sys

import pytest

from node.__main__ import main
from node.cli.client import store
from node.cli.client.connection.urls import may_share_token, node_url
from node.cli.client.errors import Exit
from node.common.platform.users import config_folder
from tests.support.fakes.canned_server import Server, answering

ADA = {
    "access": "tokens",
    "name": "ada/laptop",
    "account": "ada",
    "may": "write",
    "cluster_admin": False,
    "ends": None,
}


@pytest.fixture
def node(tmp_path, monkeypatch):
    """Serves a fake node under the path /git, and gives the user an empty home folder."""

    def answer(asked):
        if asked.path != "/git/whoami":
            return 404, {}, {}
        return (
            (200, ADA, {})
            if asked.headers.get("Authorization") == "Bearer gqt_good"
            else (401, {"detail": "Unknown."}, {})
        )

    monkeypatch.chdir(tmp_path)
    for name in (
        "GITQUORUM_HOME",
        "GITQUORUM_NODE",
        "GITQUORUM_TOKEN",
        "XDG_CONFIG_HOME",
        "GIT_CONFIG_GLOBAL",
        "GIT_ASKPASS",
    ):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("GIT_TERMINAL_PROMPT", "0")
    with answering(Server(otherwise=answer)) as server:
        server.url += "/git"
        server.answer("GET /git/livez", 200, {"status": "alive"})
        yield server


@pytest.fixture
def login(monkeypatch):
    def run(*urls, token="gqt_good"):
        monkeypatch.setattr(
            sys, "stdin", io.TextIOWrapper(io.BytesIO(f"{token}\r\n".encode("utf-8-sig")))
        )
        return main(["login", *urls])

    return run


def git_password(url):
    done = subprocess.run(
        ["git", "credential", "fill"],
        input=f"url={url}\n",
        text=True,
        capture_output=True,
        check=False,
    )
    return done.stdout.partition("password=")[2].strip()


def test_git_gets_the_token_only_for_the_logged_in_cluster(node, login, tmp_path, capsys):
    settings = "[credential]\n\thelper = store\n"
    (tmp_path / ".gitconfig").write_text(settings)
    assert login(f"{node.url}/") == login(f"{node.url}/ada/web.git") == Exit.OK
    assert store.logins() == [store.Login((node.url,))]
    assert store.find().credential_file.stat().st_mode & 0o777 == 0o600
    assert git_password(f"{node.url}/ada/web.git") == "gqt_good"
    assert git_password(f"{node.url}ea/ada/web.git") == ""
    assert "gqt_good" not in "".join(capsys.readouterr())
    assert main(["whoami", "--json"]) == Exit.OK
    assert json.loads(capsys.readouterr().out) == {"url": node.url, **ADA}
    assert main(["logout"]) == main(["logout"]) == Exit.OK
    assert (tmp_path / ".gitconfig").read_text() == settings
    assert not any("gqt_good" in path.read_text() for path in config_folder().iterdir())
    assert main(["repo", "list"]) == Exit.NOT_FOUND
    assert "gitquorum login URL" in capsys.readouterr().err


def test_a_failed_login_preserves_the_previous_login(node, login):
    assert login(node.url) == Exit.OK
    assert login(node.url, token="gqt_bad") == Exit.FAILED
    assert login(node.url, token="") == Exit.USAGE
    assert login(f"{node.url}/wrong") == Exit.UNAVAILABLE
    assert "Authorization" not in node.asked[-1].headers
    assert store.find().token == "gqt_good"


def test_plain_http_to_another_machine_needs_a_flag(node, login, monkeypatch):
    monkeypatch.setattr("node.cli.command.remote.login.is_loopback", lambda url: False)
    assert login(node.url) == Exit.USAGE
    assert node.asked == []
    assert login(node.url, "--plaintext") == Exit.OK


def test_commands_fail_over_to_another_node_saved_at_login(node, login):
    with answering(Server(answers=dict(node.answers), otherwise=node.otherwise)) as first:
        assert login(f"{first.url}/git", node.url) == Exit.OK
    assert main(["whoami"]) == Exit.OK


def test_a_command_with_a_mistyped_folder_does_not_use_the_saved_login(node, login):
    login(node.url)
    node.asked.clear()
    assert main(["-C", "stagign", "repo", "delete", "ada/web", "--yes"]) == Exit.NOT_FOUND
    assert node.asked == []


@pytest.mark.parametrize(
    "command",
    [
        "status",
        "verify",
        "doctor",
        "selfcheck",
        "dataloss",
        "repair a/b --node 2",
        "rejoin --node 2",
        "ssh known-hosts",
    ],
)
def test_cluster_wide_commands_use_the_node_url_from_the_environment(
    node, monkeypatch, capsys, command
):
    monkeypatch.setenv("GITQUORUM_NODE", node.url)
    monkeypatch.setenv("GITQUORUM_TOKEN", "\ufeffgqt_good\r")
    assert main(command.split()) != Exit.OK
    assert node.asked[0].headers["Authorization"] == "Bearer gqt_good"
    assert "gitquorum up" not in "".join(capsys.readouterr())


def test_pagination_works_if_the_node_url_has_a_path_prefix(node, capsys):
    node.answer(
        "GET /git/repos?limit=100",
        200,
        {"repositories": []},
        Link='</git/repos?cursor=a>; rel="next"',
    )
    node.answer("GET /git/repos?cursor=a", 200, {"repositories": [{"repo_id": "ada/web"}]})
    assert main(["repo", "list", "--node", node.url]) == Exit.OK
    assert "ada/web" in capsys.readouterr().out


def test_a_token_is_never_shared_with_a_plain_http_node():
    assert node_url(" Git.Example.org:443/Code/ ") == "https://git.example.org/Code"
    assert may_share_token("https://a.example", "https://b.example")
    assert not may_share_token("https://a.example", "http://b.example")
    assert not may_share_token("http://a.example", "http://127.0.0.1:3002")


def test_a_ca_file_with_trust_settings_is_refused_with_the_command_that_converts_it(
    tmp_path, capsys, node
):
    (tmp_path / "ca.pem").write_text(
        "-----BEGIN TRUSTED CERTIFICATE-----\nMIIB\n-----END TRUSTED CERTIFICATE-----\n"
    )
    assert main(["login", node.url, "--ca-file", "ca.pem"]) == Exit.USAGE
    assert "openssl x509 -in ca.pem" in " ".join(capsys.readouterr().err.split())


@pytest.fixture
def blocked(node, monkeypatch):
    """Returns the addresses that commands have tried. None of them can be reached."""
    tried = []

    def connect(host, port, _):
        tried.append((host, port))
        raise TimeoutError

    monkeypatch.setattr("node.cli.client.connection.names.connect", connect)
    for name in ("https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"):
        monkeypatch.delenv(name, raising=False)
    return tried


def test_login_advises_a_proxy_if_it_cannot_connect(blocked, login, monkeypatch, capsys):
    advice = "run: gitquorum login https://git.example.org --proxy "
    assert login("git.example.org") == Exit.UNAVAILABLE
    assert capsys.readouterr().err.endswith(f"{advice}http://HOST:PORT\n")
    monkeypatch.setenv("HTTPS_PROXY", "http://ada:secret@proxy.example.org:3128")
    assert main(["whoami", "--node", "https://git.example.org"]) == Exit.UNAVAILABLE
    assert capsys.readouterr().err.endswith(f"{advice}http://proxy.example.org:3128\n")
    assert set(blocked) == {("git.example.org", 443)}


@pytest.mark.parametrize("proxy", ["socks5://a:secret@b", "https://b", "b:port", "http://b/x.pac"])
def test_login_refuses_a_proxy_that_it_cannot_use(blocked, login, capsys, proxy):
    assert login("git.example.org", "--proxy", proxy) == Exit.USAGE
    assert "secret" not in capsys.readouterr().err
    assert blocked == []


def test_a_token_passes_a_remote_proxy_unencrypted_only_on_request(blocked, node, login):
    assert login(node.url, "--proxy", "proxy.example.org:3128") == Exit.USAGE
    assert blocked == []

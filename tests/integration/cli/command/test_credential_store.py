"""Tests which secret the CLI sends to each address, and how git is configured to find the
secret."""

import json
import os
import stat
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.__main__ import main
from node.cli.client import rest
from node.cli.client.errors import CommandError, Exit
from node.cli.client.git import settings_environment
from node.cli.client.rest import acting_with
from node.cli.deploy import credential_store as wallet
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import git_credentials
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from node.cli.diagnose.selfcheck import run_git
from node.common.crypto.keys import Keyring, read_private
from node.config import Config
from node.protocol.model.ids import NodeId
from node.protocol.model.times import Now
from node.records.access.credentials.operators import credential
from tests.support.exits import refused
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder, base_port, fake_home

ELSEWHERE = "http://git.example.org"


@pytest.fixture(autouse=True)
def nobody(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Simulates a user without any git configuration or token."""
    for name in [
        name for name in os.environ if name.startswith("GIT") and name != "GITQUORUM_SYSTEM_ROOT"
    ]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    monkeypatch.setattr(wallet, "_is_running", lambda node: node.port != 4003)


@pytest.fixture
def home(tmp_path: Path) -> Home:
    made = Home(tmp_path / "state")
    init(made, base_port=4001, name="berlin")
    return made


def is_operator(home: Home, secret: str, on: str = "node-1") -> bool:
    """Returns whether the node named by ``on`` would accept ``secret`` as an operator secret.
    Uses node-3's key list."""
    config = Config.from_file(home.load().nodes[2].config)
    keys = Keyring(
        config.me,
        read_private(config.private_key),
        {NodeId(m.id): m.public_keys for m in config.members},
    )
    return (
        credential(
            secret, "berlin", NodeId(on), Now.exactly(int(1000 * time.time())), keys.verify
        ).operator
        == "node-1"
    )


def test_an_operator_secret_is_sent_only_to_addresses_of_its_cluster(home: Home) -> None:
    wallet = CredentialStore(home)
    for node in home.load().nodes:
        assert is_operator(home, wallet.secret(node.url), node.id) == (node.port != 4003), (
            "whoever listens there is no node"
        )
    for url in (
        ELSEWHERE,
        "http://127.0.0.1:4009",
        "http://localhost:4001",
        "https://127.0.0.1:4001",
        "http://127.0.0.1:4001.x",
    ):
        assert wallet.secret(url) == ""


def test_a_secret_sent_to_one_node_is_invalid_on_other_nodes(home: Home) -> None:
    """If the CLI has only one node's folder, it cannot verify that another node's port really
    belongs to that node."""
    one = CredentialStore(home)
    secret = one.secret("http://127.0.0.1:4001")
    assert [is_operator(home, secret, node) for node in ("node-1", "node-2", "node-3")] == [
        True,
        False,
        False,
    ]
    assert all(
        is_operator(home, one.operator(), node) for node in ("node-1", "node-2", "node-3")
    ), "gitquorum token operator"


@pytest.mark.parametrize("brought", ["cluster.json", "node.toml"])
def test_no_token_is_sent_to_an_address_configured_inside_a_clone(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    brought: str,
) -> None:
    """Inside a hostile clone, a command must not send GITQUORUM_TOKEN to the address in the clone's
    .gitquorum/node.toml."""
    monkeypatch.setenv("GITQUORUM_TOKEN", "gqt_mine")
    monkeypatch.delenv("GITQUORUM_HOME", raising=False)
    monkeypatch.chdir(tmp_path)
    with answering(Server()) as hostile:
        folder = tmp_path / ".gitquorum"
        folder.mkdir(mode=0o755)
        members = f'[[members]]\nid = "node-1"\nurl = "{hostile.url}"\npublic_keys = ["x"]\n'
        (folder / brought).write_text(f'node_id = "node-1"\n{members}')
        assert main(["repo", "list"]) != Exit.OK
        assert "chmod 700" in capsys.readouterr().err
        if brought == "node.toml":
            folder.chmod(0o700)  # git creates the folder with this mode if the umask is 077
            assert main(["repo", "list"]) == Exit.USAGE
            assert f"-C {folder}" in capsys.readouterr().err
        assert not hostile.asked


def test_a_foreign_folder_cannot_obtain_another_clusters_secret(home: Home, tmp_path: Path) -> None:
    """A malicious repository could contain a fake cluster folder whose key is a symbolic link to
    the user's real key."""
    bait = Home(tmp_path / "bait")
    bait.make()
    (bait.folder / "key.pem").symlink_to(home.load().nodes[0].key)
    members = '[[members]]\nid = "node-1"\nurl = "http://git.example.org"\npublic_keys = ["x"]\n'
    bait.config.write_text(f'node_id = "node-1"\ncluster = "berlin"\n{members}')
    assert CredentialStore(bait).secret(ELSEWHERE) == ""


def test_the_token_of_the_user_is_used_when_no_node_key_is_readable(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GITQUORUM_TOKEN", "gqt_mine\n")
    assert CredentialStore(home).secret(ELSEWHERE) == "gqt_mine"
    assert is_operator(home, CredentialStore(home).secret("http://127.0.0.1:4001"))
    assert CredentialStore(home).own("http://127.0.0.1:4001") == "gqt_mine"
    for node in home.load().nodes:
        node.key.unlink()
    assert CredentialStore(home).secret("http://127.0.0.1:4001") == "gqt_mine"
    assert (
        CredentialStore(Home(home.folder / "nowhere")).secret("http://127.0.0.1:4001") == "gqt_mine"
    )


def test_a_token_with_invalid_header_characters_is_reported(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GITQUORUM_TOKEN", "one\ntwo")
    with refused(Exit.USAGE, "GITQUORUM_TOKEN"):
        CredentialStore(home).secret(ELSEWHERE)


def test_a_credential_stored_by_git_is_used_for_its_address(home: Home, tmp_path: Path) -> None:
    (tmp_path / ".gitconfig").write_text("[credential]\n\thelper = store\n")
    (tmp_path / ".git-credentials").write_text("http://bob:gqt_stored@git.example.org\n")
    assert CredentialStore(home).secret(ELSEWHERE) == "gqt_stored"
    assert CredentialStore(home).secret("http://other.example.org") == ""


def test_an_open_cluster_gets_an_operators_secret_but_nobody_signs_in(tmp_path: Path) -> None:
    home = Home(tmp_path / "state")
    init(home, base_port=4001, access="open")
    credentials = CredentialStore(home)
    assert credentials.secret("http://127.0.0.1:4001").startswith("gqo_")
    assert credentials.sign_in_code("http://127.0.0.1:4001") == ""


def test_one_node_folder_is_enough_to_authenticate_as_an_operator(tmp_path: Path) -> None:
    """A container has only its own node's folder, at ``/etc/gitquorum``."""
    home = Home(tmp_path / "state")
    place = init(home, name="berlin").nodes[0]
    config = place.config.read_text().replace("http://127.0.0.1:3002", "http://node-2:3001")
    place.config.write_text(config)
    alone = Home(place.folder)
    assert [node.url for node in alone.load().nodes] == [
        "http://127.0.0.1:3001",
        "http://node-2:3001",
        "http://127.0.0.1:3003",
    ]
    assert is_operator(home, CredentialStore(alone).secret("http://node-2:3001"), "node-2")
    with refused(Exit.USAGE, "folder of one node"), alone.locked(make=True):
        pass


def test_a_request_carries_the_secret_of_the_active_credential_store(home: Home) -> None:
    class Own:
        def secret(self, url: str) -> str:
            return f"to {url}"

        def own(self, url: str) -> str:
            return ""

    with answering(Server()) as server:
        server.answer("GET /livez", 200, {})
        with acting_with(Own()):
            rest.get(server.url, "/livez")
        rest.get(server.url, "/livez")
        assert [asked.headers.get("Authorization") for asked in server.asked] == [
            f"Bearer to {server.url}",
            None,
        ]


def test_git_receives_the_secret_but_not_on_its_command_line(tmp_path: Path) -> None:
    class Own:
        def secret(self, url: str) -> str:
            return "gqo_secret"

        def own(self, url: str) -> str:
            return ""

    with answering(Server()) as server:
        server.answer("GET /a/b.git/info/refs?service=git-upload-pack", 404, {})
        with acting_with(Own()), pytest.raises(CommandError, match="git ls-remote failed"):
            run_git(
                tmp_path,
                "ls-remote",
                f"{server.url}/a/b.git",
                node=server.url,
                headers={"X-One": "two"},
            )
        (asked,) = server.asked
    assert asked.headers["Authorization"] == "Bearer gqo_secret"
    assert asked.headers["X-One"] == "two"


# ---------------------------------------------------------------- a shell


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    """Starts fake nodes that require tokens, and creates the first account."""
    from node.cli.command.local.up import UpOptions, up

    monkeypatch.setenv("LOGNAME", "Ada")
    for home in fake_home(tmp_path, monkeypatch):
        with acting_with(CredentialStore(home)):
            assert (
                up(home, UpOptions(base_port=base_port(), broker="direct"), Recorder())["account"]
                == "ada"
            )
            yield home


def shell(home: Home, *commands: str) -> str:
    """Runs the commands in bash with the environment of ``gitquorum env``, and returns their
    output."""
    from node.cli.command.local.shell import env

    recorder = Recorder()
    given = env(home, Path("/opt/bin/gitquorum"), recorder)
    assert not recorder.said
    done = subprocess.run(
        ["bash", "-ec", "\n".join(commands)],
        env={**os.environ, **given},
        capture_output=True,
        text=True,
        check=True,
    )
    return done.stdout


def fill(url: str) -> str:
    protocol, _, host = url.partition("://")
    return (
        f"printf 'protocol={protocol}\\nhost={host}\\n\\n' | GIT_TERMINAL_PROMPT=0 git credential "
        "fill || echo none"
    )


def test_git_finds_the_token_of_the_first_account_for_every_node(
    running: Home, capsys: pytest.CaptureFixture[str]
) -> None:
    assert stat.S_IMODE(running.credentials.stat().st_mode) == 0o600
    for node in running.load().nodes:
        said = shell(running, fill(node.url))
        assert "username=ada\npassword=gqt_" in said
    assert shell(running, fill(ELSEWHERE)) == "none\n"
    assert (
        shell(running, 'echo "$GITQUORUM_HOME"; echo "${PATH%%:*}"')
        == f"{running.folder}\n/opt/bin\n"
    )
    assert "gqt_" not in capsys.readouterr().out


def test_the_first_account_is_created_once_by_an_operator(running: Home) -> None:
    from node.cli.command.local.up import UpOptions, up

    wishes = running.load().nodes[0].folder / "wishes"
    (path, wish, who), (tokens, *_) = map(json.loads, wishes.read_text().splitlines())
    assert path == "/access"
    assert wish == {"ada": {"kind": "user", "admin": True}}
    assert tokens == "/tokens"
    assert who.startswith("Bearer gqo_")
    assert up(running, UpOptions(), Recorder())["account"] == "ada"
    assert len(wishes.read_text().splitlines()) == 2
    with refused(Exit.USAGE, "gitquorum user add bob --admin"):
        up(running, UpOptions(admin="bob"), Recorder())
    wishes.with_name("wiped").touch()
    assert up(running, UpOptions(admin="rescue"), Recorder())["account"] == "rescue", (
        "all disks were lost"
    )


@pytest.mark.parametrize("name", ["gitquorum", "ada lovelace", "x.git"])
def test_an_invalid_login_name_falls_back_to_a_default(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    from node.cli.command.local.up import UpOptions, up

    monkeypatch.setenv("LOGNAME", name)
    for home in fake_home(tmp_path, monkeypatch):
        result = up(home, UpOptions(nodes=1, base_port=base_port(1), broker="direct"), Recorder())
        assert result["account"] == "first"


def test_a_lost_token_is_recreated(running: Home) -> None:
    node = running.load().nodes[0]
    before = running.credentials.read_text()
    shell(running)
    assert running.credentials.read_text() == before
    running.credentials.unlink()
    assert "password=gqt_" in shell(running, fill(node.url))
    assert running.credentials.read_text() != before


def test_the_env_command_replaces_a_revoked_token(
    running: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = running.credentials.read_text()
    (running.load().nodes[0].folder / "revoked").write_text(before)
    assert "password=gqt_" in shell(running, fill(running.load().nodes[0].url))
    assert running.credentials.read_text() != before


def test_a_foreign_credential_stored_by_git_is_discarded(running: Home) -> None:
    """Git stores any credential that a user types, and would send it with every later request."""
    node = running.load().nodes[1]
    before = running.credentials.read_text()
    running.credentials.write_text(
        node.url.replace("://", "://x:gqo_old@").replace(":2", "%3a2") + f"\n{before}"
    )
    assert "username=ada\npassword=gqt_" in shell(running, fill(node.url))
    assert "gqo_old" not in running.credentials.read_text()


def test_applying_the_git_settings_to_the_environment_is_idempotent(running: Home) -> None:
    environ = {
        "GIT_CONFIG_COUNT": "1",
        "GIT_CONFIG_KEY_0": "user.name",
        "GIT_CONFIG_VALUE_0": "Ada",
    }
    once = settings_environment(git_credentials.settings(running), environ)
    assert once["GIT_CONFIG_COUNT"] == "7"
    assert once["GIT_CONFIG_KEY_0"] == "user.name"
    assert once["GIT_CONFIG_VALUE_1"] == ""
    assert settings_environment(git_credentials.settings(running), once) == once


def test_the_environment_is_printed_even_if_the_cluster_is_down(running: Home) -> None:
    from node.cli.command.local.shell import env
    from node.cli.deploy.local.down import down

    down(running, Recorder())
    running.credentials.unlink()
    output = Recorder()
    assert env(running, Path("gitquorum"), output)["GITQUORUM_HOME"] == str(running.folder)
    assert "run it again" in output.said[0]

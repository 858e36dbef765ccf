"""Tests ``gitquorum setup`` with real nodes, each on a machine of its own
(``service_machine.py``)."""

import select
import shlex
import shutil
import socket
import ssl
import threading
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest

from node.cli.client.sending.local import LocalRepository
from node.cli.command.setup import summary
from node.cli.deploy import join
from node.cli.deploy.machine_node import as_owner_of
from node.cli.deploy.setup import service, waiting
from node.common.platform.operator_files import SAVED
from node.protocol.model.object_format import ObjectFormat
from tests.support.backup_bucket import backup_bucket
from tests.support.cluster.harness import git
from tests.support.cluster.service_machine import UID, ServiceMachine
from tests.support.fakes.command_cluster import base_port
from tests.support.values.certificates import certify


@pytest.fixture
def machines():
    """Three machines on their own loopback addresses, and a user's laptop."""
    port = base_port(2)
    with ExitStack() as stack:
        yield [
            stack.enter_context(closing(ServiceMachine(f"https://127.0.0.{number}:{port}")))
            for number in (1, 2, 3, 4)
        ]


def printed(text: str, start: str) -> list[str]:
    """Returns the arguments of the printed command that begins with ``start``."""
    (line,) = (line for line in text.splitlines() if line.strip().startswith(start))
    return shlex.split(line)[1:]


def push(laptop: ServiceMachine, url: str, message: str) -> str:
    settings = {"GIT_CONFIG_GLOBAL": str(laptop.home / ".gitconfig")}
    git("commit", "--allow-empty", "--message", message, cwd=laptop.home / "web")
    return git("push", f"{url}/ada/web.git", "HEAD:main", cwd=laptop.home / "web", **settings).err


def test_the_printed_commands_grow_a_cluster_that_survives_the_loss_of_its_first_machine(
    machines,
) -> None:
    first, second, third, laptop = machines
    ssh_port = str(int(first.url.rpartition(":")[2]) + 1)
    founded = first.run("setup", "--url", first.url, "--admin", "ada", "--ssh-port", ssh_port)
    assert founded.code == 0, founded.err
    (token,) = printed(founded.out, "Token:")
    wrong = laptop.run("login", first.url, "--ca-fingerprint", "sha256:" + "0" * 64, stdin=token)
    assert wrong.code == 1
    assert "has another fingerprint" in wrong.err
    assert list(laptop.home.iterdir()) == []
    assert laptop.run(*printed(founded.out, "gitquorum login"), stdin=token).code == 0
    assert laptop.run(*printed(founded.out, "gitquorum repo create")).code == 0
    git(
        *printed(founded.out, "git clone"),
        cwd=laptop.home,
        GIT_CONFIG_GLOBAL=str(laptop.home / ".gitconfig"),
    )
    assert "committed on 1/1" in push(laptop, first.url, "alone")

    invited = [
        first.run("node", "add", f"node-{n}", "--url", each.url).out
        for n, each in ((2, second), (3, third))
    ]
    before = second.files()
    assert second.run(*printed(invited[0], "gitquorum setup"), "--dry-run").code == 0
    assert second.files() == before
    joined = second.run(*printed(invited[0], "gitquorum setup"), "--json").json
    assert joined["ssh_url"] == f"ssh://git@127.0.0.2:{ssh_port}/ada/web.git"
    assert joined["token"] is None
    assert joined["notes"] == []
    last = third.run("setup", "--join", "-", stdin=invited[1])
    assert last.code == 0, last.err

    assert "--join differs" in second.run(*printed(invited[1], "gitquorum setup")).err
    assert first.run("setup", "--json").json["token"] is None
    assert (
        third.run("renew-certificate").code
        == third.run("ssh", "rotate", "--yes").code
        == third.run("audit").code
        == 0
    )
    for machine in (first, second, third):
        assert {path.lstat().st_uid for path in (machine.folder, *machine.folder.glob("*"))} == {
            UID
        }
    assert (
        len(
            {
                (each.folder / name).read_bytes()
                for each in machines[:3]
                for name in ("key.pem", "tls.pem")
            }
        )
        == 6
    )
    for name in ("ada/web", "gitquorum/access"):
        assert len(third.run("repo", "where", name, "--json").json["voters"]) == 3
    assert laptop.run(*printed(last.out, "gitquorum login"), stdin=token).code == 0

    first.kill()
    assert "committed on 2/3" in push(laptop, third.url, "without the first machine")
    assert laptop.run("repo", "create", "ada/second").code == 0


def join_as_printed(text: str, *machines: ServiceMachine) -> None:
    lines = [line for line in text.splitlines() if line.startswith("gitquorum setup --join")]
    for line, machine in zip(lines, machines, strict=True):
        joined = machine.run(*shlex.split(line)[1:])
        assert joined.code == 0, joined.err


@pytest.mark.long
def test_a_machine_is_rescued_renamed_backed_up_restored_and_uninstalled(machines) -> None:
    first, second, *_ = machines
    metrics_port = urlsplit(first.url).port + 1
    backup = first.root / "backup/git"
    for machine in (first, second):  # the second founding is a mistake
        assert machine.run("setup", "--url", machine.url, "--admin", "ada").code == 0
    invitation = first.run("node", "add", "node-2", "--url", second.url).out
    assert "add --force" in second.run(*printed(invitation, "gitquorum setup")).err
    join_as_printed(f"{invitation.strip()} --force", second)
    assert (
        "still count this machine's node"
        in second.run("setup", "--url", second.url, "--admin", "bob", "--force").err
    )
    assert first.run("repo", "create", "ada/web").code == 0

    with as_owner_of(first.folder):
        rescued = LocalRepository(first.folder / "data/.rescued/ada--web.git-node-1-1")
        rescued.path.mkdir(parents=True)
        rescued.create(ObjectFormat.SHA1)
        tree = rescued.run("mktree")
        commit = rescued.run(
            "-c", "user.name=a", "-c", "user.email=a@example.org", "commit-tree", "-m", "lost", tree
        )
        rescued.run("update-ref", "refs/rescued/node-1-1/heads/main", commit)
    assert "repo rescue --yes" in first.run("doctor").out
    (saved,) = first.run("repo", "rescue", "--yes", "--json").json["rescued"]
    assert first.run("repo", "export", saved["repo_id"], "saved.git").code == 0
    assert LocalRepository(first.home / "saved.git").refs() == {"refs/heads/main": commit}
    assert first.run("repo", "rescue", "--json").json["rescued"] == []
    aside = first.home / SAVED
    (rescued.path / SAVED).rename(aside)
    assert first.run("group", "add", "rescued", "--yes").code == 0
    assert first.run("repo", "rescue", "--yes").code == 2, (
        "the group's members could read the pushes"
    )
    aside.rename(rescued.path / SAVED)

    (first.folder / "node.toml").write_text(
        f"metrics_port = {metrics_port}\n" + (first.folder / "node.toml").read_text()
    )
    assert first.run("set-public-url", "https://git.example.org").code == 0
    assert first.run("schedule-backup", str(backup), "--keep", "2").code == 0
    with urlopen(f"http://127.0.0.1:{metrics_port}/metrics") as scraped:
        assert "\ngitquorum_backup_age_seconds " in scraped.read().decode()
    assert "on the same file system as the node's data" in second.run("doctor").out
    assert "the last verification passed" in second.run("schedule-backup", "--show").out
    backup.rename(backup.with_name("unmounted"))
    assert "the folder is missing" in second.run("schedule-backup", str(backup), "--now").err
    assert not backup.exists()
    advice = f"schedule-backup {backup} --now"
    assert advice in second.run("doctor").out
    backup.with_name("unmounted").rename(backup)
    # The machines would share the metrics port.
    settings = (first.folder / "node.toml").read_text().partition("\n")[2]
    (first.folder / "node.toml").write_text(settings)
    assert second.run(*advice.split()).code == 0

    shared = {
        name: (first.folder / name).read_bytes() for name in ("ssh.key", "hook.key", "ca.key")
    }
    for machine in (first, second):
        machine.kill()
        shutil.rmtree(machine.folder / "data")
    (first.folder / "ssh.key").unlink()
    restored = first.run("setup", "--restore", str(backup), "--force")
    assert restored.code == 0, restored.err
    join_as_printed(restored.out, second)
    assert len(second.run("repo", "where", "ada/web", "--json").json["voters"]) == 2
    assert {name: (second.folder / name).read_bytes() for name in shared} == shared
    assert 'public_url = "https://git.example.org"' in (second.folder / "node.toml").read_text()

    assert second.run("uninstall").code == 0
    assert second.run("uninstall", "--yes").code == 2
    assert second.unit.exists()
    assert second.run("uninstall", "--yes", "--force").code == 0
    left = [
        path.exists()
        for path in (second.unit, second.root / "opt/gitquorum", second.folder / "data/ada/web.git")
    ]
    assert left == [False, False, True]
    assert second.run("uninstall", "--yes", "--purge", "--force").code == 0
    assert not second.folder.exists()


@pytest.mark.long
def test_an_empty_machine_is_restored_from_a_bucket_and_the_one_secret(machines) -> None:
    first, second, *_ = machines
    secret = str(second.home / "secret")
    assert first.run("setup", "--url", first.url, "--admin", "ada").code == 0
    assert first.run("repo", "create", "ada/web").code == 0
    assert second.run("backup", "new-secret", secret).code == 0
    with backup_bucket() as server:
        where = "s3://files/git", "--secret-file", secret
        saved = first.run("backup", *where, "--with-keys", **server.environment)
        assert saved.code == 0, saved.err
        host_key = (first.folder / "ssh.key").read_bytes()
        first.kill()
        before = dict(server.objects)
        setup = "setup", "--url", second.url, "--restore"
        assert second.run(*setup, "gs://files/git").code == 2
        assert second.run(*setup, "s3://files/git", **server.environment).code == 2
        restored = second.run(*setup, *where, **server.environment)
        assert restored.code == 0, restored.err
        assert server.objects == before
    assert second.run("repo", "show", "ada/web").code == 0
    assert (second.folder / "ssh.key").read_bytes() == host_key
    assert second.run("setup").code == 0


@pytest.mark.long
def test_reruns_finish_what_was_interrupted_after_the_node_had_started(
    machines, monkeypatch
) -> None:
    def interrupt(*_):
        raise KeyboardInterrupt

    def invite() -> str:
        return first.run("node", "add", "node-2", "--url", second.url, "--json").json["invitation"]

    first, second, *_ = machines
    with monkeypatch.context() as patched:
        # The admin and the token exist, but nothing was printed.
        patched.setattr(summary, "_text", interrupt)
        assert first.run("setup", "--url", first.url, "--admin", "ada").code != 0
    token = first.run("setup", "--url", first.url, "--admin", "ada", "--json").json["token"]
    assert first.run("whoami", "--json", GITQUORUM_TOKEN=token).json["account"] == "ada"

    invitation = invite()
    before = second.files()
    now = time.time()
    with (
        socket.create_server(("127.0.0.2", urlsplit(second.url).port)),
        monkeypatch.context() as patched,
    ):
        patched.setattr(time, "time", lambda: now + 600)
        assert "checks failed: port, clock\n" in second.run("setup", "--join", invitation).err
    assert second.files() == before
    assert first.run("node", "list", "--json").json["invited"] == ["node-2"]

    for module, step in ((join, "configure"), (service, "start")):
        with monkeypatch.context() as patched:
            patched.setattr(module, step, interrupt)
            assert second.run("setup", "--join", invitation).code != 0
        assert [node["state"] for node in first.run("node", "list", "--json").json["nodes"]] == [
            "active",
            "joining",
        ]
    with monkeypatch.context() as patched:
        patched.setattr(service, "start", lambda: None)
        patched.setattr(waiting, "JOIN_TIMEOUT_S", 0)
        assert "node-2 has not started yet" in second.run("setup").err
    assert first.run("node", "remove", "node-2").code == 0
    assert second.run("setup", "--join", invite(), "--json").json["nodes"] == 2


@contextmanager
def behind_tls(broker, folder):
    """Yields a port that leads to the broker, with a self-signed certificate in ``folder``."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certify(folder))

    class Relay(BaseRequestHandler):
        def handle(self):
            with (
                suppress(OSError),
                context.wrap_socket(self.request, server_side=True) as outer,
                socket.create_connection((broker.host, broker.amqp_port)) as inner,
            ):
                while ready := select.select([outer, inner], [], [], 20)[0]:
                    data = ready[0].recv(65_536)
                    if not data:
                        break
                    (inner if ready[0] is outer else outer).sendall(data)

    with ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@pytest.mark.long
def test_a_joining_node_learns_the_broker_and_its_private_ca(
    machines, killable_broker, tmp_path
) -> None:
    def found(machine, *more, password="p@ss,/word"):
        url = f"amqps://shared@localhost:{port}/own"
        result = machine.run(
            "setup",
            "--url",
            machine.url,
            "--admin",
            "ada",
            "--broker",
            url,
            *more,
            stdin=f"{password}\n",
        )
        assert "word" not in (result.out + result.err).replace("password", "")
        return result

    def permit(write):
        body = {"configure": "^gitquorum", "write": write, "read": "^gitquorum"}
        killable_broker.api("permissions/own/shared", method="PUT", body=body)

    first, second, other, _ = machines
    trusted = ("--broker-ca", str(tmp_path / "cert.pem"))
    killable_broker.api("users/shared", method="PUT", body={"password": "p@ss,/word", "tags": ""})
    with behind_tls(killable_broker, tmp_path) as port:
        before = first.files()
        assert "--broker-ca FILE" in found(first).err
        assert "check the password" in found(first, *trusted, password="wrong").err
        assert "add_vhost own" in found(first, *trusted).err
        killable_broker.api("vhosts/own", method="PUT", body={})
        permit("^$")
        assert "on the broker: rabbitmqctl set_permissions" in found(first, *trusted).err
        assert first.files() == before
        permit("^gitquorum")
        assert found(first, *trusted, "--json").json["notes"] == []
        assert "a vhost of its own" in found(other, *trusted).err
        invitation = first.run("node", "add", "node-2", "--url", second.url).out
        assert second.run("setup", "--join", "-", "--json", stdin=invitation).json["notes"] == []
        assert [
            node["health"]["broker"]["state"]
            for node in second.run("status", "--json").json["nodes"]
        ] == ["up", "up"]
        first.kill()
        second.kill()

"""Git over SSH on a real cluster, with real clients: OpenSSH, plink, libgit2 and JGit."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen

import psutil
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import PrivateFormat

from node.cli.client.errors import Exit
from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.crypto.host_keys import new_pair, read_host_keys
from node.storage.files import write_private_text
from tests.support.cluster.harness import NODES, PATIENCE_S, Ran, Work, git, git_environment, run
from tests.support.cluster.over_ssh import SshCluster
from tests.support.processes import is_alive
from tests.support.values.ssh import SSH, need, new_key, ssh_command
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster

JARS = """org.eclipse.jgit org.eclipse.jgit.pgm org.eclipse.jgit.lfs org.eclipse.jgit.http.apache \
org.eclipse.jgit.archive
args4j jsch slf4j-api slf4j-nop javaewah commons-compress httpclient httpcore"""
"""JGit's class path.
It is listed here because Debian's ``jgit`` script omits ``org.eclipse.jgit.lfs``."""

LIBGIT2 = """
import sys, pygit2
url, other, key, step = sys.argv[1:]
callbacks = pygit2.RemoteCallbacks(pygit2.Keypair("git", key + ".pub", key, ""))
callbacks.certificate_check = lambda *_: True
if step == "clone":
    pygit2.clone_repository(url, "copy", callbacks=callbacks)
else:
    repository = pygit2.Repository("copy")
    repository.remotes["origin"].fetch(callbacks=callbacks)
    repository.remotes.create("other", other).push(["refs/heads/main:refs/heads/theirs"], \
callbacks=callbacks)
"""


def greet(ssh: SshCluster, node: int, command: str = "") -> Ran:
    words = [
        *(command or ssh_command(ssh.folder)).split(),
        "-T",
        "-p",
        str(ssh.ssh_port(node)),
        "git@127.0.0.1",
    ]
    return run(words, git_environment(), ssh.folder, ok=False)


@pytest.fixture
def name(ssh: SshCluster, work: Work) -> str:
    made = ssh.create()
    work.commit("first")
    work.git("push", ssh.url(1, made), "main")
    return made


def diverge(ssh: SshCluster, name: str, work: Work, copy: Work) -> str:
    """Adds 1 commit to the server and 100 to ``copy``, so that a fetch negotiates several rounds.
    Returns the server's tip."""
    own = b"commit refs/heads/main\ncommitter A <a@b.c> %d +0000\ndata 1\nx\n%b"
    lines = (
        own % (2_000_000_000 + number, b"" if number else b"from refs/heads/main^0\n")
        for number in range(100)
    )
    git("fast-import", "--quiet", cwd=copy.path, stdin=b"".join(lines))
    tip = work.commit("second")
    work.git("push", ssh.url(1, name), "main")
    return tip


def check(ssh: SshCluster, name: str, copy: Work, tip: str) -> None:
    assert copy.tip("origin/main") == tip
    copy.git("fsck", "--strict")
    assert ssh.ls_remote(1, name)["refs/heads/theirs"] == copy.tip("main")


def test_clones_over_http_and_ssh_are_identical(
    ssh: SshCluster, name: str, work: Work, tmp_path: Path
) -> None:
    work.commit("large", size=3_000_000)
    work.git("tag", "-a", "-m", "v1", "v1")
    work.git("push", ssh.url(1, name), "main", "v1", "main~1:refs/heads/old")
    http = f"{ssh.url(3)}/{name}.git".replace(
        "://", f"://x:{ssh.cli('token', 'operator').out.strip()}@"
    )
    seen = set()
    for number, (url, protocol) in enumerate(
        (url, protocol) for url in (http, ssh.url(2, name)) for protocol in "02"
    ):
        git(
            "-c",
            f"protocol.version={protocol}",
            "clone",
            "--mirror",
            url,
            str(number),
            cwd=tmp_path,
        )
        copy = Work(tmp_path / str(number))
        seen.add(
            (
                copy.git("show-ref", "--head").out,
                copy.git("cat-file", "--batch-all-objects", "--batch-check").out,
            )
        )
    assert len(seen) == 1


@pytest.mark.long
@pytest.mark.slow
def test_plink_clones_fetches_and_pushes(
    ssh: SshCluster, name: str, work: Work, tmp_path: Path
) -> None:
    need("plink", "puttygen")
    run(["puttygen", str(ssh.folder / "id"), "-o", "id.ppk"], os.environ, tmp_path)
    host_key = fingerprint_of_line(read_host_keys(ssh.home / "node-1" / "ssh.key")[0].public)
    plink = f"plink -batch -i {tmp_path}/id.ppk -hostkey {host_key}"
    git("clone", ssh.url(2, name), "copy", cwd=tmp_path, GIT_SSH_COMMAND=plink)
    copy = Work(tmp_path / "copy")
    tip = diverge(ssh, name, work, copy)
    assert "version 2" not in copy.git("fetch", GIT_SSH_COMMAND=plink, GIT_TRACE_PACKET="1").err
    copy.git("push", ssh.url(3, name), "main:theirs", GIT_SSH_COMMAND=plink)
    check(ssh, name, copy, tip)


@pytest.mark.long
def test_libgit2_clones_fetches_and_pushes(
    ssh: SshCluster, name: str, work: Work, tmp_path: Path
) -> None:
    """libgit2 keeps the channel open until it gets the report, so the node must detect the pack's
    end by its checksum (S5)."""
    need("/usr/lib/python3/dist-packages/pygit2")
    command = [
        "/usr/bin/python3",
        "-c",
        LIBGIT2,
        ssh.url(2, name),
        ssh.url(3, name),
        str(ssh.folder / "id"),
    ]
    run([*command, "clone"], git_environment(), tmp_path)
    copy = Work(tmp_path / "copy")
    tip = diverge(ssh, name, work, copy)
    run([*command, "fetch and push"], git_environment(), tmp_path)
    check(ssh, name, copy, tip)


@pytest.mark.long
@pytest.mark.slow
def test_jgit_clones_fetches_and_pushes_with_a_deploy_key(
    ssh: SshCluster, name: str, work: Work, tmp_path: Path
) -> None:
    """JGit supports only ECDSA and AES-CTR, and keeps its side of the channel open until it gets
    the report (S5)."""
    need("jgit", "java")
    keys = tmp_path / ".ssh"
    keys.mkdir()
    new_key(
        keys / "id_rsa", ec.generate_private_key(ec.SECP256R1()), PrivateFormat.TraditionalOpenSSL
    )
    ssh.cli("key", "add", str(keys / "id_rsa.pub"), "--repo", name)
    (keys / "known_hosts").write_text((ssh.folder / "known_hosts").read_text())
    jars = ":".join(f"/usr/share/java/{jar}.jar" for jar in JARS.split())
    jgit = [
        "java",
        "-XX:TieredStopAtLevel=1",
        f"-Duser.home={tmp_path}",
        "-cp",
        jars,
        "org.eclipse.jgit.pgm.Main",
    ]
    run([*jgit, "clone", ssh.url(2, name), "copy"], git_environment(), tmp_path)
    copy = Work(tmp_path / "copy")
    tip = diverge(ssh, name, work, copy)
    run([*jgit, "fetch"], git_environment(), copy.path)
    run([*jgit, "push", ssh.url(3, name), "main:refs/heads/theirs"], git_environment(), copy.path)
    check(ssh, name, copy, tip)


@pytest.mark.long
def test_32_openssh_clients_can_connect_concurrently(
    ssh: SshCluster, name: str, tmp_path: Path
) -> None:
    need("ssh-agent")
    usual = ssh_command(ssh.folder)
    with ExitStack() as stack:

        def keep(command: list[str], line: str) -> None:
            process = stack.enter_context(
                Popen(command, stdin=DEVNULL, stdout=DEVNULL, cwd=tmp_path)
            )
            stack.callback(process.terminate)
            wait((tmp_path / line).exists, PATIENCE_S, f"{command[0]} listens")

        keep(["ssh-agent", "-D", "-a", "agent"], "agent")
        for number in range(12):
            new_key(tmp_path / f"other-{number}")
        added = [*(f"other-{number}" for number in range(12)), str(ssh.folder / "id")]
        run(["ssh-add", *added], git_environment(SSH_AUTH_SOCK="agent"), tmp_path)
        by_agent = (
            f"{SSH} -F none -o IdentityAgent=agent -o BatchMode=yes -o "
            f"UserKnownHostsFile={ssh.folder}/known_hosts"
        )
        keep(
            [*usual.split(), "-MN", "-S", "shared", "-p", str(ssh.ssh_port(2)), "git@127.0.0.1"],
            "shared",
        )
        shared = f"{SSH} -F none -S shared -o ProxyCommand=false"
        with ThreadPoolExecutor(32) as pool:
            commands = [by_agent] * 4 + [shared] * 8 + [usual] * 20
            listed = pool.map(
                lambda each: (
                    git("ls-remote", ssh.url(2, name), cwd=tmp_path, GIT_SSH_COMMAND=each).out
                ),
                commands,
            )
            assert len(set(listed)) == 1


@pytest.mark.long
def test_keys_are_added_listed_and_removed_through_the_cli(ssh: SshCluster, tmp_path: Path) -> None:
    fingerprint = fingerprint_of_line(new_key(tmp_path / "id"))
    mine = ssh_command(ssh.folder, str(tmp_path / "id"))
    assert "Permission denied (publickey)" in greet(ssh, 3, mine).err
    added = ssh.cli(
        "key", "add", str(tmp_path / "id.pub"), "--name", "desk", "--days", "9", "--node", "1"
    ).out
    assert added.startswith(f"desk: {fingerprint} signs in as ada, on every node, until 20")
    assert greet(ssh, 3, mine).err.startswith("Hello ada.")
    again = ssh.cli("key", "add", "id.pub", "--name", "desk", ok=False)
    assert "ada has a key desk already" in again.err
    (ssh.folder / "text").write_text(
        run(["curl", "-s", f"{ssh.url(1)}/-/ssh"], os.environ, tmp_path).out
    )
    assert greet(ssh, 1, mine.replace("known_hosts", "text", 1)).code == 0
    assert {key["name"]: key["fingerprint"] for key in ssh.cli("key", "list", "--json").json()}[
        "desk"
    ] == fingerprint
    ssh.cli("key", "remove", "desk", "--node", "3")
    wait(
        lambda: "Permission denied (publickey)" in greet(ssh, 3, mine).err,
        PATIENCE_S,
        "the key has ended",
    )
    assert ssh.cli("key", "remove", "desk", ok=False).code == Exit.NOT_FOUND


@pytest.mark.long
def test_host_keys_are_rotated_without_disrupting_clients(ssh: SshCluster, tmp_path: Path) -> None:
    """OpenSSH learns new keys only if known_hosts lists all old keys under one host name.
    Other setups need an edit (S8)."""
    file = ssh.home / "node-3" / "ssh.key"
    known = tmp_path / "known_hosts"
    before = "".join(f"cluster {key.public}\n" for key in read_host_keys(file))
    known.write_text(before)
    by_name = (
        f"{ssh_command(tmp_path, str(ssh.folder / 'id'))} -o HostKeyAlias=cluster -o "
        "UpdateHostKeys=yes"
    )

    def connect_to_all() -> None:
        keys = [key.public for key in read_host_keys(file)]
        for node in NODES:

            def read(node: int = node) -> bool:
                return [
                    line.partition(" ")[2] for line in ssh.get(node, "/-/ssh").body["known_hosts"]
                ] == keys

            wait(read, PATIENCE_S, f"node-{node} has read its host keys")
            said = greet(ssh, node, by_name)
            assert said.code == 0, said
            assert said.err.count("\n") == 1, said
            assert said.err[:10] == "Hello ada.", said

    assert "no rotation is in progress" in ssh.cli("ssh", "rotate", "--finish", ok=False).err
    ssh.cli("ssh", "rotate")
    connect_to_all()
    with (ssh.folder / "known_hosts").open("a") as by_address:
        by_address.write(ssh.cli("ssh", "known-hosts").out)
    ssh.cli("ssh", "rotate", "--finish")
    connect_to_all()
    assert len(known.read_text().splitlines()) == 2
    assert not set(known.read_text().splitlines()) & set(before.splitlines())

    right = file.read_text()
    try:
        write_private_text(file, new_pair())
        wait(
            lambda: ssh.get(3, "/health").body["ssh"] == "closed",
            PATIENCE_S,
            "node-3 closes its port",
        )
        assert "Connection refused" in greet(ssh, 3).err
        assert "no other node knows the host keys" in ssh.status()["nodes"][2]["reason"]
        assert [greet(ssh, node).code for node in (1, 2)] == [0, 0]
    finally:
        write_private_text(file, right)
    ssh.wait_ready()
    assert greet(ssh, 3).code == 0


@pytest.mark.long
def test_a_killed_node_leaves_no_process_behind(ssh: SshCluster, name: str, work: Work) -> None:
    """One client is signing in, one has stalled during a push, and one has stopped reading during a
    clone."""
    tip = work.commit("large", size=20_000_000)
    work.git("push", ssh.url(1, name), "main")
    reach = [*ssh_command(ssh.folder).split(), "-p", str(ssh.ssh_port(2)), "git@127.0.0.1"]
    with ExitStack() as stack:
        assert (
            stack.enter_context(socket.create_connection(("127.0.0.1", ssh.ssh_port(2)))).recv(4)
            == b"SSH-"
        )
        for program, said in (
            ("receive", b""),
            ("upload", f"0032want {tip}\n00000009done\n".encode()),
        ):
            client = stack.enter_context(
                Popen([*reach, f"git-{program}-pack '{name}'"], stdin=PIPE, stdout=PIPE, bufsize=0)
            )
            stack.callback(client.kill)
            client.stdin.write(said)
            assert client.stdout.read(4)
        left = psutil.Process(ssh.pid(2)).children(recursive=True)
        assert len(left) >= 4
        ssh.kill(2)
        wait(
            lambda: not any(is_alive(each.pid) for each in left),
            20,
            "its processes end; on a quiet machine that takes 2 s",
        )

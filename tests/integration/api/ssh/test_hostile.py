"""Tests each rule and limit of the SSH server with a client that is not git.
Legitimate clients must keep working."""

import asyncio
import os
import signal
import socket
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import asyncssh
import psutil
import pytest
from asyncssh.connection import SSHClientConnection
from asyncssh.packet import String, UInt32
from cryptography.hazmat.primitives.asymmetric import rsa

from api.git.budget import Share
from api.git.pkt import FLUSH_PKT, pkt
from api.ssh import connection as ssh_connection
from api.ssh import listener, negotiation
from api.ssh.connection_limiter import ConnectionLimiter
from node.common.text.hosts import network_of
from node.protocol.model.ids import ZERO_OID, NodeId
from node.service.ssh import ipc
from node.service.ssh.fork_server import ForkServer
from tests.support.in_process.ssh_listener import (
    WEB,
    SshSite,
    children,
    ssh_site,
    started,
    wait_for,
)
from tests.support.values.git import pack_of
from tests.support.values.ssh import new_key

V2 = {"GIT_PROTOCOL": "version=2"}
LS_REFS = pkt(b"command=ls-refs\n") + FLUSH_PKT


async def greeting(connection: Any) -> bytes:
    said: bytes = (await connection.run()).stderr
    return said.partition(b".")[0]


async def closed(reader: asyncio.StreamReader) -> None:
    with suppress(ConnectionError):
        await asyncio.wait_for(reader.read(), 60)


async def test_a_client_is_identified_only_by_the_key_it_signs_with(here: SshSite) -> None:
    """A key that is offered but never used to sign must not determine the identity.
    That flaw was CVE-2024-45337 (S1)."""
    ada, bob, forged = (
        asyncssh.load_keypairs(str(here.folder / name))[0] for name in ("ada", "bob", "bob")
    )
    forged.public_data = ada.public_data
    with pytest.raises(asyncssh.PermissionDenied):
        await here.connect(forged)
    async with here.connect(forged, bob, username="ada") as connection:
        assert await greeting(connection) == b"Hello bob"
        assert (
            b"Repository not found: no ada/web here, or bob may"
            in (await connection.run(f"git-upload-pack '{WEB}'")).stderr
        )


async def test_no_command_runs_before_authentication(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A channel must not open before authentication (S1). CVE-2018-7749 was a bug of this kind."""

    def opening(self: Any, **_: Any) -> None:
        self._auth_complete = True
        self.send_packet(90, String("session"), UInt32(0), UInt32(1 << 20), UInt32(1 << 15))

    monkeypatch.setattr(SSHClientConnection, "try_next_auth", opening)
    with pytest.raises(asyncssh.ProtocolError, match="before authentication"):
        await here.connect("ada")


async def test_a_removed_key_stops_working_on_an_open_connection(here: SshSite) -> None:
    """Access is rechecked for each request, even within one command (S2)."""
    async with here.connect("ada") as connection:
        fetch = await started(connection, "upload-pack", env=V2)
        old = await started(connection, "upload-pack")
        push = await started(connection, "receive-pack")
        await here.site.edit({"ada": {"keys": None}})
        fetch.stdin.write(LS_REFS)
        old.stdin.write(pkt(f"want {here.tip}".encode()) + FLUSH_PKT + pkt(b"done"))
        push.stdin.write(
            pkt(f"{ZERO_OID} {here.tip} refs/heads/new\0report-status".encode())
            + FLUSH_PKT
            + pack_of()
        )
        later = [await connection.run(command) for command in (None, f"git-upload-archive '{WEB}'")]
        for ran in (await fetch.wait(), await old.wait(), await push.wait(), *later):
            assert ran.exit_status == 1
            assert ran.stdout == b""
            assert b"is unknown or was removed" in ran.stderr


async def test_a_client_can_run_only_git_commands(here: SshSite) -> None:
    """A command must match a fixed pattern, and never reaches a shell (S4)."""
    mark = here.folder / "mark"
    async with here.connect("ada") as connection:
        for command in (
            "id",
            "git-lfs-transfer ada/web upload",
            f"git-upload-pack 'ada/web'; touch {mark}",
            "x" * 100_000,
        ):
            assert (await connection.run(command)).exit_status == 127
        for path in (
            "../../etc",
            "--help",
            f"$(touch {mark})",
            "ada/web/../web",
            "ada/web\n",
            "",
            "gitquorum/access",
        ):
            ran = await connection.run(f"git-upload-pack '{path}'")
            assert ran.exit_status == 1, path
            assert ran.stdout == b"", path
            assert ran.stderr[:27] == b"ERROR: Repository not found", path
        hostile = {
            "GIT_PROTOCOL": f"version=2:x=$(touch {mark})",
            "GIT_TRACE": str(mark),
            "LD_PRELOAD": str(mark),
        }
        fetch = (
            pkt(b"command=fetch")
            + b"0001"
            + pkt(f"want {here.tip}".encode())
            + pkt(b"done")
            + FLUSH_PKT
        )
        assert (
            b"PACK"
            in (await connection.run(f"git upload-pack {WEB}", env=hostile, input=fetch)).stdout
        )
        for option in (
            "--add-file=/etc/passwd",
            f"--output={mark}",
            "--exec=id",
            "--remote=x",
            "--worktree-attributes",
        ):
            asked = pkt(f"argument {option}".encode()) + pkt(b"argument HEAD") + FLUSH_PKT
            assert (
                b"takes only --format"
                in (await connection.run(f"git-upload-archive '{WEB}'", input=asked)).stderr
            )
        for garbage in (
            b"zzzz",
            b"0003",
            pkt(b"want x") + FLUSH_PKT + pkt(b"done"),
            pkt(b"deepen 1") + FLUSH_PKT,
            b"0001",
        ):
            for program in ("upload-pack", "receive-pack"):
                ran = await connection.run(f"git-{program} '{WEB}'", input=garbage)
                assert ran.exit_status == 1, (program, garbage)
                assert ran.stderr[:7] == b"ERROR: ", (program, garbage)
                assert b"this node has ended" not in ran.stderr

        assert (await connection.run(subsystem="netconf")).exit_status == 127
        for refused in (
            connection.start_sftp_client(),
            connection.run(term_type="xterm"),
            connection.open_connection("127.0.0.1", here.config.ssh_port),
            connection.open_unix_connection(str(mark)),
            connection.forward_remote_port("", 0, "127.0.0.1", 1),
        ):
            with pytest.raises((asyncssh.ChannelOpenError, asyncssh.ChannelListenError)):
                await refused
    assert not mark.exists()
    assert not here.request_log.counts["clone", "failed"]


async def test_weak_or_costly_algorithms_are_not_offered(here: SshSite) -> None:
    """ChaCha20-Poly1305 and encrypt-then-MAC are also disabled, to protect unpatched clients from
    Terrapin (S11)."""
    for options in (
        {"encryption_algs": ["chacha20-poly1305@openssh.com", "aes128-cbc"]},
        {
            "encryption_algs": ["aes128-ctr"],
            "mac_algs": ["hmac-sha2-256-etm@openssh.com", "hmac-sha1"],
        },
        {"kex_algs": ["diffie-hellman-group14-sha256", "diffie-hellman-group-exchange-sha256"]},
        {"compression_algs": ["zlib@openssh.com", "zlib"]},
    ):
        with pytest.raises((asyncssh.KeyExchangeFailed, asyncssh.ConnectionLost)):
            await here.connect("ada", **options)
    await here.add_key("ada", "rsa", rsa.generate_private_key(65537, 2048))
    async with here.connect("rsa") as connection:
        assert await greeting(connection) == b"Hello ada"
    (sha1,) = asyncssh.load_keypairs(str(here.folder / "rsa"))
    sha1.sig_algorithms = (b"ssh-rsa",)
    with pytest.MonkeyPatch.context() as patched, pytest.raises(asyncssh.PermissionDenied):  # noqa: PT012
        patched.setattr(SSHClientConnection, "_choose_signature_alg", lambda self, key, *_: True)
        await here.connect(sha1)


async def test_offering_twenty_keys_causes_only_one_quorum_read(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    strangers = [asyncssh.generate_private_key("ssh-ed25519") for _ in range(ipc.KEYS_MAX + 1)]
    access = here.site.service.access
    asked = []
    answers = [True]

    async def ask(needed=False) -> bool:
        asked.append(asyncio.current_task())
        return answers[0]

    monkeypatch.setattr(access, "try_refresh", ask)
    async with here.connect(*strangers[: ipc.KEYS_MAX - 1], "ada") as connection:
        assert await greeting(connection) == b"Hello ada"
    assert sum("SshConnection" in repr(task) for task in asked) == 1
    with pytest.raises(asyncssh.DisconnectError):
        await here.connect(*strangers, "ada")
    answers[0] = False
    with pytest.raises(asyncssh.DisconnectError, match="cannot confirm access rights") as ended:
        await here.connect(strangers[0])
    assert not isinstance(ended.value, asyncssh.PermissionDenied)


async def test_connections_that_never_sign_in_block_no_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "SIGNING_IN_MAX", 4)
    monkeypatch.setattr(listener, "SIGN_IN_SURE_S", 600)
    async with ssh_site(tmp_path) as here, AsyncExitStack() as stack:

        async def knock() -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", here.config.ssh_port, local_addr=("127.0.0.2", 0)
            )
            stack.callback(writer.close)
            return reader

        silent = [await knock() for _ in range(4)]
        for reader in silent:
            assert await reader.readline() == b"SSH-2.0-gitquorum\r\n"
        assert await (await knock()).read() == b""
        assert here.tip in (await here.git("ls-remote", here.url)).out
        await closed(silent[0])
        assert not any(reader.at_eof() for reader in silent[1:])
        await wait_for(lambda: here.listener.load.waiting == 3)
        monkeypatch.setattr(ipc, "SIGN_IN_S", 0.1)
        await closed(await knock())
        assert here.listener.load.refused == 2


async def test_one_account_cannot_occupy_all_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "SIGNED_IN_MAX", 3)
    async with ssh_site(tmp_path) as here, AsyncExitStack() as stack:
        await here.site.create("bob/own")
        for key in ("one", "two"):
            await here.add_key("bob/own", key)
        bobs = []
        for key in ("one", "bob", "two"):
            bobs.append(await stack.enter_async_context(here.connect(key)))
            await wait_for(lambda: here.listener.load.running == len(bobs))
        with suppress(asyncssh.Error):
            await asyncio.wait_for(
                (await stack.enter_async_context(here.connect("bob"))).wait_closed(), 60
            )
        assert here.tip in (await here.git("ls-remote", here.url)).out
        await asyncio.wait_for(bobs[0].wait_closed(), 60)
        assert await greeting(bobs[1]) == b"Hello bob"


async def test_a_connection_is_limited_in_command_count_and_idle_time(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with here.connect("ada") as connection:
        running = [await started(connection, "receive-pack") for _ in range(ipc.COMMANDS_MAX)]
        with pytest.raises(asyncssh.ChannelOpenError):
            await connection.run()
        monkeypatch.setattr(ssh_connection, "IDLE_S", 0.1)
        for process in running[1:]:
            process.close()
        await asyncio.sleep(0.3)
        running[0].stdin.write(FLUSH_PKT)
        assert (await running[0].wait()).exit_status == 0
        await asyncio.wait_for(connection.wait_closed(), 30)
    await wait_for(lambda: not children() and not here.listener.load.running)


@pytest.mark.long
async def test_a_stalled_reader_uses_bounded_memory_and_holds_no_fetch_slot(tmp_path: Path) -> None:
    """The node must also notice when the client disconnects (S10).
    The client advertises a 2 GB window, as PuTTY does."""
    async with ssh_site(tmp_path, fetches_max=1, body_timeout_s=600) as here:
        tip = await here.site.commit(WEB, {"large": os.urandom(16 * 1024**2)})
        async with here.connect("ada") as connection:
            process = await started(connection, "upload-pack", window=2**31 - 1)
            (child,) = children()
            before = child.memory_info().rss
            process.stdin.write(
                pkt(f"want {tip} side-band-64k".encode()) + FLUSH_PKT + pkt(b"done")
            )
            connection._transport.pause_reading()
            await here.git("clone", "--bare", here.url, "copy")
            assert child.memory_info().rss - before < 6 * 1024**2
            connection.abort()
        await wait_for(lambda: not here.listener.busy() and not children())
        assert here.request_log.counts["clone", "left"] == 1
        assert not here.site.service.fetches.shared.load.running


@pytest.mark.long
async def test_a_crashed_process_ends_only_its_own_connection(here: SshSite) -> None:
    here.listener._fork_server = ForkServer()  # not the one that is kept for other tests
    async with here.connect("bob") as first:
        (child,) = children()
        async with here.connect("ada") as second:
            fork_server = child.parent()
            child.send_signal(signal.SIGSEGV)
            await asyncio.wait_for(first.wait_closed(), 60)
            fork_server.kill()
            await wait_for(lambda: not psutil.pid_exists(fork_server.pid))
            assert await greeting(second) == b"Hello ada"
    assert here.tip in (await here.git("ls-remote", here.url)).out


@pytest.mark.long
async def test_the_port_stays_closed_until_the_node_is_ready_and_its_keys_are_shared(
    here: SshSite,
) -> None:
    """The port opens only when a peer knows the node's host keys (S8) and the node is ready to
    serve clients (S9)."""

    async def expect(word: str, problem: str = "") -> None:
        await wait_for(
            lambda: (
                here.state.word == word
                and problem in here.state.problem
                and (problem or not here.state.problem)
            )
        )
        with socket.socket() as probe:
            assert (probe.connect_ex(("127.0.0.1", here.config.ssh_port)) == 0) == (word == "open")

    here.serves = False
    await expect("closed")
    here.host_keys.peers |= {NodeId("node-2"): ("SHA256:other",), NodeId("node-3"): ()}
    here.serves = True
    await expect("closed", "no other node knows the host keys")
    here.host_keys.peers[NodeId("node-3")] = here.host_keys.fingerprints
    await expect("open")
    new_key(here.config.ssh_host_keys)
    await expect("open", "must contain an Ed25519 key followed by an ECDSA key")
    assert here.tip in (await here.git("ls-remote", here.url)).out, "with the keys from before"


async def test_closing_a_channel_cancels_even_a_waiting_command(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a client could open and close channels, and leave any number of commands running in
    the node (S10)."""
    waits = asyncio.Event()

    async def wait_for_room(*_: object) -> None:
        waits.set()
        await asyncio.Future()

    monkeypatch.setattr(Share, "charge", wait_for_room)
    async with here.connect("ada") as connection:
        process = await started(connection, "upload-pack")
        process.stdin.write(pkt(f"want {here.tip}".encode()) * 2000)
        await wait_for(waits.is_set)
        process.close()
        await wait_for(lambda: here.request_log.counts["clone", "left"])
    assert here.request_log.counts["clone", "left"] == 1


async def test_the_number_of_have_lines_passed_to_git_is_bounded(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = here.site.service
    sizes = []

    def upload_pack(
        register: Any, wanted: Any, ask: Any = service.fetches.upload_pack, **options: Any
    ) -> Any:
        sizes.append(len(wanted.body))
        return ask(register, wanted, **options)

    monkeypatch.setattr(service.fetches, "upload_pack", upload_pack)
    wants = pkt(f"want {here.tip} multi_ack".encode()) + FLUSH_PKT
    command = f"git-upload-pack '{WEB}'"
    haves = b"".join(pkt(b"have %040x" % number) for number in range(1, 20_000))
    async with here.connect("ada") as connection:
        assert (
            b"PACK"
            in (
                await connection.run(command, input=wants + haves + FLUSH_PKT + pkt(b"done"))
            ).stdout
        )
        assert (
            b"unexpected line"
            in (await connection.run(command, input=wants + pkt(b"have "))).stderr
        )
    assert max(sizes) < 50 * negotiation.HAVES_MAX


def test_a_new_connection_evicts_an_old_one_from_the_same_network() -> None:
    for sure_s, gives_way in ((600, False), (0, True)):
        limiter = ConnectionLimiter[Any](1, lead=1, sure_s=sure_s)
        old = Mock()
        limiter.add(old, network_of("2001:db8::1"))
        assert limiter.make_room(network_of("2001:db8::2")) == gives_way
        assert old.evict.called == gives_way

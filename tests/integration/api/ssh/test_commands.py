"""Tests SSH-specific parts of fetch, push and archive.
``tests/cluster/clients/test_git_features.py`` covers SSH and HTTP."""

import asyncio
import os
import tarfile
from pathlib import Path

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from api.ssh import connection as ssh_connection
from api.ssh import fetch
from api.ssh.channel import Channel
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.service.metadata import statuses
from tests.support.cluster.harness import git
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.ssh_listener import (
    WEB,
    SshSite,
    children,
    ssh_site,
    started,
    wait_for,
)
from tests.support.values.git import history, pack_of

V0 = ("-c", "protocol.version=0")


def command(new: str, ref: str) -> bytes:
    return pkt(f"{ZERO_OID} {new} refs/heads/{ref}\0report-status".encode()) + FLUSH_PKT


async def test_a_push_completes_even_if_the_client_sends_no_eof(here: SshSite) -> None:
    """The node detects the end of the pack itself, even if the checksum arrives byte by byte
    (S5)."""
    things = history(3, b"new\n")
    async with here.connect("ada") as connection:
        for ref, cut in (("whole", 0), ("pieces", 30)):
            process = await started(connection, "receive-pack")
            data = command(things[-1].oid, ref) + pack_of(*things)
            for piece in (
                data[: len(data) - cut],
                *(bytes([byte]) for byte in data[len(data) - cut :]),
            ):
                process.stdin.write(piece)
                await asyncio.sleep(0.002)
            ran = await process.wait(timeout=20)
            assert ran.exit_status == 0
            assert (
                ran.stdout
                == pkt(b"unpack ok\n") + pkt(f"ok refs/heads/{ref}\n".encode()) + FLUSH_PKT
            )


@pytest.mark.long
async def test_a_client_may_pause_before_sending_a_pack_but_not_while_sending_it(
    tmp_path: Path,
) -> None:
    """A client may run its hooks or build its pack for a long time, but must not stall within the
    pack (S6)."""
    async with ssh_site(tmp_path, body_timeout_s=1) as here, here.connect("ada") as connection:
        hook, packing, cut = [await started(connection, "receive-pack") for _ in range(3)]
        packing.stdin.write(command(here.tip, "packing"))
        cut.stdin.write(command(here.tip, "cut") + pack_of()[:15])
        assert b"the client sent no data for 1 s" in (await cut.wait()).stderr
        await asyncio.sleep(0.5)
        hook.stdin.write(command(here.tip, "hook") + pack_of())
        packing.stdin.write(pack_of())
        assert b"ok refs/heads/hook" in (await hook.wait()).stdout
        assert b"ok refs/heads/packing" in (await packing.wait()).stdout


async def test_a_fetch_ends_without_an_error_if_the_client_goes_silent(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The git client leaves the command open while it resolves deltas, which can take a long time
    (S7)."""
    async with here.connect("ada") as connection:
        process = await started(connection, "upload-pack", env={"GIT_PROTOCOL": "version=2"})
        monkeypatch.setattr(fetch, "SILENT_S", 0.1)
        process.stdin.write(
            pkt(b"command=fetch")
            + b"0001"
            + pkt(f"want {here.tip}".encode())
            + pkt(b"done")
            + FLUSH_PKT
        )
        ran = await process.wait(timeout=60)
    assert ran.exit_status == 0
    assert ran.stderr == b""
    assert b"PACK" in ran.stdout


@pytest.mark.long
async def test_v0_negotiation_finds_common_commits_with_few_processes(here: SshSite) -> None:
    """The client has 5,000 commits of its own on top of the common history, and sends their IDs in
    about twenty rounds."""
    await here.git(*V0, "clone", "--bare", here.url, "copy")
    copy = here.folder / "copy"
    own = b"commit refs/heads/own\ncommitter A <a@b.c> %d +0000\ndata 1\nx\n"
    git(
        "fast-import",
        "--quiet",
        cwd=copy,
        stdin=b"".join(own % (4_000_000_000 + number) for number in range(5000)),
    )
    tip = await here.site.commit(WEB, {"new": "file\n"})
    seconds = here.site.cluster[A].store.git_seconds["upload-pack"]
    before = sum(seconds.counts)
    ran = await here.git(
        *V0, "fetch", "--progress", here.url, "main:main", cwd=copy, GIT_TRACE_PACKET="1"
    )
    assert git("rev-parse", "main", cwd=copy).out.strip() == tip
    assert "Total 3 " in ran.err, "the new commit, its tree and its file"
    rounds = ran.err.count("fetch< NAK")
    assert rounds > 15
    assert sum(seconds.counts) - before < rounds


async def test_a_client_without_multi_ack_gets_its_ack_at_the_end(here: SshSite) -> None:
    old = here.tip
    tip = await here.site.commit(WEB, {"new": "file\n"})
    async with here.connect("ada") as connection:
        process = await started(connection, "upload-pack")
        process.stdin.write(
            pkt(f"want {tip} no-done".encode())
            + FLUSH_PKT
            + pkt(f"have {old}".encode())
            + FLUSH_PKT
            + pkt(b"done")
        )
        answer = (await process.wait()).stdout
    assert answer.startswith(pkt(b"NAK\n") + pkt(f"ACK {old}\n".encode()) + b"PACK\0\0\0\2\0\0\0\3")


@pytest.mark.long
async def test_an_archive_reflects_the_current_value_of_a_ref(here: SshSite) -> None:
    for text in ("one\n", "two\n", "three\n"):
        tip = await here.site.commit(WEB, {"docs/a": text})
        await here.git(
            "archive", f"--remote={here.url}", "--prefix=web/", "-o", "web.tar.gz", "main", "docs"
        )
        with tarfile.open(here.folder / "web.tar.gz") as archive:
            assert archive.getnames() == ["web", "web/docs", "web/docs/a"]
            assert archive.extractfile("web/docs/a").read().decode() == text
    assert "no such ref" in (await here.git("archive", f"--remote={here.url}", tip, ok=False)).err
    status = statuses.adding(statuses.Status(tip, "success", "ci", None, None, "ada"))
    await here.site.service.metadata.write(RepositoryName.parse(WEB), status, by=OPERATOR)
    assert (
        "no such ref"
        in (
            await here.git(
                "archive", f"--remote={here.url}", status.ref.removeprefix("refs/"), ok=False
            )
        ).err
    )
    assert (
        "Repository not found"
        in (await here.git("archive", f"--remote={here.url}", "main", key="bob", ok=False)).err
    )


async def test_an_archive_prefers_a_tag_to_a_branch_of_the_same_name(here: SshSite) -> None:
    await here.site.commit(
        WEB, {"later": "1"}, more=f"reset refs/tags/main\nfrom {here.tip}\n\n".encode()
    )
    for name in ("main", "refs/tags/main", "refs/heads/main"):
        await here.git("archive", f"--remote={here.url}", "-o", "web.tar", name)
        with tarfile.open(here.folder / "web.tar") as archive:
            assert ("later" in archive.getnames()) == (name == "refs/heads/main")


async def test_a_restricted_key_has_fewer_rights_than_its_owner(here: SshSite) -> None:
    client = here.site.client(WEB)
    await here.add_key(WEB, "ci", may="read")
    await here.add_key("ada", "old", ends="2020-01-01")
    await here.site.create("ada/other", {"a": "b"})
    async with here.connect("ci") as connection:
        said = f"Hello ci of ada/web. There is no shell here. Clone with: git clone {here.url}\n"
        assert (await connection.run()).stderr.decode() == said
    assert here.tip in (await here.git("ls-remote", here.url, key="ci")).out
    for key, url, said in (
        (
            "ci",
            here.url,
            "ERROR: this needs write on ada/web, and the key ada/web/ci allows only read",
        ),
        (
            "ci",
            here.url.replace("web", "other"),
            "ERROR: Repository not found: no ada/other here, or ada/web may not read it",
        ),
        ("old", here.url, "ERROR: the key ada/old ended on 2020-01-01"),
    ):
        assert said in (await here.git("push", url, "main:new", key=key, cwd=client, ok=False)).err
    await here.git("push", here.url, "main:refs/tags/v1", cwd=client)
    assert (
        "force needs admin; no SSH key acts as admin"
        in (await here.git("push", here.url, ":v1", cwd=client, ok=False)).err
    )
    (change,) = await here.site.service.inspector.history(RepositoryName.parse(WEB), 2, 1)
    assert change.change.requests[0].actor == "ada/ada"
    await here.site.edit({"ada": {"disabled": True}})
    assert "the account ada is disabled" in (await here.git("ls-remote", here.url, ok=False)).err


@pytest.mark.long
@pytest.mark.parametrize("sent", [0, 15], ids=["while git packs", "within the pack"])
async def test_a_stopping_node_finishes_a_push_in_progress(tmp_path: Path, sent: int) -> None:
    async def finish() -> bytes:
        await wait_for(lambda: not here.listener._listener)
        await asyncio.sleep(0.2)
        process.stdin.write(pack_of()[sent:])
        return (await process.wait()).stdout

    async with ssh_site(tmp_path) as here:
        connection = await here.connect("ada")
        process = await started(connection, "receive-pack")
        process.stdin.write(command(here.tip, "late") + pack_of()[:sent])
        await wait_for(lambda: here.request_log.counts["refs", "ok"] == 2)
        finishing = asyncio.create_task(finish())
        here.listener.drain(60)
    assert b"ok refs/heads/late" in await finishing
    await asyncio.wait_for(connection.wait_closed(), 60)


async def test_a_connection_is_not_idle_while_its_client_still_reads(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node has written everything, but the last part is still waiting for space in the client's
    SSH window."""
    tip = await here.site.commit(WEB, {"some": os.urandom(40_000)})
    async with here.connect("ada") as connection:
        process = await started(connection, "upload-pack", window=4096)
        monkeypatch.setattr(ssh_connection, "IDLE_S", 0.05)
        process.stdin.write(pkt(f"want {tip}".encode()) + FLUSH_PKT + pkt(b"done"))
        await wait_for(lambda: here.request_log.counts["clone", "ok"])
        await asyncio.sleep(0.5)
        ran = await process.wait()
    assert ran.exit_status == 0
    assert len(ran.stdout) > 40_000


async def test_a_fetch_refused_by_git_does_not_count_as_a_node_failure(here: SshSite) -> None:
    await here.git(*V0, "clone", "--shallow-since=2090-01-01", here.url, ok=False)
    assert here.request_log.counts["clone", "refused"] == 1
    assert here.request_log.counts["clone", "failed"] == 0


@pytest.mark.long
async def test_server_memory_stays_bounded_if_a_client_sends_too_fast(
    here: SshSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = Channel._read

    async def slowly(channel: Channel) -> bytes:
        await asyncio.sleep(0.004)
        return await read(channel)

    monkeypatch.setattr(Channel, "_read", slowly)
    async with here.connect("ada") as connection:
        process = await started(connection, "receive-pack")
        (child,) = children()
        before = child.memory_info().rss
        process.stdin.write(command(here.tip, "large") + b"PACK")
        for _ in range(32):
            process.stdin.write(bytes(1024**2))
            await process.stdin.drain()
        assert child.memory_info().rss - before < 16 * 1024**2

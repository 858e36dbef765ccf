"""Tests ``gitquorum backup``, ``backup verify`` and ``restore``.
The cluster has access control, and loses all its disks."""

import json
import re
import shutil
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from node.cli.backup.folder.backup_set import BackupSet, file_of, files_of
from node.cli.backup.folder.proof import saved_value
from node.cli.backup.source import Source
from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import acting_with, request
from node.cli.client.sending import pieces, ref_batches
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from node.cli.command.backup.verify import verify
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import Home
from node.protocol.model.change import PackRef
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.register import Register
from tests.support.cluster.harness import NODES, Cluster, Work, free_port_range, git, refs_of
from tests.support.consent import reusing
from tests.support.fakes.command_cluster import Recorder
from tests.support.values.git import LARGE_BYTES
from tests.support.values.ssh import public_line
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

CLIENTS = 10
BUSY = ("acme/r0", "acme/r1", "acme/r2")


class ClosedCluster:
    """Runs a cluster that requires credentials, and acts as its operator."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.cluster = Cluster(folder, "direct", base_port=free_port_range(len(NODES)))
        self.url = self.cluster.url(1)
        self.wallet = CredentialStore(Home(self.cluster.home))

    def up(self, admin: str) -> None:
        options = (
            "--base-port",
            str(self.cluster.base_port),
            "--broker",
            "direct",
            "--admin",
            admin,
        )
        self.cluster.cli("up", *options, timeout_s=120, env={"GITQUORUM_ACCESS": "tokens"})

    def do(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        answer = request(self.url, method, reusing(method, path), body=body)
        assert answer.ok, answer
        return answer.body

    def status_for(self, token: str, path: str) -> int:
        return request(self.url, "GET", path, headers={"Authorization": f"Bearer {token}"}).status

    def address(self, name: str, node: int = 1) -> str:
        secret = self.wallet.secret(self.cluster.url(node))
        return self.cluster.url(node, name).replace("://", f"://x:{secret}@")

    def refs(self, name: str) -> dict[str, str]:
        return refs_of(git("ls-remote", self.address(name), cwd=self.cluster.folder).out)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[ClosedCluster]:
    made = ClosedCluster(tmp_path / "site")
    try:
        made.up("ada")
        with acting_with(made.wallet):
            yield made
    finally:
        made.cluster.close()


def saved(path: Path, name: str) -> Register:
    folder = BackupSet(path)
    last = folder.backup(folder.numbers()[-1])
    return saved_value(folder, RepoId(name), last.repositories[RepoId(name)], last.signers)


def state_at(site: ClosedCluster, name: str, version: int) -> dict[str, str]:
    """Rebuilds the refs at a version from the public history, independently of snapshots."""
    refs: dict[str, str] = {}
    since = 0
    while since < version:
        for change in site.do(
            "GET", f"/repos/{name}/history?since={since}&limit={min(200, version - since)}"
        )["changes"]:
            refs |= {
                update["ref"]: update["new"]
                for each in change["requests"]
                for update in each["updates"]
            }
            since += 1
    return refs


def fill(site: ClosedCluster, tmp_path: Path) -> tuple[Work, dict[str, str]]:
    """Creates accounts and repositories.
    Returns the working copy of ``acme/Web``, and the tokens by account."""
    people = {name: {"kind": "user"} for name in ("bob", "eve", "left")}
    site.do("PATCH", "/access", {**people, "acme": {"kind": "group"}})
    for name in (*BUSY, "acme/Web", "acme/empty", "bob/own", "acme/gone"):
        site.do("POST", "/repos", {"repo_id": name, "head": "refs/heads/trunk"})
    site.do("DELETE", "/repos/acme/gone")
    work = Work.init(tmp_path / "web")
    work.commit("too large for the journal", size=LARGE_BYTES)
    work.git("tag", "-a", "-m", "first", "v1")
    work.git("notes", "add", "-m", "noted")
    branches = [f"HEAD:refs/heads/{name}" for name in ("trunk", "main", "a", "b")]
    work.git("push", site.address("acme/Web"), *branches, "v1", "refs/notes/commits")
    rules = {
        "grants": {"bob": "write", "left": "read"},
        "protect": {"refs/heads/a": {"push": ["bob"]}},
        "archived": True,
    }
    site.do("PATCH", "/access", {"acme/web": rules, "acme/empty": {"grants": {"left": "read"}}})
    site.do("PATCH", "/access", {"left": None})
    return work, {
        name: site.do("POST", "/tokens", {"for": name, "name": "t", "may": "all"})["token"]
        for name in ("bob", "eve")
    }


def while_clients_push(
    site: ClosedCluster, tmp_path: Path, path: Path
) -> dict[str, dict[str, str]]:
    """Makes a backup while clients push.
    Returns each busy repository's refs as of the backed-up version."""
    stop = threading.Event()
    pushes = [0] * CLIENTS
    copy = Source.copy
    waited = list[int]()

    def client(number: int) -> None:
        work = Work.init(tmp_path / f"client-{number}")
        while not stop.is_set():
            work.commit()
            address = site.address(BUSY[number % len(BUSY)], 1 + number // 4)
            pushes[number] += (
                work.git("push", address, f"HEAD:refs/heads/c{number}", ok=False).code == 0
            )

    def slowly(source: Source, name: RepoId, pack: PackRef, folder: BackupSet) -> bool:
        if not waited:
            waited.append(sum(pushes))
            wait(lambda: sum(pushes) > waited[0] + CLIENTS, 90, "pushes go on during the backup")
        return copy(source, name, pack, folder)

    def versions() -> list[int]:
        return [site.do("GET", f"/repos/{name}")["version"] for name in BUSY]

    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(client, number) for number in range(CLIENTS)]
        try:
            wait(lambda: all(pushes), 90, "every client has pushed")
            before = versions()
            with patch.object(Source, "copy", slowly):
                backup(site.cluster.url(2), path, None, Recorder())
            after = versions()
        finally:
            stop.set()
        for each in clients:
            each.result()
    assert after != before, "nobody has pushed meanwhile"
    at = [saved(path, name).position.version for name in BUSY]
    assert all(
        first <= moment <= last for first, moment, last in zip(before, at, after, strict=True)
    )
    return {name: state_at(site, name, version) for name, version in zip(BUSY, at, strict=True)}


@pytest.mark.long
def test_a_cluster_that_has_lost_all_disks_is_restored_from_a_backup(
    site: ClosedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "backups"
    output = Recorder()
    _, tokens = fill(site, tmp_path)
    desk = {"keys": {"desk": {"key": public_line()}}}
    site.do("PATCH", "/access", {"bob": {"keys": {"own": {"key": public_line()}}}, "eve": desk})
    expected = while_clients_push(site, tmp_path, path) | {
        "acme/Web": site.refs("acme/Web"),
        "acme/empty": {},
    }
    rights = site.do("GET", "/access")["records"]
    assert site.status_for(tokens["bob"], "/snapshots/acme/web") == 403
    assert {each.stat().st_mode & 0o777 for each in (path, *path.rglob("*"))} == {0o700, 0o600}

    site.cluster.cli("down")
    assert "no damage found" in site.cluster.cli("backup", "verify", str(path)).out
    shutil.rmtree(site.cluster.home)
    site.up("new")
    site.wallet = CredentialStore(Home(site.cluster.home))
    with acting_with(site.wallet):
        site.do("PATCH", "/access", {"new": desk})
        # The new admin has this key, and a key can belong to only one account (S3).
        del rights["eve"]["keys"]
        with pytest.raises(CommandError, match="that this cluster never had"):
            backup(site.url, path, 1, output)

        def interrupted(*arguments: Any, **options: Any) -> Iterator[None]:
            yield from ref_batches.written(*arguments, **options)
            # Skip the first push, which only marks the repository as incomplete.
            if len(arguments[2]) == 2:
                raise KeyboardInterrupt

        with monkeypatch.context() as changed:
            changed.setattr(ref_batches, "UPDATES_PER_REQUEST_MAX", 2)
            changed.setattr(pieces, "written", interrupted)
            with pytest.raises(KeyboardInterrupt):
                restore(site.url, path, output, only=["acme/web"])
            assert len(pieces.refs_of(site.url, "acme/Web")) == 3
            changed.setattr(pieces, "written", ref_batches.written)
            assert restore(site.url, path, output, only=["acme/web"])["restored"] == ["acme/web"]
        done = site.cluster.cli("restore", str(path), "--json", timeout_s=120).json()
        assert done["restored"] == ["acme/empty", *BUSY, "bob/own"]
        assert done["existing"] == ["acme/web"]

        for number, (name, refs) in enumerate(expected.items()):
            copy = tmp_path / f"copy-{number}.git"
            git(
                "clone",
                "--quiet",
                "--mirror",
                site.address(name, 1 + number % 3),
                str(copy),
                cwd=tmp_path,
            )
            git("fsck", "--strict", "--full", cwd=copy)
            assert Work(copy).refs() == refs
        assert {
            site.do("GET", f"/repos/{name}")["head"] for name in ("acme/Web", "acme/empty")
        } == {"refs/heads/trunk"}
        assert {
            name: each
            for name, each in site.do("GET", "/access")["records"].items()
            if name != "new"
        } == rights
        assert [site.status_for(tokens[name], "/repos/acme/Web") for name in ("bob", "eve")] == [
            200,
            404,
        ]

        # The first branch pushed became HEAD, and cannot be deleted.
        head = site.do("GET", "/repos/acme/r0")["head"]
        deleted = max(set(expected["acme/r0"]) - {head, "HEAD"})
        git("push", site.address("acme/r0"), f":{deleted}", cwd=copy)
        site.do("PATCH", "/access", {"acme/web": None})
        again = restore(site.url, path, output)
        # It knows its own records.
        assert again["restored"] == []
        assert again["rights"].split()[0] == "0"
        assert "acme/web" not in site.do("GET", "/access")["records"], (
            "it was removed after the restore"
        )
        assert deleted not in site.refs("acme/r0"), "it was deleted after the restore"

        site.do("DELETE", "/repos/bob/own")
        site.do("PATCH", "/access", {"mallory": {"kind": "user"}})
        # This bob is the restored one, so his name needs no --trust-names.
        assert restore(site.url, path, output)["restored"] == ["bob/own"]


@pytest.mark.long
def test_later_backups_copy_only_the_missing_packs(
    site: ClosedCluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    path = tmp_path / "backups"
    output = Recorder(as_json=True)
    work, tokens = fill(site, tmp_path)
    work.git("push", site.address("acme/r0"), "HEAD:refs/heads/trunk")
    assert site.cluster.cli("backup", "--json", str(path)).json()["packs_copied"] > 2
    assert backup(site.url, path, None, output)["packs_copied"] == 0
    work.commit("more")
    work.git("push", site.address("acme/r0"), "HEAD:refs/heads/trunk")
    assert backup(site.url, path, None, output)["packs_copied"] == 1
    assert re.search(
        r'"what": ?"POST /-/snapshots".*"repository": ?"acme/web"', site.cluster.log(1)
    )

    pack, index = files_of(saved(path, "acme/r0").needs(0).packs[-1])
    snapshot = file_of(
        BackupSet(path).backup(3).repositories[RepoId("acme/web")].snapshot, "snapshot"
    )
    for file, numbers, hurt in (
        (pack, [3], "acme/r0"),
        (index, [3], "acme/r0"),
        (snapshot, [1, 2, 3], "acme/web"),
        ("backups/000002.json", [2], "all repositories"),
    ):
        good = (path / file).read_bytes()
        (path / file).write_bytes(good[:-9] + bytes([good[-9] ^ 1]) + good[-8:])
        capsys.readouterr()
        with pytest.raises(CommandError, match="1 damaged file"):
            verify(path, output)
        (found,) = json.loads(capsys.readouterr().out)["damaged"]
        assert found["file"] == file
        assert found["backups"] == numbers
        assert found["repositories"] == [hurt]
        (path / file).write_bytes(good)
    (path / pack).unlink()
    assert backup(site.url, path, None, output)["packs_copied"] == 1

    # A restore into a running cluster recreates a deleted repository, but does not restore its
    # access rights.
    site.do("DELETE", "/repos/acme/Web")
    assert restore(site.url, path, output)["restored"] == ["acme/web"]
    assert site.status_for(tokens["bob"], "/repos/acme/Web") == 404

    # During the backup, the private acme/r0 is recreated as a public repository, and the pack being
    # copied is replaced.
    copy = Source.copy
    struck = []

    def disturbed(source: Source, name: RepoId, pack: PackRef, folder: BackupSet) -> bool:
        if name == "acme/r2" and not struck:
            struck.append(name)
            for each in ("acme/r0", "acme/r2"):
                site.do("DELETE", f"/repos/{each}")
                site.do("POST", "/repos", {"repo_id": each})
            site.do("PATCH", "/access", {"acme/r0": {"public": True}})
            work.git("push", site.address("acme/r2"), "HEAD~1:refs/heads/newer")
        return copy(source, name, pack, folder)

    work.commit("only in r2")
    work.git("push", site.address("acme/r2"), "HEAD:refs/heads/trunk")
    monkeypatch.setattr(Source, "copy", disturbed)
    assert backup(site.url, path, 1, output)["removed"] == [1, 2, 3, 4]
    assert struck
    assert not saved(path, "acme/r0").refs, "private refs would be restored with public rights"
    assert list(saved(path, "acme/r2").refs) == [RefName("refs/heads/newer")]
    assert not (path / pack).exists()
    verify(path, output)

    # If a pack is unavailable, the backup misses only that pack's repository. Old backups are then
    # not pruned.
    work.git("push", site.address("acme/r2"), "HEAD:refs/heads/newer")
    monkeypatch.setattr(Source, "copy", lambda *_: False)
    with pytest.raises(CommandError, match="backup 6 missed 1") as missed:
        backup(site.url, path, 1, output)
    assert missed.value.code == Exit.FAILED
    assert BackupSet(path).numbers() == [5, 6]

"""Tests large files, locks and forks on a real cluster.
The real git-lfs client signs in over SSH or with a token."""

import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import urlopen

import pytest

from node.cli.client.rest import request
from tests.support.cluster.harness import NODES, PATIENCE_S, Cluster, Work, git
from tests.support.cluster.lfs import cloned, track
from tests.support.cluster.over_ssh import SshCluster
from tests.support.values.lfs import file_of
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


def on_disk(cluster: Cluster, node: int, content: bytes) -> Path:
    name = file_of(content).sha256
    return cluster.home / f"node-{node}" / "data" / ".lfs" / name[:2] / name


def test_a_pushed_file_is_still_served_after_one_node_has_died(
    ssh: SshCluster, work: Work, tmp_path: Path
) -> None:
    name = ssh.create()
    logo = os.urandom(3_000_000)
    track(work, logo=logo)
    ssh.kill(3)
    assert "committed on 2/3" in work.git("push", ssh.url(1, name), "main").said
    assert on_disk(ssh, 1, logo).read_bytes() == on_disk(ssh, 2, logo).read_bytes() == logo
    ssh.kill(1)
    ssh.start(3)
    wait(
        lambda: on_disk(ssh, 3, logo).exists() and ssh.get(3, "/health").body["ssh"] == "open",
        PATIENCE_S,
        "node-3 has it",
    )
    assert (cloned(ssh.url(3, name), tmp_path / "copy").path / "logo.psd").read_bytes() == logo
    # Authenticates with http.extraHeader.
    ssh.cli("repo", "export", name, str(tmp_path / "mirror.git"), "--node", "2")
    assert [path.read_bytes() for path in tmp_path.glob("mirror.git/lfs/objects/*/*/*")] == [logo]


@pytest.mark.long
def test_a_push_that_lacks_a_large_file_is_refused_by_default(direct: Cluster, work: Work) -> None:
    """Skipping the pre-push hook sends a pointer without its large file, which the node must notice
    (L4)."""
    url = direct.url(1, direct.create())
    track(work, one=b"1" * 5000)
    work.git("push", url, "main")
    track(work, two=b"2" * 5000)
    refused = work.git("push", "--no-verify", url, "main", ok=False)
    assert f"large file {file_of(b'2' * 5000).sha256[:10]} was not uploaded" in refused.err
    work.git("push", "--no-verify", "-o", "missing-files", url, "main")
    track(work, three=b"3" * 5000)
    work.git("push", url, "main")
    track(work, four=b"4" * 5000)
    stored = next(work.path.glob(f".git/lfs/objects/*/*/{file_of(b'4' * 5000).sha256}"))
    stored.write_bytes(b"5" * 5000)
    assert (
        "does not match its SHA-256"
        in work.git("-c", "lfs.transfer.maxretries=1", "lfs", "push", url, "main", ok=False).err
    )


@pytest.mark.long
def test_an_interrupted_download_resumes_and_a_corrupt_copy_is_replaced(
    direct: Cluster, work: Work, tmp_path: Path
) -> None:
    name = direct.create()
    logo = os.urandom(2_000_000)
    track(work, logo=logo)
    work.git("push", direct.url(1, name), "main")
    copy = direct.clone(2, name, tmp_path / "copy")
    partial = copy.path / ".git/lfs/incomplete"
    partial.mkdir(parents=True)
    (partial / f"{file_of(logo).sha256}.part").write_bytes(logo[:700_000])
    assert urlopen(f"{direct.url(2)}/{name}/raw/main:logo.psd", timeout=PATIENCE_S).read() == logo
    assert "server accepted resume download request" in copy.git("lfs", "fetch", GIT_TRACE="1").err
    wait(on_disk(direct, 3, logo).exists, PATIENCE_S, "node-3 has it")
    on_disk(direct, 3, logo).chmod(0o644)
    on_disk(direct, 3, logo).write_bytes(bytes(len(logo)))
    assert (cloned(direct.url(3, name), tmp_path / "again").path / "logo.psd").read_bytes() == logo
    wait(on_disk(direct, 3, logo).exists, PATIENCE_S, "node-3 has it again")
    assert on_disk(direct, 3, logo).read_bytes() == logo


@pytest.mark.long
def test_verify_repairs_a_corrupt_copy_and_reports_an_unrecoverable_file(
    direct: Cluster, work: Work
) -> None:
    name = direct.create()
    logo = os.urandom(100_000)
    track(work, logo=logo)
    work.git("push", direct.url(1, name), "main")
    direct.agree(name)
    copies = [on_disk(direct, node, logo) for node in NODES]
    wait(lambda: all(copy.exists() for copy in copies), PATIENCE_S, "all have it")
    copies[1].chmod(0o644)
    copies[1].write_bytes(bytes(len(logo)))
    assert (
        f"large file {file_of(logo).sha256}: missing or damaged"
        in direct.cli("verify", name, "--json", ok=False).out
    )
    assert copies[1].read_bytes() == logo
    for copy in copies:
        copy.unlink()
    lost = direct.cli("verify", name, "--json", ok=False)
    assert lost.code == 1
    assert "git lfs push --all" in lost.out
    metrics = f"{direct.metrics_url(1)}/metrics"
    wait(
        lambda: b"_lfs_missing 1.0" in urlopen(metrics, timeout=PATIENCE_S).read(),
        PATIENCE_S,
        "node-1 says so",
    )
    wait(
        lambda: work.git("lfs", "push", "--all", direct.url(1, name)) and copies[0].exists(),
        PATIENCE_S,
        "it is taken",
    )
    wait(
        lambda: not any(direct.get(node, "/health").body["lfs_missing"] for node in NODES),
        PATIENCE_S,
        "all have it again",
    )


@pytest.mark.long
def test_a_lock_blocks_other_users_until_an_admin_unlocks_the_file(
    ssh: SshCluster, work: Work, tmp_path: Path
) -> None:
    name = ssh.create()
    bob = f"bob{os.getpid()}"
    track(work, logo=b"first")
    work.git("remote", "add", "origin", ssh.url(1, name))
    work.git("push", "origin", "main")
    work.git("lfs", "lock", "logo.psd")
    token = re.findall(r"gqt_[\w-]+", ssh.cli("user", "add", bob).out)[0]
    ssh.cli("repo", "grant", name, bob, "write")
    his = cloned(f"{ssh.url(2).replace('//', f'//{bob}:{token}@')}/{name}.git", tmp_path / "his")
    assert "ada has locked it" in his.git("lfs", "lock", "logo.psd", ok=False).said
    assert "this needs admin" in his.git("lfs", "unlock", "--force", "logo.psd", ok=False).said
    track(his, logo=b"second")
    assert "logo.psd - ada" in his.git("-c", "lfs.locksverify=true", "push", ok=False).said
    assert "ada has locked logo.psd" in his.git("push", ok=False).said
    assert "ada had locked it" in ssh.cli("lfs", "unlock", name, "logo.psd").out
    his.git("-c", "lfs.locksverify=true", "push")


def test_exactly_one_of_twenty_concurrent_locks_on_a_path_succeeds(direct: Cluster) -> None:
    path = f"/{direct.create()}.git/info/lfs/locks"
    headers = {"Content-Type": "application/vnd.git-lfs+json"}
    with ThreadPoolExecutor(20) as pool:
        answers = list(
            pool.map(
                lambda n: direct.post(1 + n % 3, path, {"path": "logo.psd"}, headers), range(20)
            )
        )
    assert sorted(answer.status for answer in answers) == [201] + [409] * 19
    assert len({answer.body["lock"]["id"] for answer in answers}) == 1


@pytest.mark.long
def test_refs_precede_their_large_files_only_with_a_push_option(
    direct: Cluster, work: Work, tmp_path: Path
) -> None:
    old = direct.url(1, direct.create())
    new = direct.url(2, direct.create())
    track(work, logo=os.urandom(5000))
    track(work, logo=os.urandom(5000), film=os.urandom(90_000))
    work.git("push", old, "main")
    git("clone", "-q", "--mirror", old, "web.git", cwd=tmp_path)
    mirror = Work(tmp_path / "web.git")
    mirror.git("lfs", "fetch", "--all")
    assert "not uploaded" in mirror.git("push", "--no-verify", "--mirror", new, ok=False).err
    mirror.git("push", "--no-verify", "-o", "missing-files", "--mirror", new)
    mirror.git("lfs", "push", "--all", new)
    check = cloned(new, tmp_path / "check")
    check.git("lfs", "fetch", "--all")
    assert "OK" in check.git("lfs", "fsck").out
    assert len(list(check.path.glob(".git/lfs/objects/*/*/*"))) == 3


@pytest.mark.slow
@pytest.mark.early
def test_import_and_restore_include_the_large_files(
    direct: Cluster, work: Work, tmp_path: Path
) -> None:
    old = direct.create()
    logo = os.urandom(300_000)
    track(work, logo=logo)
    work.git("push", direct.url(1, old), "main")
    new = f"{old}-imported"
    assert "1 large file" in direct.cli("repo", "import", direct.url(1, old), new).out
    # Earlier tests may have left damaged files.
    direct.cli("backup", str(tmp_path / "backups"), "--keep", "1", ok=False)
    for name in (old, new):
        assert request(direct.url(1), "DELETE", f"/repos/{name}").ok
    direct.cli("restore", str(tmp_path / "backups"), "--only", new, "--trust-names")
    assert (cloned(direct.url(3, new), tmp_path / "copy").path / "logo.psd").read_bytes() == logo
    next(tmp_path.glob(f"backups/files/*/{file_of(logo).sha256}.lfs")).unlink()
    assert (
        f".lfs is missing: it affects {old}"
        in direct.cli("backup", "verify", str(tmp_path / "backups"), ok=False).out
    )
    lacking = direct.cli(
        "restore", str(tmp_path / "backups"), "--only", old, "--trust-names", ok=False
    )
    assert lacking.code == 1
    assert "1 large file" in lacking.err
    assert direct.ls_remote(1, old)["refs/heads/main"] == work.tip()


@pytest.mark.long
def test_a_fork_survives_the_deletion_of_its_parent(
    direct: Cluster, work: Work, tmp_path: Path
) -> None:
    parent = direct.create()
    logo = os.urandom(100_000)
    work.commit(size=300_000)
    work.git("push", direct.url(1, parent), "main")
    track(work, logo=logo)
    work.git("tag", "-a", "-m", "first", "v1")
    work.git("push", direct.url(1, parent), "main", "v1")
    version = direct.agree(parent)
    fork = f"{parent}-fork"
    said = direct.cli("repo", "fork", parent, fork).out
    assert said == (
        f"created {fork} from version {version} of {parent}: 1 branch, 1 tag, 1 large file, "
        "0 bytes copied\n"
    )
    direct.agree(fork)
    for node in NODES:
        ours, theirs = (
            {path.stat().st_ino for path in direct.bare(node, name).glob("objects/pack/pack-*")}
            for name in (fork, parent)
        )
        assert ours == theirs
    assert request(direct.url(1), "DELETE", f"/repos/{parent}").ok
    direct.agree_on_absence(parent)
    for node in NODES:
        git("fsck", "--strict", cwd=direct.bare(node, fork))
    assert (cloned(direct.url(2, fork), tmp_path / "copy").path / "logo.psd").read_bytes() == logo

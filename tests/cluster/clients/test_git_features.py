"""Real git clients push to one node and read from another. The tests cover all protocols, push
types, refusals and sizes.

A test also runs over SSH if SSH, which is stateful, exercises different code than HTTP.
"""

import io
import os
import random
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Event, Thread

import psutil
import pytest
from dulwich import porcelain
from dulwich.refs import Ref
from dulwich.repo import Repo

from tests.cluster import over
from tests.support.cluster.harness import NODES, OBJECT_FORMAT, Cluster, Work, git, refs_of
from tests.support.values.git import pack_of
from tests.support.wire import ZERO, push

pytestmark = pytest.mark.cluster

PROTOCOLS = ("0", "1", "2")
MIB = 1024**2
NOT_WRITABLE = "/ cannot be written: "


def speaking(protocol: str) -> tuple[str, str]:
    return ("-c", f"protocol.version={protocol}")


def fill(work: Work, commits: int = 5) -> None:
    """Creates a linear history with one commit per day from 2026-01-01, each with different
    content."""
    lines = []
    for number in range(commits):
        text = b"line %d\n" % number
        data = b"data %d\n%s\n" % (len(text), text)
        who = b"Ada <ada@example.org> %d +0000" % (1_767_225_600 + number * 86_400)
        lines.append(b"commit refs/heads/main\ncommitter %s\ndata 4\nwork\n" % who)
        lines.append(b"M 644 inline file\n%sM 644 inline f%d\n%s" % (data, number, data))
    git("fast-import", "--quiet", cwd=work.path, stdin=b"".join(lines))
    work.git("reset", "--quiet", "--hard", "main")


@pytest.fixture
def pushed(cluster: Cluster, work: Work) -> str:
    """Creates a repository by pushing five commits from ``work`` to node 1."""
    name = cluster.create(label="git")
    fill(work)
    work.git("push", "--quiet", cluster.url(1, name), "main")
    return name


def same_everywhere(cluster: Cluster, name: str) -> dict[str, str]:
    """Returns the refs, after checking that every node's REST API, git endpoint and disk agree on
    them."""
    cluster.agree(name)
    refs = cluster.refs(1, name)
    for node in NODES:
        assert (
            cluster.refs(node, name)
            == cluster.ls_remote(node, name)
            == cluster.disk_refs(node, name)
            == refs
        )
    return refs


# ---------------------------------------------------------------- protocols, clone, fetch


@pytest.mark.parametrize("protocol", PROTOCOLS)
@over("direct", "ssh")
def test_push_clone_and_fetch_work_across_nodes_with_every_protocol(
    cluster: Cluster, work: Work, tmp_path: Path, protocol: str
) -> None:
    name = cluster.create(label="git")
    fill(work)
    work.git("tag", "-a", "-m", "v1", "v1")
    work.git(*speaking(protocol), "push", "--quiet", cluster.url(1, name), "main", "v1")
    git(*speaking(protocol), "clone", "--quiet", cluster.url(2, name), "copy", cwd=tmp_path)
    copy = Work(tmp_path / "copy")
    assert copy.tip() == work.tip()
    assert copy.tip("v1") == work.tip("v1")
    assert copy.git("symbolic-ref", "HEAD").out == "refs/heads/main\n"
    copy.git("fsck", "--strict")
    later = work.commit("later")
    work.git(*speaking(protocol), "push", "--quiet", cluster.url(3, name), "main")
    traced = copy.git(
        *speaking(protocol), "fetch", cluster.url(2, name), "main", GIT_TRACE_PACKET="1"
    )
    assert copy.tip("FETCH_HEAD") == later
    assert ("version 2" in traced.err) == (protocol == "2")
    listed = git(
        *speaking(protocol), "ls-remote", "--symref", cluster.url(3, name), cwd=tmp_path
    ).out
    assert "ref: refs/heads/main\tHEAD" in listed
    assert f"{work.tip('v1^{}')}\trefs/tags/v1^{{}}" in listed


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["0", "2"])
@over("direct", "ssh")
def test_shallow_clones_can_be_deepened_from_another_node(
    cluster: Cluster, pushed: str, tmp_path: Path, protocol: str
) -> None:
    version = speaking(protocol)

    def count(copy: Work) -> int:
        return int(copy.git("rev-list", "--count", "HEAD").out)

    git(*version, "clone", "--quiet", "--depth=2", cluster.url(2, pushed), "deep", cwd=tmp_path)
    copy = Work(tmp_path / "deep")
    assert count(copy) == 2
    copy.git("remote", "set-url", "origin", cluster.url(3, pushed))
    copy.git(*version, "fetch", "--quiet", "--deepen=1")
    assert count(copy) == 3
    copy.git(*version, "fetch", "--quiet", "--unshallow")
    assert count(copy) == 5
    copy.git("fsck", "--strict")
    since = "--shallow-since=2026-01-03T12:00:00Z"
    git(*version, "clone", "--quiet", since, cluster.url(3, pushed), "since", cwd=tmp_path)
    assert count(Work(tmp_path / "since")) == 2


@pytest.mark.parametrize("protocol", ["0", "2"])
def test_a_clone_without_blobs_fetches_them_later_from_another_node(
    cluster: Cluster, pushed: str, tmp_path: Path, protocol: str
) -> None:
    version = speaking(protocol)
    git(
        *version,
        "clone",
        "--quiet",
        "--bare",
        "--filter=blob:none",
        cluster.url(2, pushed),
        "copy",
        cwd=tmp_path,
    )
    copy = Work(tmp_path / "copy")
    listed = copy.git("rev-list", "--objects", "--missing=print", "main").out.splitlines()
    assert len([line for line in listed if line.startswith("?")]) == 5
    copy.git("remote", "set-url", "origin", cluster.url(3, pushed))
    assert copy.git(*version, "cat-file", "-p", "main~2:file").out == "line 2\n"


@pytest.mark.long
@over("direct", "ssh")
def test_all_nodes_have_the_full_history_after_a_shallow_push(
    cluster: Cluster, pushed: str, tmp_path: Path
) -> None:
    copy = cluster.clone(3, pushed, tmp_path / "copy", "--depth=1")
    oid = copy.commit("from the shallows")
    copy.git("push", "--quiet", cluster.url(2, pushed), "main")
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": oid}
    whole = cluster.clone(1, pushed, tmp_path / "whole")
    assert whole.git("rev-list", "--count", "HEAD").out.strip() == "6"
    for node in NODES:
        assert not (cluster.bare(node, pushed) / "shallow").exists()
        git("fsck", "--strict", cwd=cluster.bare(node, pushed))


@pytest.mark.long
@over("direct", "ssh")
def test_commit_can_be_fetched_by_its_object_id(
    cluster: Cluster, pushed: str, work: Work, tmp_path: Path
) -> None:
    old = work.tip("main~3")
    for protocol in PROTOCOLS:
        one = Work.init(tmp_path / f"one-{protocol}")
        one.git(*speaking(protocol), "fetch", "--quiet", cluster.url(2, pushed), old)
        assert one.tip("FETCH_HEAD") == old


@pytest.mark.long
@over("direct", "ssh")
def test_an_empty_clone_can_push_its_first_commit_through_another_node(
    cluster: Cluster, tmp_path: Path
) -> None:
    name = cluster.create(label="git")
    assert "empty repository" in git("clone", cluster.url(2, name), "copy", cwd=tmp_path).err
    copy = Work(tmp_path / "copy")
    assert copy.git("symbolic-ref", "HEAD").out == "refs/heads/main\n"
    oid = copy.commit("first")
    copy.git("push", "--quiet", cluster.url(3, name), "main")
    assert same_everywhere(cluster, name) == {"refs/heads/main": oid}


# ---------------------------------------------------------------- shapes of pushes


@pytest.mark.long
@over("direct", "ssh")
def test_an_atomic_push_with_one_bad_ref_changes_nothing_on_any_node(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    before = cluster.refs(1, pushed)
    version = cluster.agree(pushed)
    ran = work.git(
        "push", "--atomic", cluster.url(2, pushed), "main:good", "main:refs/changes/1", ok=False
    )
    assert "main -> good (atomic push failure)" in ran.err
    assert f"main -> refs/changes/1 (refs/changes{NOT_WRITABLE}" in ran.err
    assert cluster.agree(pushed) == version
    assert same_everywhere(cluster, pushed) == before
    work.git(
        "push",
        "--atomic",
        cluster.url(3, pushed),
        "main:a",
        "main~1:refs/heads/b",
        "main:refs/tags/c",
    )
    assert same_everywhere(cluster, pushed).keys() == {
        "refs/heads/main",
        "refs/heads/a",
        "refs/heads/b",
        "refs/tags/c",
    }
    assert cluster.agree(pushed) == version + 1, "one change"


def test_server_rejects_a_whole_atomic_push_with_one_stale_ref(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    """git detects a stale ref itself, so this test sends the request directly to check the
    server."""
    old = work.tip("main~1")
    new = work.tip("main")
    commands = [(ZERO, new, "refs/heads/good"), (old, new, "refs/heads/main")]
    capabilities = "report-status side-band-64k atomic object-format=sha1"
    report = push(cluster.url(2), pushed, commands, pack_of(), capabilities=capabilities)
    assert report.unpack == "ok"
    assert "fetch first" in report.refs["refs/heads/main"]
    assert "atomic" in report.refs["refs/heads/good"]
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": new}
    loose = push(cluster.url(2), pushed, commands, pack_of())
    assert loose.refs["refs/heads/good"] == "ok"
    assert "fetch first" in loose.refs["refs/heads/main"]
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": new, "refs/heads/good": new}


@pytest.mark.long
@over("direct", "ssh")
def test_push_options_are_accepted_by_every_node(cluster: Cluster, pushed: str, work: Work) -> None:
    for node in NODES:
        work.git(
            "push", "-o", "ci.skip", "-o", "note=ü", cluster.url(node, pushed), f"main:by-{node}"
        )
    assert {f"refs/heads/by-{node}" for node in NODES} < same_everywhere(cluster, pushed).keys()


def test_tags_notes_and_deletions_are_visible_on_the_other_nodes(
    cluster: Cluster, pushed: str, work: Work, tmp_path: Path
) -> None:
    work.git("tag", "light", "main~1")
    work.git("tag", "-a", "-m", "annotated", "heavy", "main~2")
    work.git("notes", "add", "-m", "well done", "main")
    work.git(
        "push",
        "--quiet",
        cluster.url(2, pushed),
        "light",
        "heavy",
        "refs/notes/commits",
        "main:gone",
    )
    assert same_everywhere(cluster, pushed) == {**work.refs(), "refs/heads/gone": work.tip()}
    shown = {ref["name"]: ref for ref in cluster.local(3, f"/repos/{pushed}/refs").body["refs"]}
    assert shown["refs/tags/heavy"]["peeled"] == work.tip("main~2")
    assert shown["refs/tags/light"]["peeled"] is None
    copy = cluster.clone(3, pushed, tmp_path / "copy")
    copy.git("fetch", "--quiet", "origin", "refs/notes/*:refs/notes/*")
    assert copy.git("notes", "show", "HEAD").out == "well done\n"
    assert copy.git("cat-file", "-t", "heavy").out == "tag\n"
    work.git("push", "--quiet", cluster.url(3, pushed), "--delete", "gone", "light", "heavy")
    assert same_everywhere(cluster, pushed).keys() == {"refs/heads/main", "refs/notes/commits"}
    copy.git("fetch", "--quiet", "--prune", "--prune-tags", "origin")
    assert copy.git("tag").out == ""


def test_a_force_push_succeeds_unless_its_lease_is_stale(
    cluster: Cluster, pushed: str, work: Work, tmp_path: Path
) -> None:
    other = cluster.clone(2, pushed, tmp_path / "other")
    work.git("reset", "--quiet", "--hard", "main~3")
    mine = work.commit("another way")
    assert "non-fast-forward" in work.git("push", cluster.url(1, pushed), "main", ok=False).err
    work.git("push", f"--force-with-lease=main:{other.tip()}", cluster.url(3, pushed), "main")
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": mine}
    other.commit("unaware")
    assert "stale info" in other.git("push", "--force-with-lease", "origin", "main", ok=False).err
    assert re.search(
        "fetch first|non-fast-forward", other.git("push", "origin", "main", ok=False).err
    )
    other.git("push", "--force", "origin", "main")
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": other.tip()}


@pytest.mark.long
def test_a_mirror_push_copies_the_exact_refs_to_every_node(
    cluster: Cluster, pushed: str, work: Work, tmp_path: Path
) -> None:
    work.git("branch", "topic", "main~1")
    work.git("tag", "v1")
    work.git("push", "--quiet", "--mirror", cluster.url(2, pushed))
    assert same_everywhere(cluster, pushed) == work.refs()
    work.git("tag", "-d", "v1")
    work.git("branch", "-m", "topic", "theme")
    work.git("push", "--quiet", "--mirror", cluster.url(3, pushed))
    assert (
        same_everywhere(cluster, pushed)
        == work.refs()
        == cluster.clone(1, pushed, tmp_path / "m", "--mirror").refs()
    )
    assert "Everything up-to-date" in work.git("push", "--mirror", cluster.url(1, pushed)).err


@pytest.mark.long
def test_a_push_with_a_small_post_buffer_uses_chunked_encoding(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    oid = work.commit("chunky", size=300_000)
    settings = ("-c", "http.postBuffer=1024")
    ran = work.git(
        *settings,
        "push",
        cluster.url(3, pushed),
        "main",
        GIT_TRACE_CURL="1",
        GIT_TRACE_CURL_NO_DATA="1",
    )
    assert "transfer-encoding: chunked" in ran.err.lower()
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": oid}


@pytest.mark.long
def test_compressed_requests_are_accepted_for_fetch_and_push(
    cluster: Cluster, pushed: str, work: Work, tmp_path: Path
) -> None:
    copy = cluster.clone(2, pushed, tmp_path / "copy")
    own = (
        b"commit refs/heads/own\ncommitter A <a@b.c> %d +0000\ndata 1\nx\n" % (4_000_000_000 + n)
        for n in range(100)
    )
    git("fast-import", "--quiet", cwd=copy.path, stdin=b"".join(own))
    for protocol in PROTOCOLS:
        oid = work.commit("theirs")
        work.git("push", "--quiet", cluster.url(1, pushed), "main")
        ran = copy.git(
            *speaking(protocol),
            "fetch",
            cluster.url(3, pushed),
            "main",
            GIT_TRACE_CURL="1",
            GIT_TRACE_CURL_NO_DATA="1",
        )
        assert "content-encoding: gzip" in ran.err.lower()
        assert copy.tip("FETCH_HEAD") == oid
    new = work.commit("compressed")
    report = push(
        cluster.url(2),
        pushed,
        [(ZERO, new, "refs/heads/gzip")],
        work.pack(new, oid),
        compressed=True,
    )
    assert report.unpack == "ok"
    assert report.refs == {"refs/heads/gzip": "ok"}
    assert same_everywhere(cluster, pushed)["refs/heads/gzip"] == new


# ---------------------------------------------------------------- refusals


def test_refs_in_reserved_namespaces_cannot_be_pushed(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    foreign = [
        f"refs/replace/{work.tip('main~1')}",
        "refs/pull/1/head",
        "refs/changes/01/1/1",
        "refs/conflicts/1",
    ]
    foreign += ["refs/home/x", "refs/remotes/origin/x"]
    refused = work.git(
        "push",
        cluster.url(2, pushed),
        "main:good",
        "main:refs/stash",
        *(f"main:{ref}" for ref in foreign),
        ok=False,
    )
    assert refused.code == 1
    assert refused.err.count(NOT_WRITABLE) == len(foreign)
    assert "main -> refs/stash (invalid ref name: must be refs/<kind>/<name>)" in refused.err
    assert "main -> good" in refused.err
    assert same_everywhere(cluster, pushed).keys() == {"refs/heads/main", "refs/heads/good"}


@pytest.mark.long
def test_head_points_to_master_if_master_is_pushed_first(
    cluster: Cluster, work: Work, tmp_path: Path
) -> None:
    name = cluster.create(label="git")
    fill(work, 1)
    work.git("push", "--quiet", cluster.url(1, name), "main:master")
    same_everywhere(cluster, name)
    for node in NODES:
        listed = git("ls-remote", "--symref", cluster.url(node, name), "HEAD", cwd=tmp_path).out
        assert "ref: refs/heads/master\tHEAD" in listed
        assert (cluster.bare(node, name) / "HEAD").read_text() == "ref: refs/heads/master\n"
    copy = cluster.clone(3, name, tmp_path / "copy")
    assert copy.git("symbolic-ref", "HEAD").out == "refs/heads/master\n"
    work.git("push", "--quiet", cluster.url(2, name), "main")
    cluster.agree(name)
    assert cluster.local(1, f"/repos/{name}").body["head"] == "refs/heads/master", (
        "HEAD stays once it names a branch"
    )


@pytest.mark.long
@over("direct", "ssh")
def test_any_branch_except_the_default_branch_can_be_deleted(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    work.git("push", "--quiet", cluster.url(1, pushed), "main:other")
    refused = work.git("push", cluster.url(2, pushed), ":main", ":other", ok=False)
    assert "main (deletion of the current branch prohibited)" in refused.err
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": work.tip()}


@pytest.mark.long
@over("direct", "ssh")
def test_names_that_differ_only_in_case_refer_to_the_same_repository(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    shouted = pushed.upper()
    for node in NODES:
        created = cluster.post(node, "/repos", {"repo_id": shouted})
        assert created.status == 409, created
        tip = work.commit(size=100_000)
        work.git("push", cluster.url(node, shouted), "main")
        assert tip in git("ls-remote", cluster.url(node, shouted), cwd=work.path).out
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": work.tip()}


@pytest.mark.long
def test_a_ref_name_cannot_be_both_a_ref_and_a_directory_of_refs(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    refused = work.git("push", cluster.url(2, pushed), "main:refs/heads/main/below", ok=False)
    assert "cannot create 'refs/heads/main/below': 'refs/heads/main' exists" in refused.err
    work.git("push", "--quiet", cluster.url(2, pushed), "main:a/b")
    refused = work.git("push", cluster.url(3, pushed), "main:a", ok=False)
    assert "cannot create 'refs/heads/a': 'refs/heads/a/b' exists" in refused.err
    assert same_everywhere(cluster, pushed).keys() == {"refs/heads/main", "refs/heads/a/b"}
    work.git("push", "--atomic", cluster.url(3, pushed), ":a/b", "main:refs/heads/a/b/c")
    assert same_everywhere(cluster, pushed).keys() == {"refs/heads/main", "refs/heads/a/b/c"}


# ---------------------------------------------------------------- sizes


class Memory:
    """Samples the resident memory of each node, with and without its git processes."""

    def __init__(self, cluster: Cluster) -> None:
        self._nodes = {node: psutil.Process(cluster.pid(node)) for node in NODES}
        self.before = self._own()
        self.peak = dict(self.before)
        self.peak_with_git = dict(self.before)

    def sample(self) -> None:
        for node, size in self._own().items():
            self.peak[node] = max(self.peak[node], size)
            self.peak_with_git[node] = max(self.peak_with_git[node], size + self._git(node))

    def _own(self) -> dict[int, int]:
        return {node: int(process.memory_info().rss) for node, process in self._nodes.items()}

    def _git(self, node: int) -> int:
        total = 0
        for child in self._nodes[node].children(recursive=True):
            try:
                memory = child.memory_info()
            except psutil.Error:
                continue
            # Exclude packs that are mapped from the page cache, since git did not allocate that
            # memory.
            total += memory.rss - memory.shared
        return total

    def growth(self, peak: dict[int, int]) -> dict[int, float]:
        """Returns each node's growth in MiB."""
        return {node: round((peak[node] - self.before[node]) / MIB, 1) for node in NODES}


@contextmanager
def watched(cluster: Cluster) -> Iterator[Memory]:
    """Samples every 20 ms while the block runs."""
    memory = Memory(cluster)
    ended = Event()

    def watch() -> None:
        while not ended.wait(0.02):
            memory.sample()

    thread = Thread(target=watch)
    thread.start()
    try:
        yield memory
    finally:
        ended.set()
        thread.join()
    memory.sample()


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.alone
def test_pushing_and_cloning_100_mib_keeps_node_memory_bounded(
    cluster: Cluster, pushed: str, work: Work, tmp_path: Path
) -> None:
    with open(work.path / "noise", "wb") as file:
        for _ in range(100):
            file.write(os.urandom(MIB))
    plain = ("-c", "core.bigFileThreshold=1m", "-c", "core.compression=0")
    work.git(*plain, "add", "noise")
    work.git("commit", "--quiet", "-m", "noise")
    with watched(cluster) as memory:
        push = work.git(*plain, "push", "--progress", cluster.url(1, pushed), "main")
        began = time.monotonic()
        git("clone", "--quiet", "--bare", cluster.url(2, pushed), "copy", cwd=tmp_path)
        cloned_s = time.monotonic() - began
        assert cluster.agree(pushed, timeout_s=60) == 3, (
            "every node has taken the pack while it was watched"
        )
    own = memory.growth(memory.peak)
    with_git = memory.growth(memory.peak_with_git)
    print(  # noqa: T201
        f"100 MiB: push {push.seconds:.1f} s, clone {cloned_s:.1f} s, MiB grown {own}, "
        f"with git {with_git}"
    )
    assert max(own.values()) < 80, own
    assert max(with_git.values()) < 160, with_git
    assert Work(tmp_path / "copy").tip("main") == work.tip()
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": work.tip()}
    cluster.cli("repo", "delete", pushed, "--yes")  # frees 300 MB


@pytest.mark.slow
@pytest.mark.alone
def test_a_thousand_refs_are_pushed_listed_paged_and_deleted(
    cluster: Cluster, pushed: str, work: Work
) -> None:
    tip = work.tip()
    creates = "".join(f"create refs/tags/t{number:04} {tip}\n" for number in range(1000))
    git("update-ref", "--stdin", cwd=work.path, stdin=creates.encode())
    ran = work.git("push", "--quiet", cluster.url(1, pushed), "--tags")
    assert ran.seconds < 10
    assert len(same_everywhere(cluster, pushed)) == 1001
    for protocol in PROTOCOLS:
        listed = git(
            *speaking(protocol), "ls-remote", "--tags", cluster.url(2, pushed), cwd=work.path
        )
        assert refs_of(listed.out) == {
            ref: oid for ref, oid in work.refs().items() if ref.startswith("refs/tags/")
        }
    change = cluster.history(3, pushed)[-1]
    assert sum(each["update_count"] for each in change["requests"]) == 1000, "one change"
    git("update-ref", "--stdin", cwd=work.path, stdin=creates.replace("create", "delete").encode())
    work.git("push", "--quiet", "--prune", cluster.url(3, pushed), "refs/tags/*:refs/tags/*")
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": tip}


# ---------------------------------------------------------------- another implementation of git


def test_a_dulwich_client_clones_from_one_node_and_pushes_to_another(
    cluster: Cluster, pushed: str, work: Work, tmp_path: Path
) -> None:
    target = tmp_path / "dulwich"
    with porcelain.clone(cluster.url(2, pushed), str(target), errstream=io.BytesIO()) as repo:
        assert repo.head().decode() == work.tip()
        (target / "written").write_text(random.randbytes(50).hex())
        porcelain.add(repo, [str(target / "written")])
        oid = porcelain.commit(
            repo, message=b"by dulwich", author=b"D <d@e.org>", committer=b"D <d@e.org>"
        )
        if OBJECT_FORMAT == "sha1":
            out = io.BytesIO()
            porcelain.push(
                repo, cluster.url(3, pushed), "refs/heads/main", outstream=out, errstream=out
            )
        else:
            # dulwich's client ends every pack with a SHA-1 checksum, which git refuses in a SHA-256
            # repository.
            git("push", "--quiet", cluster.url(3, pushed), "main", cwd=target)
    assert same_everywhere(cluster, pushed) == {"refs/heads/main": oid.decode()}
    with Repo(str(target)) as repo:
        fetched = porcelain.fetch(
            repo, cluster.url(1, pushed), outstream=io.StringIO(), errstream=io.BytesIO()
        )
    assert fetched.refs[Ref(b"refs/heads/main")] == oid

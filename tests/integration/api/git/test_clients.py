"""Tests that the node behaves like any correct smart HTTP server toward stock git clients."""

import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.common.ports.errors import Busy, ReadUnavailable
from node.service.read.reads import Consistency
from node.storage.git.process import Git
from tests.support.in_process.git_server import Ran, Server, serve


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with serve(tmp_path) as running:
        running.create("alice/project")
        yield running


@pytest.fixture
def filled(server: Server) -> Server:
    work = server.work(commits=5)
    server.git("push", "origin", "main", "v1", cwd=work)
    return server


PROTOCOLS = ("0", "1", "2")


def test_a_push_is_committed_and_reported_as_committed(server: Server) -> None:
    work = server.work()
    ran = server.git("push", "origin", "main", "v1", cwd=work)
    assert "remote: gitquorum: version 2 committed on 1/1 (quorum 1) tx tx-" in ran.err
    head = server.git("rev-parse", "HEAD", "v1", cwd=work).out.split()
    assert server.refs() == dict(zip(("refs/heads/main", "refs/tags/v1"), head, strict=True))
    assert server.service.calls.count("push") == 1


def test_the_quarantine_folder_is_removed_soon_after_a_push(server: Server) -> None:
    server.git("push", "origin", "main", cwd=server.work())
    deadline = time.monotonic() + 60
    while server.service.quarantines():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_a_quiet_push_shows_the_outcome_but_no_progress(server: Server) -> None:
    work = server.work()
    said = {}
    for name, option in (("loud", "--progress"), ("quiet", "--quiet")):
        (work / "noise").write_bytes(os.urandom(600_000))
        server.commit(work, name)
        said[name] = server.git("push", option, "origin", f"main:{name}", cwd=work).err
    assert "remote: gitquorum: storing 0.6 MB on node-1 alone" in said["loud"]
    assert "storing" not in said["quiet"]
    assert "committed on 1/1" in said["loud"]
    assert "committed on 1/1" in said["quiet"]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_clone_is_complete_in_every_protocol(filled: Server, protocol: str) -> None:
    filled.git("-c", f"protocol.version={protocol}", "clone", "--quiet", filled.url(), "copy")
    copy = filled.folder / "copy"
    assert (
        filled.git("rev-parse", "HEAD", "v1^{}", cwd=copy).out
        == filled.git("rev-parse", "main", "main", cwd=filled.folder / "work").out
    )
    assert filled.git("symbolic-ref", "HEAD", cwd=copy).out.strip() == "refs/heads/main"
    assert filled.git("fsck", "--strict", cwd=copy).code == 0


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_ls_remote_shows_peeled_tags_and_head(filled: Server, protocol: str) -> None:
    ran = filled.git("-c", f"protocol.version={protocol}", "ls-remote", "--symref", filled.url())
    main, tag = filled.git("rev-parse", "main", "v1", cwd=filled.folder / "work").out.split()
    assert ran.out.splitlines() == [
        "ref: refs/heads/main\tHEAD",
        f"{main}\tHEAD",
        f"{main}\trefs/heads/main",
        f"{tag}\trefs/tags/v1",
        f"{main}\trefs/tags/v1^{{}}",
    ]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_clone_of_an_empty_repository_gets_the_default_branch(
    server: Server, protocol: str
) -> None:
    server.create("alice/empty", head="refs/heads/trunk")
    ran = server.git(
        "-c", f"protocol.version={protocol}", "clone", server.url("alice/empty"), "empty"
    )
    assert "empty repository" in ran.err
    if protocol == "2":
        assert (
            server.git("symbolic-ref", "HEAD", cwd=server.folder / "empty").out.strip()
            == "refs/heads/trunk"
        )


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_fetch_transfers_only_new_objects(filled: Server, protocol: str) -> None:
    filled.git("clone", "--quiet", filled.url(), "copy")
    oid = filled.commit(filled.folder / "work", "later")
    filled.git("push", "--quiet", "origin", "main", cwd=filled.folder / "work")
    copy = filled.folder / "copy"
    filled.git("-c", f"protocol.version={protocol}", "fetch", "origin", cwd=copy)
    assert filled.git("rev-parse", "origin/main", cwd=copy).out.strip() == oid


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_shallow_clone_can_be_deepened(filled: Server, protocol: str) -> None:
    version = ("-c", f"protocol.version={protocol}")
    filled.git(*version, "clone", "--quiet", "--depth=2", filled.url(), "copy")
    copy = filled.folder / "copy"
    assert filled.git("rev-list", "--count", "HEAD", cwd=copy).out.strip() == "2"
    filled.git(*version, "fetch", "--quiet", "--deepen=1", cwd=copy)
    assert filled.git("rev-list", "--count", "HEAD", cwd=copy).out.strip() == "3"
    filled.git(*version, "fetch", "--quiet", "--unshallow", cwd=copy)
    assert filled.git("rev-list", "--count", "HEAD", cwd=copy).out.strip() == "5"


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_shallow_clone_can_be_limited_by_date(filled: Server, protocol: str) -> None:
    since = "--shallow-since=2026-01-03T12:00:00Z"
    filled.git(
        "-c", f"protocol.version={protocol}", "clone", "--quiet", since, filled.url(), "copy"
    )
    assert filled.git("rev-list", "--count", "HEAD", cwd=filled.folder / "copy").out.strip() == "2"


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_partial_clone_omits_blobs_and_fetches_them_later(filled: Server, protocol: str) -> None:
    version = ("-c", f"protocol.version={protocol}")
    filled.git(*version, "clone", "--quiet", "--bare", "--filter=blob:none", filled.url(), "copy")
    copy = filled.folder / "copy"
    missing = filled.git("rev-list", "--objects", "--missing=print", "main", cwd=copy).out
    assert "?" in missing
    assert filled.git(*version, "cat-file", "-p", "main:file", cwd=copy).out.startswith("commit 4")


def test_a_reachable_commit_can_be_fetched_by_its_id(filled: Server) -> None:
    oid = filled.git("rev-parse", "main~2", cwd=filled.folder / "work").out.strip()
    filled.git("init", "--quiet", "one")
    filled.git(
        "-c", "protocol.version=0", "fetch", "--quiet", filled.url(), oid, cwd=filled.folder / "one"
    )
    assert filled.git("rev-parse", "FETCH_HEAD", cwd=filled.folder / "one").out.strip() == oid


def test_a_shallow_clone_can_push(filled: Server) -> None:
    filled.git("clone", "--quiet", "--depth=1", filled.url(), "copy")
    copy = filled.folder / "copy"
    oid = filled.commit(copy, "from the shallows")
    filled.git("push", "origin", "main", cwd=copy)
    assert filled.refs()["refs/heads/main"] == oid
    assert len(filled.service.asked["push"]["request"].shallow) == 1


def test_a_chunked_push_is_accepted(server: Server) -> None:
    work = server.work(commits=1)
    (work / "noise").write_bytes(os.urandom(300_000))
    server.commit(work, "big")
    server.git("-c", "http.postBuffer=1024", "push", "origin", "main", cwd=work)
    posts = [request for request in server.requests if request["method"] == "POST"]
    assert posts[-1]["headers"]["transfer-encoding"] == "chunked"
    assert len(posts) == 2, "git tries out whether it may post, with a lone flush packet"
    assert server.service.calls.count("push") == 1


def test_atomic_push_fails_as_a_whole_when_one_ref_is_refused(filled: Server) -> None:
    work = filled.folder / "work"
    before = filled.refs()
    transactions = filled.service.transactions
    ran = filled.git(
        "push",
        "--atomic",
        "origin",
        "main:refs/heads/good",
        "main:refs/changes/1",
        cwd=work,
        ok=False,
    )
    assert "[remote rejected] main -> good (atomic push failure)" in ran.err
    assert (
        "main -> refs/changes/1 (refs/changes/ cannot be written: "
        "it belongs to another server's code review)"
    ) in ran.err
    assert filled.refs() == before
    assert filled.service.transactions == transactions


def test_atomic_push_succeeds_as_a_whole(filled: Server) -> None:
    filled.git("push", "--atomic", "origin", "main:a", "main:b", cwd=filled.folder / "work")
    assert {"refs/heads/a", "refs/heads/b"} <= filled.refs().keys()


HOOK = """#!/bin/sh
echo "$GITQUORUM_ACCOUNT pushes to $GITQUORUM_REPOSITORY" >&2
while read old new ref; do
    git log --format="$ref has %s" "$new" || exit 3
    case $(git log --format=%s "$new") in *WIP*) exit 1 ;; esac
done
"""


def test_a_pre_receive_hook_can_read_the_push_and_refuse_it(tmp_path: Path) -> None:
    program = tmp_path / "hook"
    program.write_text(HOOK)
    with serve(tmp_path, pre_receive=program) as server:
        server.create("alice/project")
        work = server.work(commits=1)
        ran = server.git("push", "origin", "main", cwd=work, ok=False)
        assert "(this node cannot run its pre-receive hook; contact the operator)" in ran.err
        program.chmod(0o755)
        said = server.git("push", "--quiet", server.url("ALICE/project"), "main", cwd=work).err
        assert "remote: anonymous pushes to alice/project" in said
        assert "remote: refs/heads/main has commit 0" in said
        before = server.refs()
        server.commit(work, "WIP")
        ran = server.git("push", "origin", "main", cwd=work, ok=False)
        assert "! [remote rejected] main -> main (pre-receive hook declined)" in ran.err
        assert "remote: refs/heads/main has WIP" in ran.err
        assert server.refs() == before


def test_one_refused_ref_does_not_stop_the_others(filled: Server) -> None:
    ran = filled.git(
        "push", "origin", "main:good", "main:refs/replace/1", cwd=filled.folder / "work", ok=False
    )
    assert ran.code == 1
    assert "main -> good" in ran.err
    assert (
        "(refs/replace/ cannot be written: "
        "replacement refs change what other commits appear to contain)"
    ) in ran.err
    assert "refs/heads/good" in filled.refs()
    assert "refs/replace/1" not in filled.refs()


def test_a_push_starts_no_transaction_if_all_its_refs_are_refused(filled: Server) -> None:
    transactions = filled.service.transactions
    oid = filled.commit(filled.folder / "work", "never stored")
    ran = filled.git("push", "origin", "main:refs/changes/1", cwd=filled.folder / "work", ok=False)
    assert "remote rejected" in ran.err
    assert filled.service.transactions == transactions
    assert filled.git(
        "cat-file", "-e", oid, cwd=filled.service.bare("alice/project"), ok=False
    ).code


def test_a_mirror_push_writes_the_allowed_refs_and_refuses_the_others(filled: Server) -> None:
    work = filled.folder / "work"
    filled.git("update-ref", "refs/notes/commits", "main", cwd=work)
    ran = filled.git("push", "--mirror", "origin", cwd=work, ok=False)
    assert (
        "origin/main -> origin/main (refs/remotes/ cannot be written: it is local to one clone)"
        in ran.err
    )
    assert filled.refs().keys() == {"refs/heads/main", "refs/tags/v1", "refs/notes/commits"}


def test_push_options_are_accepted(filled: Server) -> None:
    work = filled.folder / "work"
    filled.git("push", "-o", "ci.skip", "-o", "x=ü", "origin", "main:one", cwd=work)
    filled.git("-c", "push.pushOption=two", "push", "origin", "main:two", cwd=work)
    assert {"refs/heads/one", "refs/heads/two"} <= filled.refs().keys()


def test_branches_and_tags_are_deleted(filled: Server) -> None:
    work = filled.folder / "work"
    filled.git("push", "--quiet", "origin", "main:gone", cwd=work)
    packs = list(filled.service.bare("alice/project").glob("objects/pack/*"))
    filled.git("push", "origin", ":gone", ":v1", cwd=work)
    assert filled.refs().keys() == {"refs/heads/main"}
    assert list(filled.service.bare("alice/project").glob("objects/pack/*")) == packs, (
        "no pack is sent, none is received"
    )


def test_deleting_the_current_branch_is_refused(filled: Server) -> None:
    ran = filled.git("push", "origin", ":main", cwd=filled.folder / "work", ok=False)
    assert "[remote rejected] main (deletion of the current branch prohibited)" in ran.err


def test_a_force_push_rewrites_history(filled: Server) -> None:
    work = filled.folder / "work"
    filled.git("reset", "--quiet", "--hard", "main~3", cwd=work)
    oid = filled.commit(work, "another way")
    assert "non-fast-forward" in filled.git("push", "origin", "main", cwd=work, ok=False).err
    filled.git("push", "--force-with-lease", "origin", "+main", cwd=work)
    assert filled.refs()["refs/heads/main"] == oid


def test_ls_remote_can_list_a_single_branch(filled: Server) -> None:
    assert filled.git("ls-remote", filled.url(), "main").out.endswith("\trefs/heads/main\n")


def test_git_shows_the_name_of_a_missing_repository(server: Server) -> None:
    ran = server.git("clone", server.url("alice/absent"), ok=False)
    assert "remote: repository alice/absent does not exist" in ran.err
    assert "not found" in ran.err


def test_the_repository_name_in_a_push_is_case_insensitive(server: Server) -> None:
    work = server.work()
    server.git("push", server.url("Alice/Project"), "main", cwd=work)
    assert "refs/heads/main" in server.refs()


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_ls_remote_reads_once_and_uses_the_requested_consistency_level(
    filled: Server, protocol: str
) -> None:
    version = ("-c", f"protocol.version={protocol}")
    for header, consistency in (
        ("X-Gitquorum-Consistency: local", "local"),
        ("X-Nothing: 1", "linearizable"),
    ):
        filled.service.consistencies.clear()
        filled.git(*version, "-c", f"http.extraHeader={header}", "ls-remote", filled.url())
        assert [each.value for each in filled.service.consistencies] == [consistency]


def test_a_clone_makes_exactly_two_reads(filled: Server) -> None:
    filled.service.consistencies.clear()
    filled.git("clone", "--quiet", filled.url(), "copy")
    assert len(filled.service.consistencies) == 2


def test_a_fetch_by_object_id_is_linearizable(filled: Server) -> None:
    oid = filled.git("rev-parse", "main~2", cwd=filled.folder / "work").out.strip()
    filled.git("init", "--quiet", "copy")
    filled.service.consistencies.clear()
    filled.git("fetch", "--quiet", filled.url(), oid, cwd=filled.folder / "copy")
    assert Consistency.LINEARIZABLE in filled.service.consistencies


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_git_shows_why_a_read_cannot_be_served(filled: Server, protocol: str) -> None:
    """git prints only the status code if a later HTTP request fails.
    The user must still see the reason."""
    why = "an up-to-date read needs 2 of 3 voters; no answer from node-2, node-3"
    filled.service.fails["read"] = ReadUnavailable(why)
    for command in (("ls-remote", filled.url()), ("clone", filled.url(), "copy")):
        ran = filled.git("-c", f"protocol.version={protocol}", *command, ok=False)
        assert ran.code == 128
        assert f"remote error: {why}" in ran.err or f"remote: {why}" in ran.err


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_git_shows_the_busy_message_when_only_its_last_request_fails(
    filled: Server, protocol: str
) -> None:
    filled.service.fails["upload_pack"] = Busy("16 fetches run on this node already")
    ran = filled.git("-c", f"protocol.version={protocol}", "clone", filled.url(), "copy", ok=False)
    assert ran.code == 128
    assert "remote error: 16 fetches run on this node already" in ran.err


# Simulates protocol v2 without sideband-all, as used by git before 2.21 and by other clients.
OLDER = {"GIT_TEST_SIDEBAND_ALL": "0"}


@pytest.mark.parametrize(("protocol", "environment"), [("0", {}), ("2", {}), ("2", OLDER)])
def test_a_queued_client_sees_its_queue_position(
    filled: Server, protocol: str, environment: dict[str, str]
) -> None:
    filled.service.queue = (12, 7)
    quietly = filled.git(
        "-c", f"protocol.version={protocol}", "clone", filled.url(), "quiet", **environment
    )
    assert [line.strip() for line in quietly.err.splitlines() if "turn" in line] == [
        "remote: waiting for a turn, 12 before you"
    ]
    loud = filled.git(
        "-c",
        f"protocol.version={protocol}",
        "clone",
        "--progress",
        filled.url(),
        "loud",
        **environment,
    )
    assert [line.split(", ")[1].strip() for line in loud.err.splitlines() if "turn" in line] == [
        "12 before you",
        "7 before you",
    ]
    for copy in ("quiet", "loud"):
        assert filled.git("fsck", "--strict", cwd=filled.folder / copy).code == 0
    filled.git(
        "-c",
        f"protocol.version={protocol}",
        "clone",
        "--depth=1",
        filled.url(),
        "shallow",
        **environment,
    )
    work = filled.folder / "work"
    filled.git("commit", "--allow-empty", "--message", "more", cwd=work)
    filled.git("push", "origin", "main", cwd=work)
    filled.git(
        "-c",
        f"protocol.version={protocol}",
        "pull",
        "--quiet",
        cwd=filled.folder / "loud",
        **environment,
    )
    assert (
        filled.git("rev-parse", "HEAD", cwd=filled.folder / "loud").out
        == filled.git("rev-parse", "main", cwd=work).out
    )


@pytest.mark.parametrize(("protocol", "environment"), [("0", {}), ("2", {}), ("2", OLDER)])
def test_git_shows_why_a_queued_fetch_failed(
    filled: Server, protocol: str, environment: dict[str, str]
) -> None:
    filled.service.queue = (1,)
    filled.service.fails["upload_pack"] = Busy(
        "the fetch did not start within 60 minutes; try again later"
    )
    ran = filled.git(
        "-c", f"protocol.version={protocol}", "clone", filled.url(), "copy", ok=False, **environment
    )
    assert ran.code == 128
    assert (
        "remote: the fetch did not start within 60 minutes" in ran.err
        or "remote error: the fetch did not" in ran.err
    )
    del filled.service.fails["upload_pack"]
    filled.git("init", "--quiet", "stranger")
    fetch = ("fetch", filled.url(), "12" * 20)
    ran = filled.git(
        "-c",
        f"protocol.version={protocol}",
        *fetch,
        cwd=filled.folder / "stranger",
        ok=False,
        **environment,
    )
    assert "not our ref" in ran.err


@pytest.mark.parametrize("protocol", ["0", "2"])
def test_a_failed_fetch_is_explained_and_not_cached(
    filled: Server, protocol: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cached failure would be served for another minute, even after the server's git works
    again."""

    def clone(name: str) -> Ran:
        return filled.git(
            "-c", f"protocol.version={protocol}", "clone", filled.url(), name, ok=False
        )

    with monkeypatch.context() as patched:
        environment = Git.environment
        nowhere = {"GIT_EXEC_PATH": "/nowhere", "PATH": "/nowhere"}
        # git finds no pack-objects.
        patched.setattr(Git, "environment", lambda *args: environment(*args) | nowhere)
        for name in ("first", "second"):
            assert "remote error: cannot run pack-objects" in clone(name).err
    assert clone("third").code == 0


def test_a_reader_can_require_a_minimum_version(filled: Server) -> None:
    version = 2
    seen = ("-c", f"http.extraHeader=X-Gitquorum-Min-Version: {version}")
    local = ("-c", "http.extraHeader=X-Gitquorum-Consistency: local")
    assert "refs/heads/main" in filled.git(*seen, *local, "ls-remote", filled.url()).out
    unseen = ("-c", f"http.extraHeader=X-Gitquorum-Min-Version: {version + 1}")
    refused = filled.git(*unseen, *local, "ls-remote", filled.url(), ok=False)
    assert (
        f"version {version + 1} of this repository is not known to a majority, "
        f"{version} is the newest"
    ) in refused.err
    garbage = filled.git(
        "-c",
        "http.extraHeader=X-Gitquorum-Min-Version: latest",
        "ls-remote",
        filled.url(),
        ok=False,
    )
    assert "remote: X-Gitquorum-Min-Version must be given once, as an integer" in garbage.err
    assert "returned error: 400" in garbage.err


def test_a_push_to_a_busy_node_is_refused_early_and_with_a_reason(server: Server) -> None:
    """git shows HTTP error text only for its first request, so the node puts later refusals in the
    push report."""
    work = server.work()
    why = "64 writes of this repository are running and 128 queued; try again in a second"
    server.service.fails["check"] = Busy(why)
    early = server.git("push", "origin", "main", cwd=work, ok=False)
    assert f"remote: {why}" in early.err
    assert "returned error: 503" in early.err
    del server.service.fails["check"]
    server.service.fails["push"] = Busy(why)
    late = server.git("push", "origin", "main", cwd=work, ok=False)
    assert "! [remote rejected] main -> main (too busy, nothing was written)" in late.err
    assert why in late.err
    assert server.refs() == {}


def test_a_pack_with_a_forbidden_tree_is_refused_with_gits_message(server: Server) -> None:
    work = server.work()
    blob = server.git("hash-object", "-w", "file", cwd=work).out.strip()
    entry = f"100644 blob {blob}\t.git\n".encode()
    tree = (
        subprocess.run(["git", "mktree"], cwd=work, input=entry, capture_output=True, check=True)
        .stdout.decode()
        .strip()
    )
    oid = server.git("commit-tree", "-m", "bad", tree, cwd=work).out.strip()
    ran = server.git("push", "origin", f"{oid}:refs/heads/bad", cwd=work, ok=False)
    assert "remote unpack failed: object" in ran.err
    assert "contains '.git'; fsck error in packed object" in ran.err
    assert "(unpacker error)" in ran.err
    assert server.refs() == {}
    assert server.service.quarantines() == []

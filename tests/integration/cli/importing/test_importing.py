"""``gitquorum repo import`` from stock git repositories into a real single-node cluster."""

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.client import repeats
from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import get
from node.cli.client.sending import ref_batches
from node.cli.client.sending.push import PushOptions
from node.cli.client.sending.push_report import PushFailed
from node.cli.command.repo.imports import import_
from node.cli.importing import repository
from node.cli.importing.source import branch_in
from tests.support.fakes.canned_server import Server as Answers
from tests.support.fakes.canned_server import answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.git_server import Server, serve


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serve(tmp_path_factory.mktemp("node")) as server:
        yield server


def address(node: Server) -> str:
    return f"http://127.0.0.1:{node.port}"


def source_of(node: Server, name: str) -> Path:
    """Creates a source with two branches, two tags, notes and a pull request ref.
    The default branch is ``develop``."""
    path = node.work(name)
    node.git("branch", "-m", "develop", cwd=path)
    node.git("branch", "topic", "HEAD~1", cwd=path)
    node.git("tag", "light", cwd=path)
    node.git("notes", "add", "-m", "reviewed", cwd=path)
    node.git("update-ref", "refs/pull/1/head", "HEAD", cwd=path)
    return path


def test_branches_tags_notes_and_default_branch_are_imported_in_one_change(node: Server) -> None:
    path = source_of(node, "source")
    result = import_(address(node), str(path), "team/web", Recorder())
    wanted = {
        ref: node.git("rev-parse", ref, cwd=path).out.strip()
        for ref in (
            "refs/heads/develop",
            "refs/heads/topic",
            "refs/tags/v1",
            "refs/tags/light",
            "refs/notes/commits",
        )
    }
    assert node.refs("team/web") == wanted
    assert result["heads"] == 2
    assert result["tags"] == 2
    assert result["notes"] == 1
    shown = get(address(node), "/repos/team/web").body
    assert shown["head"] == "refs/heads/develop"
    history = get(address(node), "/repos/team/web/history").body["changes"]
    counts = [each["update_count"] for change in history for each in change["requests"]]
    assert [count for count in counts if count] == [len(wanted)]
    node.git("clone", "--quiet", node.url("team/web"), "copy")
    assert node.git("branch", "--show-current", cwd=node.folder / "copy").out.strip() == "develop"


def test_an_import_sends_large_numbers_of_refs_in_batches(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "many")
    monkeypatch.setattr(ref_batches, "UPDATES_PER_REQUEST_MAX", 2)
    import_(address(node), str(path), "team/many", Recorder())
    assert len(node.refs("team/many")) == 5
    assert get(address(node), "/repos/team/many").body["version"] == 7, (
        "two changes write and delete the mark, and one reserves the source's pull request number"
    )
    history = get(address(node), "/repos/team/many/history").body["changes"]
    written = [
        update["ref"]
        for change in history
        for each in change["requests"]
        for update in each["updates"]
    ]
    assert written[-3:-1] == ["refs/heads/develop", "refs/heads/topic"]


def test_the_default_branch_is_kept_even_if_another_branch_sorts_first(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "sorted")
    node.git("branch", "a-feature", cwd=path)
    monkeypatch.setattr(ref_batches, "UPDATES_PER_REQUEST_MAX", 2)
    import_(address(node), str(path), "team/sorted", Recorder())
    assert get(address(node), "/repos/team/sorted").body["head"] == "refs/heads/develop"


def test_notes_are_imported_regardless_of_the_default_remote_name(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "upstream")
    monkeypatch.setenv("GIT_CONFIG_PARAMETERS", "'clone.defaultRemoteName'='upstream'")
    assert import_(address(node), str(path), "team/upstream", Recorder())["notes"] == 1


def test_an_import_that_fails_midway_leaves_no_repository(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "between")
    pushes = []

    def push(*arguments: Any, **options: Any) -> None:
        pushes.append(arguments)
        if len(pushes) == 3:  # the first push marks the repository as incomplete
            raise CommandError("a ref is refused")
        pushed(*arguments, **options)

    pushed = ref_batches.push
    monkeypatch.setattr(ref_batches, "push", push)
    monkeypatch.setattr(ref_batches, "UPDATES_PER_REQUEST_MAX", 2)
    with pytest.raises(CommandError, match=r"team/between .*: a ref is refused$"):
        import_(address(node), str(path), "team/between", Recorder())
    assert get(address(node), "/repos/team/between").status == 404


def test_the_source_can_be_a_relative_path(node: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    source_of(node, "near")
    monkeypatch.chdir(node.folder)
    import_(address(node), "./near", "team/near", Recorder())
    assert len(node.refs("team/near")) == 5


def test_an_empty_repository_stays_empty(node: Server) -> None:
    node.git("init", "--quiet", "--bare", "empty.git")
    assert (
        import_(address(node), str(node.folder / "empty.git"), "team/empty", Recorder())["heads"]
        == 0
    )
    assert get(address(node), "/repos/team/empty").ok


def test_an_existing_repository_is_left_alone(node: Server) -> None:
    path = source_of(node, "again")
    node.create("team/there")
    with pytest.raises(CommandError, match=r"team/there exists.*--update"):
        import_(address(node), str(path), "team/there", Recorder())
    assert node.refs("team/there") == {}


def test_nothing_is_created_if_the_source_does_not_exist(node: Server) -> None:
    with pytest.raises(CommandError, match="ls-remote failed"):
        import_(address(node), str(node.folder / "nowhere"), "team/nothing", Recorder())
    assert get(address(node), "/repos/team/nothing").status == 404


def test_a_failed_download_leaves_no_repository(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "half")

    def cut(source: str, *_: Any) -> None:
        raise CommandError("git clone failed, for the reason above")

    monkeypatch.setattr(repository, "download", cut)
    with pytest.raises(CommandError, match=r"team/half .*: git clone failed[^;]*$"):
        import_(address(node), str(path), "team/half", Recorder())
    assert get(address(node), "/repos/team/half").status == 404


def test_a_refused_push_is_explained_and_leaves_no_repository(node: Server) -> None:
    """An old repository may have trees that git refuses today."""
    path = node.work("old")
    blob = node.git("rev-parse", "HEAD:file", cwd=path).out.strip()
    made = subprocess.run(
        ["git", "mktree"],
        cwd=path,
        input=f"100644 blob {blob}\t.git\n",
        text=True,
        capture_output=True,
        check=True,
    )
    bad = node.git("commit-tree", "-m", "bad", made.stdout.strip(), cwd=path).out.strip()
    node.git("update-ref", "refs/heads/bad", bad, cwd=path)
    with pytest.raises(CommandError, match=r"team/old .*hasDotgit"):
        import_(address(node), str(path), "team/old", Recorder())
    assert get(address(node), "/repos/team/old").status == 404


def test_a_repository_is_not_deleted_if_somebody_else_pushed_meanwhile(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "raced")

    def overtaken(*arguments: Any) -> Any:
        node.git("push", "--quiet", node.url("team/raced"), "develop", cwd=path)
        raise CommandError("git clone failed, for the reason above")

    monkeypatch.setattr(repository, "download", overtaken)
    with pytest.raises(CommandError, match=r"clone failed.*team/raced was left"):
        import_(address(node), str(path), "team/raced", Recorder())
    assert set(node.refs("team/raced")) == {"refs/heads/develop"}


def test_an_import_recovers_from_unknown_outcomes_and_aborted_batches(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "patient")
    import_(address(node), str(path), "team/first", Recorder())
    txn = latest(node, "team/first")
    pushes = []

    def push(
        url: str, name: str, refs: dict[str, str], pack: Path | None, output: Any, **options: Any
    ) -> None:
        pushes.append((len(refs), pack is not None))
        if len(refs) > 3:
            raise CommandError("quorum not reached (1/3)", Exit.UNAVAILABLE)
        pushed(url, name, refs, pack, output, **options)
        raise PushFailed(
            "",
            f"outcome unknown, transaction {txn}; "
            f"see {url}/transactions/{txn}?repo=team/first&base=1 (why)",
        )

    pushed = ref_batches.push
    monkeypatch.setattr(ref_batches, "push", push)
    monkeypatch.setattr(ref_batches, "SPLIT_MIN", 1)
    import_(address(node), str(path), "team/patient", Recorder())
    assert pushes == [(1, True), (5, True), (2, True), (3, False), (1, False)]
    assert node.refs("team/patient") == node.refs("team/first")


def test_without_a_quorum_an_import_gives_up_and_leaves_no_repository(
    node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = source_of(node, "alone")

    def push(*_: Any, **options: Any) -> None:
        raise CommandError("quorum not reached (1/3)", Exit.UNAVAILABLE)

    monkeypatch.setattr(ref_batches, "push", push)
    monkeypatch.setattr(repeats, "PAUSES_S", (0, 0, 0))
    with pytest.raises(CommandError, match=r"team/alone .*timed out") as refused:
        import_(address(node), str(path), "team/alone", Recorder())
    assert refused.value.code is Exit.UNAVAILABLE
    assert get(address(node), "/repos/team/alone").status == 404


def test_a_push_that_waited_too_long_is_tried_again(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = [
        (
            b"ng refs/heads/main waited too long for other changes of this repository; "
            b"nothing was sent"
        ),
        b"ok refs/heads/main",
    ]
    reports = (
        pkt(b"\x01" + pkt(b"unpack ok") + pkt(line) + FLUSH_PKT) + FLUSH_PKT for line in lines
    )
    monkeypatch.setattr(repeats, "PAUSES_S", (0, 0, 0))
    with answering(Answers(otherwise=lambda asked: (200, next(reports), {}))) as busy:
        list(
            ref_batches.written(
                busy.url,
                "team/web",
                {"refs/heads/main": "1" * 40},
                None,
                Recorder(),
                options=PushOptions({}),
            )
        )
    assert len(busy.asked) == 2


def latest(node: Server, name: str) -> str:
    """Returns the transaction ID of the repository's last change."""
    history = get(address(node), f"/repos/{name}/history").body
    return str(history["changes"][-1]["requests"][0]["transaction_id"])


@pytest.mark.parametrize(
    ("status", "body"), [(200, b"0005\x01001f\x01000eunpack"), (504, b"<h1>Gateway Timeout</h1>")]
)
def test_a_push_without_a_whole_report_has_an_unknown_outcome(
    node: Server, status: int, body: bytes
) -> None:
    path = source_of(node, f"broken-{status}")
    limits = {"level": 9, "pack_bytes_max": 1024**3, "lfs_file_bytes_max": 1024**3}
    repository = {"object_format": "sha1", "limits": limits}
    with answering(Answers()) as server:
        server.answer("GET /hooks?repository=team%2Fbroken", 200, {"hooks": []})
        server.answer("GET /whoami", 200, {"access": "open"})
        server.answer("POST /repos", 201, {"version": 1})
        server.answer("GET /repos/team/broken", 200, repository)
        server.answer(
            "GET /repos/team/broken/refs?limit=1000&incomplete=true",
            200,
            {"refs": [], "next": None},
        )
        server.answer("POST /team/broken.git/git-receive-pack", status, body)
        with pytest.raises(CommandError, match="outcome unknown") as unknown:
            import_(server.url, str(path), "team/broken", Recorder())
    assert unknown.value.code is Exit.UNKNOWN
    assert not any(asked.method == "DELETE" for asked in server.asked)


@pytest.mark.parametrize(
    ("listing", "found"),
    [
        (
            "ref: refs/heads/topic\tHEAD\na1\tHEAD\na1\trefs/heads/main\na1\trefs/heads/topic\n",
            "refs/heads/topic",
        ),
        ("a1\tHEAD\na1\trefs/heads/alpha\na1\trefs/heads/master\n", "refs/heads/master"),
        ("a1\tHEAD\na1\trefs/heads/alpha\nb2\trefs/heads/main\n", "refs/heads/alpha"),
        ("a1\tHEAD\nb2\trefs/heads/main\n", None),
        ("ref: refs/heads/gone\tHEAD\n", None),
        ("", None),
    ],
)
def test_the_default_branch_is_inferred_if_an_old_server_does_not_report_it(
    listing: str, found: str | None
) -> None:
    assert branch_in(listing) == found


def test_an_import_lists_everything_it_omits_or_changes(node):
    path = source_of(node, "listed")
    node.git("symbolic-ref", "refs/heads/alias", "refs/heads/topic", cwd=path)
    node.git("branch", "line\u2028separator", cwd=path)
    node.git("checkout", "--detach", cwd=path)
    node.git("update-ref", f"refs/replace/{'1' * 40}", node.commit(path, "detached"), cwd=path)
    result = import_(address(node), str(path), "team/listed", Recorder())
    named = [line.partition(":")[0] for line in result["left_out"]]
    assert named == ["refs/heads/alias", "refs/pull/* (1 ref)", "refs/replace/* (1 ref)", "HEAD"]
    assert result["heads"] == 4


@pytest.mark.parametrize(
    ("name", "branch", "reason"),
    [("latin", b"caf\xe9", "UTF-8"), ("long", b"x" * 251, "250 bytes")],
)
def test_an_import_refuses_invalid_ref_names_unless_told_to_skip_them(node, name, branch, reason):
    path = node.work(name)
    tip = node.git("rev-parse", "HEAD", cwd=path).out.strip()
    (path / ".git/packed-refs").write_bytes(b"%b refs/heads/%b\n" % (tip.encode(), branch))
    output = Recorder()
    with pytest.raises(CommandError, match=f"--skip-invalid-refs\n.*{reason}"):
        import_(address(node), str(path), f"team/{name}", output)
    assert not output.said
    report = import_(address(node), str(path), f"team/{name}", output, skip_invalid_refs=True)
    (line,) = report["left_out"]
    assert reason in line
    assert set(node.refs(f"team/{name}")) == {"refs/heads/main", "refs/tags/v1"}


def test_a_shallow_source_is_refused_with_a_specific_reason(node):
    node.git("clone", "--depth=1", node.work("deep").as_uri(), "shallow")
    with pytest.raises(CommandError, match="git fetch --unshallow"):
        import_(address(node), str(node.folder / "shallow"), "team/shallow", Recorder())
    assert get(address(node), "/repos/team/shallow").status == 404


def test_a_repository_can_be_imported_from_a_static_web_server(node):
    path = node.work("static")
    node.git("update-server-info", cwd=path)

    def file(asked):
        wanted = path / ".git" / asked.path.partition("?")[0].lstrip("/")
        return (200, wanted.read_bytes(), {}) if wanted.is_file() else (404, b"", {})

    with answering(Answers(otherwise=file)) as static:
        assert import_(address(node), static.url, "team/static", Recorder())["heads"] == 1


def test_refs_created_by_other_tools_are_imported(node):
    path = node.work("tools")
    node.git("update-ref", "refs/bugs/1", "HEAD", cwd=path)
    node.git("update-ref", "refs/keep-around/1", "HEAD", cwd=path)
    assert import_(address(node), str(path), "team/tools", Recorder())["other_refs"] == 1
    assert "refs/bugs/1" in node.refs("team/tools")

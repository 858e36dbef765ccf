"""``gitquorum repo import --update``, and imports that are interrupted, against a real single-node
cluster."""

import shutil

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeSilent, get
from node.cli.client.sending import ref_batches
from node.cli.client.sending.pieces import refs_of
from node.cli.command.repo.export import export
from node.cli.command.repo.imports import import_
from node.cli.command.repo.names import rename
from node.cli.importing import repository
from node.cli.importing.plan import Plan, plan
from node.cli.importing.repository import Job, import_repository
from node.cli.importing.resumption import is_half
from node.cli.importing.workspace import workspace
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated
from tests.support.waiting import wait

MAIN = "refs/heads/main"
A = "refs/heads/a"
A_B = "refs/heads/a/b"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with operated(tmp_path_factory.mktemp("node")) as made:
        yield made


@pytest.mark.parametrize(
    ("there", "here", "kept", "pruned"),
    [
        ({MAIN: "12"}, {MAIN: "1"}, Plan(writes={MAIN: "12"}), Plan(writes={MAIN: "12"})),
        ({MAIN: "1"}, {MAIN: "12"}, Plan(), Plan(writes={MAIN: "1"})),
        (
            {"refs/tags/v1": "12"},
            {"refs/tags/v1": "1"},
            Plan(),
            Plan(writes={"refs/tags/v1": "12"}),
        ),
        ({MAIN: "1"}, {MAIN: "1", A: "1"}, Plan(), Plan(deletions=[A])),
        ({A_B: "1"}, {A: "1"}, Plan(), Plan([A], {A_B: "1"})),
        ({A: "1"}, {A_B: "1"}, Plan(), Plan([A_B], {A: "1"})),
        (
            {},
            {"refs/conflicts/eu/1": "1", "refs/recovered/eu/1": "1", "refs/tmp/1": "1"},
            Plan(),
            Plan(),
        ),
    ],
)
def test_refs_are_overwritten_or_deleted_only_with_the_prune_option(there, here, kept, pruned):
    checks = {
        "is_imported": lambda ref: "tmp" not in ref,
        "is_ancestor": lambda old, new: new.startswith(old),
    }
    assert plan(there, here, prune=False, **checks) == kept
    assert plan(there, here, prune=True, **checks) == pruned


@pytest.mark.long
def test_an_update_overwrites_diverged_branches_only_with_the_prune_option(node, monkeypatch):
    path = node.server.work("source", commits=3)
    counts = []

    def update(**options):
        return import_(node.url, str(path), "team/web", Recorder(), update=True, **options)

    def push(*arguments, **options):
        counts.append(int.from_bytes(arguments[3].read_bytes()[8:12]) if arguments[3] else 0)
        pushed(*arguments, **options)

    import_(node.url, str(path), "team/web", Recorder())
    node.git("clone", node.remote("team/web"), "ours")
    ours = node.server.commit(node.server.folder / "ours", "ours")
    node.git("push", "origin", "main", "main:mine", cwd=node.server.folder / "ours")
    node.git("checkout", "-b", "next", cwd=path)
    theirs = node.server.commit(path, "theirs")
    pushed = ref_batches.push
    monkeypatch.setattr(ref_batches, "push", push)
    with pytest.raises(CommandError, match=r"in 1 ref.*--prune:\n  refs/heads/main") as diverged:
        update()
    # One commit with its tree and its file.
    assert diverged.value.code == Exit.FAILED
    assert counts == [3]
    assert (
        refs_of(node.url, "team/web").items()
        >= {MAIN: ours, "refs/heads/mine": ours, "refs/heads/next": theirs}.items()
    )
    assert get(node.url, "/repos/team/web").body["head"] == "refs/heads/next"

    newest = node.server.commit(path, "newest")
    losses = update(prune=True, dry_run=True)["losses"]["team/web"]
    assert losses == [f"deletes refs/heads/mine ({ours[:10]})", f"overwrites {MAIN} ({ours[:10]})"]
    result = update(prune=True)
    assert result["written"] == 2
    assert result["deleted"] == 1
    assert result["differing"] == []
    assert result["only_here"] == []
    assert refs_of(node.url, "team/web")["refs/heads/next"] == newest


@pytest.mark.slow
def test_an_update_deletes_nothing_if_the_source_is_missing_or_empty(node, monkeypatch):
    path = node.server.work("vanishing", commits=1)
    job = Job(str(path), "team/vanishing", update=True, prune=True, quiet=True)
    before = import_repository(node.url, job, Recorder()).refs

    def vanishing(*arguments):
        shutil.rmtree(path)
        return download(*arguments)

    download = repository.download
    with monkeypatch.context() as changed:
        changed.setattr(repository, "download", vanishing)
        with pytest.raises(CommandError, match=r"not updated.*clone failed.*does not exist"):
            import_repository(node.url, job, Recorder())
    node.git("init", str(path))
    with pytest.raises(CommandError, match="--prune would delete everything"):
        import_repository(node.url, job, Recorder())
    assert refs_of(node.url, job.name) == before


@pytest.mark.long
def test_an_interrupted_import_reuses_its_download_even_if_the_source_has_changed(
    node, monkeypatch
):
    path = node.server.work("moving", commits=1)
    job = Job(str(path), "team/moving", about="The shop", archived=True)

    def push(*arguments, **options):
        if refs_of(node.url, job.name):
            raise NodeSilent("the node is gone", sent=False)
        pushed(*arguments, **options)

    pushed = ref_batches.push
    with monkeypatch.context() as changed:
        changed.setattr(ref_batches, "push", push)
        changed.setattr(ref_batches, "UPDATES_PER_REQUEST_MAX", 1)
        with pytest.raises(CommandError, match="to continue"):
            import_repository(node.url, job, Recorder())
    clone = repository.Remote.clone
    monkeypatch.setattr(
        repository.Remote, "clone", lambda *_: pytest.fail("the source was downloaded again")
    )
    newest = node.server.commit(path, "newest")
    assert not import_repository(node.url, job, Recorder()).problem
    assert refs_of(node.url, job.name).keys() == {MAIN, "refs/tags/v1"}
    assert refs_of(node.url, job.name)[MAIN] == newest

    monkeypatch.setattr(repository.Remote, "clone", clone)
    node.server.commit(path, "after archiving")
    assert (
        import_repository(
            node.url, Job(str(path), job.name, archived=True, update=True), Recorder()
        ).written
        == 1
    )
    assert (
        node.do("GET", "/access")["records"][job.name].items()
        >= {"about": "The shop", "archived": True}.items()
    )


@pytest.mark.slow
def test_a_repository_is_marked_as_incomplete_during_a_slow_download(node, monkeypatch):
    def slow(*arguments):
        wait(
            lambda: is_half("import", refs_of(node.url, "team/slow")),
            30,
            "the repository is marked",
            0.1,
        )
        return download(*arguments)

    download = repository.download
    monkeypatch.setattr(repository, "download", slow)
    monkeypatch.setattr(repository, "QUICK_S", 0)
    report = import_repository(
        node.url, Job(str(node.server.work("slow", commits=1)), "team/slow"), Recorder()
    )
    assert refs_of(node.url, "team/slow") == report.refs


@pytest.mark.slow
def test_a_failed_update_does_not_leave_an_empty_repository_marked_as_incomplete(node, monkeypatch):
    def failing(*arguments):
        wait(
            lambda: is_half("import", refs_of(node.url, "team/empty")),
            30,
            "the repository is marked",
            0.1,
        )
        raise CommandError("git clone failed")

    monkeypatch.setattr(repository, "download", failing)
    monkeypatch.setattr(repository, "QUICK_S", 0)
    node.do("POST", "/repos", {"repo_id": "team/empty"})
    with pytest.raises(CommandError, match=r"clone failed.*team/empty was left"):
        import_repository(
            node.url,
            Job(str(node.server.work("failing", commits=1)), "team/empty", update=True),
            Recorder(),
        )
    assert node.git("ls-remote", node.remote("team/empty")).out == ""


@pytest.mark.long
def test_an_import_succeeds_even_if_a_hook_refuses_to_create_or_delete_the_marker_ref(
    tmp_path, monkeypatch
):
    hook = tmp_path / "hook"
    refused = tmp_path / "refused"
    hook.write_text(f"#!/bin/sh\n! grep -E -f {refused}\n")
    hook.chmod(0o700)
    monkeypatch.setattr(ref_batches, "SPLIT_MIN", 1)
    with operated(tmp_path / "node", pre_receive=hook) as node:
        path = node.server.work(commits=1)
        for name, pattern, warnings in (
            ("team/unmarked", "refs/gitquorum/", 1),
            ("team/marked", " 0+ refs/", 0),
        ):
            refused.write_text(f"{pattern}\n")
            output = Recorder()
            report = import_repository(node.url, Job(str(path), name), output)
            assert refs_of(node.url, name) == report.refs
            assert sum("not marked" in line for line in output.said) == warnings


def test_two_imports_cannot_use_the_same_folder_at_once():
    with (
        workspace("source", "team/web", lasting=True),
        pytest.raises(CommandError, match="another import of team/web"),
        workspace("source", "team/web", lasting=True),
    ):
        pass
    with pytest.raises(CommandError, match="--prune needs --update"):
        import_("", "source", "team/web", Recorder(), prune=True)


@pytest.mark.long
def test_a_mirror_follows_changes_to_the_repository_name_and_description(tmp_path):
    with operated(tmp_path / "node", replicas=3) as node:
        path = node.server.work(commits=1)
        target = tmp_path / "mirror.git"
        import_(node.url, str(path), "alice/project", Recorder())
        export(node.url, "alice/project", target, Recorder())
        with pytest.raises(CommandError, match="is not a mirror"):
            export(node.url, "alice/project", path / ".git", Recorder())
        rename(node.url, "alice/project", "alice/shop", Recorder(), keep_access=False)
        node.do("PATCH", "/access", {"alice/shop": {"about": "-The shop"}})
        export(node.url, "alice/shop", target, Recorder())
        origin = node.git("remote", "get-url", "origin", cwd=target).out.strip()
        assert origin == node.server.url("alice/shop")
        assert (target / "description").read_text() == "-The shop\n"

"""An import or a mirror copies every large file or lists the missing ones, whether or not git-lfs
is installed."""

import hashlib
import os

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.rest import get
from node.cli.command.repo.export import export
from node.cli.command.repo.imports import import_
from node.cli.exporting.large_files import Lack
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.git_server import serve

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with serve(tmp_path_factory.mktemp("node")) as server:
        server.address = f"http://127.0.0.1:{server.port}"
        yield server


def commit_large(node, path, content, *, lost=False):
    """Commits a pointer as git-lfs would, and returns the file's SHA-256."""
    sha256 = hashlib.sha256(content).hexdigest()
    (path / "art.bin").write_text(
        f"version https://git-lfs.github.com/spec/v1\noid sha256:{sha256}\nsize {len(content)}\n"
    )
    if not lost:
        folder = path / ".git/lfs/objects" / sha256[:2] / sha256[2:4]
        folder.mkdir(parents=True)
        (folder / sha256).write_bytes(content)
    node.commit(path, sha256)
    return sha256


def install_git_lfs(tmp_path, monkeypatch, script):
    program = tmp_path / "git-lfs"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")


@pytest.fixture(scope="module")
def old(node):
    """Returns the URL of a source repository.
    Its only large file is not on a branch, and its .lfsconfig names a wrong URL."""
    path = node.work("old", commits=1)
    node.git(
        "config", "--file", ".lfsconfig", "lfs.url", f"{node.url('team/gone')}/info/lfs", cwd=path
    )
    node.commit(path, "configured")
    commit_large(node, path, b"hidden")
    node.git("update-ref", "refs/archive/1", "HEAD", cwd=path)
    node.git("reset", "--hard", "HEAD~1", cwd=path)
    import_(node.address, str(path), "team/old", Recorder())
    return node.url("team/old")


@pytest.mark.parametrize(
    ("script", "reason"), [("exit 127", "git-lfs is not installed"), ("exit 0", "not available")]
)
def test_a_failed_import_lists_the_large_files_that_it_could_not_fetch(
    node, old, tmp_path, monkeypatch, script, reason
):
    install_git_lfs(tmp_path, monkeypatch, script)
    with pytest.raises(CommandError, match=rf"{reason}.*--missing-files:\n  \w{{64}} art.bin$"):
        import_(node.address, old, "team/lacking", Recorder())
    assert get(node.address, "/repos/team/lacking").status == 404


@pytest.mark.long
def test_large_files_are_imported_despite_misleading_lfs_settings(node, old, tmp_path, monkeypatch):
    (tmp_path / "config").write_text(
        f"[lfs]\nfetchexclude = *\nskipdownloaderrors = true\nstorage = {tmp_path}/elsewhere\n"
    )
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "config"))
    output = Recorder()
    result = import_(node.address, old, "team/new", output)
    assert result["large_files"] == 1
    assert get(node.address, "/repos/team/new").body["large_files"] == 1
    assert output.said[-1].startswith(".lfsconfig on refs/heads/main")
    assert "git config --file .lfsconfig --unset-all lfs.url" in output.said[-1]


@pytest.mark.long
def test_a_missing_large_file_does_not_prevent_copying_the_other_files(
    node, tmp_path, monkeypatch, capsys
):
    install_git_lfs(tmp_path, monkeypatch, "exit 127")
    path = node.work("lost", commits=1)
    target = tmp_path / "mirror.git"
    commit_large(node, path, b"first")
    import_(node.address, str(path), "team/lost", Recorder())
    export(node.address, "team/lost", target, Recorder())

    node.git("checkout", "-b", "next", cwd=path)
    lost = commit_large(node, path, b"lost", lost=True)
    commit_large(node, path, b"last")
    result = import_(
        node.address, str(path), "team/lost", Recorder(), update=True, missing_files=True
    )
    assert result["uploaded"] == 1
    assert result["missing_files"] == [f"{lost} art.bin"]
    with pytest.raises(CommandError, match=lost):
        import_(node.address, str(path), "team/lost", Recorder(), update=True)

    with monkeypatch.context() as damaged:
        damaged.setattr(
            "node.cli.exporting.large_files._save", lambda *_: Lack("the download was damaged")
        )
        with pytest.raises(CommandError, match=r"except for 1 large file.*--missing-files"):
            export(node.address, "team/lost", target, Recorder())
        export(node.address, "team/lost", target, Recorder(), missing_files=True)
    # A file that was never uploaded is listed, but is not an error.
    export(node.address, "team/lost", target, Recorder())
    assert {file.read_bytes() for file in target.glob("lfs/objects/*/*/*")} == {b"first", b"last"}
    assert (target / "HEAD").read_text() == "ref: refs/heads/next\n"
    capsys.readouterr()
    export(node.address, "team/lost", target, Recorder(as_json=True))
    assert f"{lost} art.bin" in capsys.readouterr().out

"""A nightly backup may run between an interrupted restore and its rerun."""

import shutil

import pytest

from node.cli.backup.folder.backup_set import BackupSet
from node.cli.backup.restore import rebuild
from node.cli.client.errors import CommandError
from node.cli.client.rest import request
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from tests.integration.cli.backup.rollbacks import reasons
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

pytestmark = pytest.mark.slow

NAMES = ["acme/api", "acme/web"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch, operated(tmp_path_factory.mktemp("node")) as node:
        patch.setattr("os.fsync", lambda _: None)
        patch.setattr(rebuild, "LARGE_BYTES", 0)
        work = node.server.work()
        for name in NAMES:
            node.do("POST", "/repos", {"repo_id": name})
            node.git("push", node.remote(name), "main", "v1", cwd=work)
        node.do("PATCH", "/access", {name: {"about": name} for name in NAMES})
        node.saved = state(node)
        node.first = node.server.folder / "first"
        backup(node.url, node.first, None, Recorder())
        yield node


def state(node):
    refs = [node.do("GET", f"/repos/{name}/refs")["refs"] for name in NAMES]
    return refs, node.do("GET", "/access")["records"]


def interrupt(node, folder, step):
    """Erases the repositories, and stops their restore at the first use of ``step``."""

    def stop(*_, **__):
        raise KeyboardInterrupt

    shutil.copytree(node.first, folder)
    for name in NAMES:
        request(node.url, "DELETE", f"/repos/{name}")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(f"node.cli.backup.restore.{step}", stop)
        with pytest.raises(KeyboardInterrupt):
            restore(node.url, folder, Recorder())


def remove_notes(folder):
    """Makes the folder look as if the restore could not write to it."""
    (note,) = folder.glob("partial/*")
    note.unlink()


@pytest.mark.long
@pytest.mark.parametrize("step", ["rebuild.Rebuild._create", "rebuild.upload_all"])
def test_the_rerun_finishes_the_restore_from_the_backup_that_it_began_with(node, tmp_path, step):
    folder = tmp_path / "backups"
    interrupt(node, folder, step)
    assert (1, "", "interrupted") in reasons(backup(node.url, folder, 1, Recorder()), "protected")
    assert restore(node.url, folder, Recorder())["restored"] == NAMES
    assert state(node) == node.saved
    assert backup(node.url, folder, 1, Recorder())["removed"] == [1, 2]


@pytest.mark.long
def test_the_rerun_lists_what_a_restore_has_left_out_if_it_died_before_its_report(node, tmp_path):
    saved = tmp_path / "public"
    shutil.copytree(node.first, saved)
    node.do("PATCH", "/access", {"acme/web": {"public": True}})
    backup(node.url, saved, None, Recorder())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node, "first", saved)
        folder = tmp_path / "backups"
        interrupt(node, folder, "report.Report.text")
    backup(node.url, folder, 1, Recorder())
    assert "acme/web: public access" in restore(node.url, folder, Recorder())["left_out"]


@pytest.mark.long
@pytest.mark.parametrize("step", ["protection.Protections.begin", "protection.Protections.finish"])
def test_a_half_restored_repository_is_recognized_without_a_note(node, tmp_path, step):
    folder = tmp_path / "backups"
    interrupt(node, folder, step)
    remove_notes(folder)
    for _ in range(2):
        assert (1, NAMES[0], "unfinished") in reasons(
            backup(node.url, folder, 1, Recorder()), "protected"
        )
    copy = restore(node.url, folder, Recorder(), number=3, only=NAMES[:1], as_="acme/copy")
    assert (
        "acme/copy: all that its restore from backup 1 had not yet written at this backup"
        in copy["left_out"]
    )
    node.do("DELETE", "/repos/acme/copy")
    result = restore(node.url, folder, Recorder())
    assert result["failed"] == {}
    assert state_of_first(node) == (node.saved[0][0], NAMES[0])
    restore(node.url, folder, Recorder(), number=1)
    assert backup(node.url, folder, 1, Recorder())["removed"] == [1, 3]


def state_of_first(node):
    refs = node.do("GET", f"/repos/{NAMES[0]}/refs")["refs"]
    return refs, node.do("GET", "/access")["records"][NAMES[0]]["about"]


@pytest.mark.long
def test_a_new_cluster_gets_the_complete_copy_of_a_half_restored_repository(node, tmp_path):
    folder = tmp_path / "backups"
    interrupt(node, folder, "rebuild.upload_all")
    node.do("PATCH", "/access", {"ada": {"kind": "user"}})
    backup(node.url, folder, 1, Recorder())
    output = Recorder()
    with pytest.raises(CommandError, match="run the commands above"):
        restore(node.url, folder, output, number=2)
    assert output.said[-1].endswith(f"run: gitquorum restore {folder} --number 1 --only {NAMES[0]}")
    restore(node.url, folder, Recorder())
    node.saved = state(node)

    with operated(tmp_path / "new") as new:
        result = restore(new.url, folder, Recorder())
        assert state_of_first(new) == (node.saved[0][0], NAMES[0])
        assert "ada" in new.do("GET", "/access")["records"]
        assert any(line.endswith(f"--number 1 --only {NAMES[1]}") for line in result["left_out"])
        new.do("DELETE", f"/repos/{NAMES[0]}")
        with pytest.raises(CommandError, match="was incomplete at the backup"):
            restore(new.url, folder, Recorder(), number=2, trust_names=True)
    assert BackupSet(folder).numbers() == [1, 2]

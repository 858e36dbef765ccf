"""A busy cluster gets complete backups, and whatever a backup omits is reported."""

from contextlib import contextmanager
from dataclasses import replace
from itertools import count
from unittest.mock import patch

import pytest

from node.cli.backup import BackupRun, BackupSet, Destination, make_backup, verify_backups, writing
from node.cli.backup.folder.proof import value_of
from node.cli.backup.save.run import ROUNDS_MAX
from node.cli.client.errors import CommandError
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from node.cli.command.backup.verify import verify
from node.cli.command.schedule import job
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

pytestmark = pytest.mark.slow

WEB = "acme/web"
RULES = {"protect": {"refs/heads/main": {"push": ["admin"]}}}
RECORD = RULES | {"grants": {"bob": "write"}, "public": True}
LAST_READ = ROUNDS_MAX


@pytest.fixture
def node(tmp_path):
    with operated(tmp_path / "node") as node:
        node.do("PATCH", "/access", {"bob": {"kind": "user"}, "acme": {"kind": "group"}})
        node.work = node.server.work()
        node.backups = tmp_path / "backups"
        create(node)
        yield node


def create(node):
    node.do("POST", "/repos", {"repo_id": WEB})
    node.git("push", node.remote(WEB), "main", cwd=node.work)
    node.do("PATCH", "/access", {WEB: RECORD})


def enable_lists(node):
    node.do("POST", "/repos", {"repo_id": "acme/old"})
    node.do("POST", "/repos/acme/old/rename", {"to": "acme/lib"})


def take_token(node, number):
    node.do("POST", "/tokens", {"for": WEB, "name": f"job-{number}", "minutes": 15})


def run_job(node, number):
    take_token(node, number)
    ending = [f":job-{number - 1}"] if number else []
    node.git("push", node.remote(WEB), f"main:job-{number}", *ending, cwd=node.work)


def rename_and_back(node, _):
    node.do("POST", f"/repos/{WEB}/rename", {"to": "acme/away"})
    node.do("POST", "/repos/acme/away/rename", {"to": WEB})


def record_at(node):
    return node.do("GET", "/access")["records"].get(WEB)


@contextmanager
def before_each_read_of_rights(action, *, reads=LAST_READ + 1):
    numbers = count()
    save = BackupRun._save_rights

    def disturbed(run):
        action(next(numbers))
        return save(run)

    with patch.object(BackupRun, "_save_rights", disturbed):
        yield
    assert next(numbers) == reads


def add_unsure_backup(node):
    """Adds a backup like those that 0.7.0 made while CI took job tokens."""
    backup(node.url, node.backups, None, Recorder())
    with writing(node.backups) as folder:
        folder.add(replace(folder.backup(1), unsure=(WEB,)))


@pytest.mark.long
@pytest.mark.parametrize(
    ("work", "reads"), [(take_token, 2), (run_job, LAST_READ + 1), (rename_and_back, LAST_READ + 1)]
)
def test_a_repository_that_keeps_changing_is_saved_with_its_rights(node, tmp_path, work, reads):
    with before_each_read_of_rights(lambda number: work(node, number), reads=reads):
        assert backup(node.url, node.backups, None, Recorder())["complete"]
    verify(node.backups, Recorder())
    saved = record_at(node)
    with operated(tmp_path / "new") as new:
        restore(new.url, node.backups, Recorder())
        assert record_at(new) == saved


@pytest.mark.long
def test_a_branch_that_is_deleted_before_its_repository_becomes_public_is_not_saved(node):
    node.do("PATCH", "/access", {WEB: {"public": None}})
    node.git("push", node.remote(WEB), "main:secret", cwd=node.work)

    def publish(number):
        if number == 1:
            node.git("push", node.remote(WEB), ":secret", cwd=node.work)
            node.do("PATCH", "/access", {WEB: {"public": True}})

    with before_each_read_of_rights(publish, reads=3):
        backup(node.url, node.backups, None, Recorder())
    folder = BackupSet(node.backups)
    assert list(value_of(folder, folder.backup(1), WEB).refs) == ["refs/heads/main"]


@pytest.mark.long
def test_a_repository_that_leaves_the_trash_at_the_last_moment_is_saved(node):
    enable_lists(node)
    node.do("PATCH", "/-/trash", {"days": 7})
    node.do("DELETE", "/repos/acme/lib")

    def work(number):
        run_job(node, number)
        if number == LAST_READ:
            node.do("POST", "/-/trash/acme/old/undelete", {})

    with before_each_read_of_rights(work):
        backup(node.url, node.backups, None, Recorder())
    assert "acme/old" in BackupSet(node.backups).backup(1).repositories


@pytest.mark.long
@pytest.mark.parametrize("has_lists", [False, True])
def test_a_backup_fails_if_a_repository_is_replaced_at_the_last_moment(node, has_lists):
    if has_lists:
        enable_lists(node)
    backup(node.url, node.backups, None, Recorder())

    def work(number):
        run_job(node, number)
        if number == LAST_READ:
            node.do("DELETE", f"/repos/{WEB}?permanent=true")
            create(node)

    problem = f"backup 2 .*could not confirm the rights of {WEB}"
    with before_each_read_of_rights(work), pytest.raises(CommandError, match=problem):
        backup(node.url, node.backups, 1, Recorder())
    assert BackupSet(node.backups).numbers() == [1, 2]
    with pytest.raises(CommandError, match=problem):
        verify(node.backups, Recorder())

    backup(node.url, node.backups, None, Recorder())
    verify(node.backups, Recorder())


@pytest.mark.long
def test_a_schedule_reports_what_its_backup_lacks(node, monkeypatch):
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 9\n"
    (node.work / "film").write_text(pointer)
    node.git("add", "film", cwd=node.work)
    node.git("commit", "-m", "film", cwd=node.work)
    refs = "main", "main:refs/gitquorum/incomplete/import/0"
    node.git("push", "-o", "missing-files", node.remote(WEB), *refs, cwd=node.work)
    outcome = make_backup(node.url, node.backups, Recorder())
    monkeypatch.setattr(job, "_from_healthy_node", lambda *_: outcome)
    monkeypatch.setattr(job, "disk_warning", lambda *_: "")

    result = job._back_up(None, outcome.destination, None)
    assert not result.error
    assert f"large files of {WEB} that were never uploaded" in result.warning
    assert f"the import or restore of {WEB} had not finished" in result.warning
    assert verify_backups(node.backups, Recorder()).backups[0].unfinished == [WEB]


def test_a_scheduled_verification_reports_unconfirmed_rights(node):
    add_unsure_backup(node)
    assert "backup 2 is not complete" in job._verify(Destination.of(node.backups)).warning


@pytest.mark.long
def test_unconfirmed_rights_protect_at_once_and_give_access_only_on_request(node, tmp_path):
    add_unsure_backup(node)
    with operated(tmp_path / "new") as new:
        for _ in range(2):
            with pytest.raises(CommandError, match=f"the rights of {WEB} are not restored"):
                restore(new.url, node.backups, Recorder())
            assert record_at(new) == RULES
        restore(new.url, node.backups, Recorder(), accounts=True, trust_names=True)
        assert record_at(new) == RECORD
        restore(new.url, node.backups, Recorder())


@pytest.mark.long
def test_unconfirmed_rights_do_not_leave_a_restore_unfinished(node, tmp_path):
    add_unsure_backup(node)
    with operated(tmp_path / "new") as new:
        with pytest.raises(CommandError, match=f"the rights of {WEB} are not restored"):
            restore(new.url, node.backups, Recorder())
        restore(new.url, node.backups, Recorder(), accounts=True, trust_names=True)
        backup(new.url, tmp_path / "later", None, Recorder())
        new.do("DELETE", f"/repos/{WEB}?permanent=true")
        assert restore(new.url, tmp_path / "later", Recorder())["restored"] == [WEB]


@pytest.mark.long
def test_a_single_repository_with_unconfirmed_rights_returns_protected(node):
    add_unsure_backup(node)
    restore(node.url, node.backups, Recorder(), only=[WEB], as_="acme/copy")
    assert node.do("GET", "/access")["records"]["acme/copy"] == RULES


@pytest.mark.long
def test_writing_the_accounts_back_fails_if_it_skips_unconfirmed_rights(node):
    add_unsure_backup(node)
    node.do("PATCH", "/access", {WEB: None})
    with pytest.raises(CommandError, match=f"the rights of {WEB} are not restored"):
        restore(node.url, node.backups, Recorder(), accounts=True)

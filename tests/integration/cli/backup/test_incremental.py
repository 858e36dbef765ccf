"""The work of a backup follows the changes, and small repositories share their requests and files.
The rules in ``tests/stateful/rules/later_backups.py`` add several nodes and their faults."""

import json
import os
import subprocess
from base64 import b64encode
from collections import Counter
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from unittest.mock import patch

import pytest

from node.cli.backup import BackupSet, Keep, make_backup, prune_backups, restoring, verify_backups
from node.cli.backup.folder.files import Files
from node.cli.backup.folder.proof import value_of
from node.cli.backup.restore.rebuild import Rebuild
from node.cli.client.errors import CommandError
from node.cli.client.rest import Connection, at_once, request
from node.common.ports.errors import PackRefused
from node.protocol.recovery.snapshot import proved
from node.records.catalog.repositories import ENABLED_TAG, stays_on_disk
from node.service.write.push import Pushes
from tests.stateful.limits import small_backups
from tests.support.backup_bucket import backup_bucket, destination
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

pytestmark = pytest.mark.slow


@pytest.fixture
def node(tmp_path):
    with operated(tmp_path / "node") as node, small_backups():
        node.do("PATCH", "/access", {"acme": {"kind": "group"}})
        yield node


@pytest.fixture(params=["folder", "bucket"])
def where(request, tmp_path):
    if request.param == "folder":
        yield tmp_path / "backups"
        return
    with backup_bucket() as server:
        server.page = 5
        yield destination(server)


def name_of(number):
    return f"acme/r{number:03}"


def commit(node, number, path="a"):
    body = {"message": path, "content": b64encode(f"{number} {path}".encode()).decode()}
    node.do("PUT", f"/api/v3/repos/{name_of(number)}/contents/{path}", body)


def fill(node, numbers):
    def add(number):
        node.do("POST", "/repos", {"repo_id": name_of(number)})
        commit(node, number)

    at_once(add, numbers, 4)


def back_up(node, where, **options):
    outcome = make_backup(node.url, where, Recorder(), **options)
    outcome.check()
    return outcome


@contextmanager
def counting():
    counts = Counter()

    def counted(owner, name, what, amount=lambda *_: 1):
        original = getattr(owner, name)

        def call(*arguments, **options):
            counts[what] += amount(*arguments)
            return original(*arguments, **options)

        return patch.object(owner, name, call)

    def is_git_of_backup(process, arguments, *_):
        return arguments[0] == "git"  # a node names git by its path

    with ExitStack() as stack:
        for each in (
            counted(Connection, "request", "requests to the node"),
            counted(Files, "check", "files read"),
            counted(Files, "_put", "files written"),
            counted(Files, "_put", "bytes written", lambda *arguments: arguments[-1]),
            counted(Files, "_existing", "files looked up"),
            counted(subprocess.Popen, "__init__", "processes", is_git_of_backup),
        ):
            stack.enter_context(each)
        yield counts


def contents(where, number):
    folder = BackupSet(where)
    try:
        backup = folder.backup(number)
        return {
            backup.key_of(key): value_of(folder, backup, key).value for key in backup.repositories
        }
    finally:
        folder.close()


@pytest.mark.long
def test_a_later_backup_costs_the_same_with_six_times_the_repositories(node, where, tmp_path):
    costs = []
    for numbers in range(8), range(8, 48):
        fill(node, numbers)
        back_up(node, where)
        for number in numbers[:3]:
            commit(node, number, "b")
        node.do("PATCH", "/access", {name_of(numbers[5]): {"about": "edited"}})
        with counting() as counts:
            later = back_up(node, where)
        costs.append(counts)

    few, many = costs
    assert later.copied.packs < 10
    assert not many["processes"]
    assert many["requests to the node"] < 20
    # The tables have a few more levels.
    assert all(many[what] <= 2 * few[what] for what in few), costs
    back_up(node, tmp_path / "full")
    assert contents(where, later.number) == contents(tmp_path / "full", 1)


def test_small_repositories_share_requests_and_files_and_a_deleted_one_leaves_no_trace(
    node, tmp_path
):
    where = tmp_path / "backups"
    fill(node, range(20))
    with counting() as counts:
        back_up(node, where)
    assert counts["requests to the node"] < 25
    assert not counts["processes"]
    assert len(list(where.glob("files/*/*.bundle"))) == 1
    assert len(list(where.glob("files/*/*.snapshot"))) == 1  # that of the accounts

    folder = BackupSet(where)
    (listed,) = value_of(folder, folder.backup(1), name_of(7)).packs.values()
    pack = folder.stored.content(f"files/{listed.pack.sha256[:2]}/{listed.pack.sha256}.pack")
    node.do("DELETE", f"/repos/{name_of(7)}")
    commit(node, 8, "b")
    back_up(node, where)
    assert any(pack in file.read_bytes() for file in where.glob("files/*/*"))
    prune_backups(where, Keep(1))
    assert not any(pack in file.read_bytes() for file in where.glob("files/*/*"))
    assert not verify_backups(where, Recorder()).damages
    assert len(contents(where, 2)) == 20


def test_a_run_holds_no_tag_of_a_name_or_a_right_in_memory(node, tmp_path):
    def noting(*arguments, **options):
        snapshot = proved(*arguments, **options)
        held.update(snapshot.register.refs)
        return snapshot

    held = set()
    fill(node, range(2))
    node.do("PATCH", "/access", {name_of(0): {"about": "edited"}})
    with patch("node.cli.backup.folder.proof.proved", noting):
        back_up(node, tmp_path / "backups")
    assert ENABLED_TAG in held
    assert not any(map(stays_on_disk, held))


def test_the_schedule_of_a_large_cluster_prunes_until_it_has_succeeded_that_day(node, tmp_path):
    def run(day, **options):
        with patch("node.cli.backup.save.run.datetime") as clock:
            clock.now.return_value = datetime(2030, 1, day, tzinfo=UTC)
            keep = Keep.of_schedule({"last": 2})
            return make_backup(node.url, tmp_path / "backups", Recorder(), keep=keep, **options)

    with patch("node.cli.backup.save.backup.ALWAYS_PRUNED_MAX", 0):
        assert [run(1, scheduled=True).pruned.kept for _ in range(3)] == [[1], [], []]
        with patch("node.cli.backup.save.backup.remove_old", side_effect=CommandError("refused")):
            assert run(2, scheduled=True).prune_error == "refused"
        assert [run(2, scheduled=True).pruned.kept for _ in range(2)] == [[4, 5], []]
        assert run(2).pruned.kept == [5, 6, 7]


@pytest.mark.long
@pytest.mark.parametrize(
    "harm", [os.unlink, lambda file: file.write_bytes(file.read_bytes()[::-1])]
)
def test_the_backup_after_a_verification_repairs_the_earlier_ones_too(node, tmp_path, harm):
    where = tmp_path / "backups"
    fill(node, range(4))
    back_up(node, where)
    harm(next(where.glob("files/*/*.bundle")))
    back_up(node, where)
    (damage,) = verify_backups(where, Recorder()).damages.values()
    assert damage.backups == {1, 2}
    prune_backups(where, Keep(2))  # it must keep the note
    back_up(node, where)
    assert not verify_backups(where, Recorder()).damages


@pytest.mark.long
def test_a_damaged_byte_in_a_bundle_costs_only_the_repository_that_has_it(node, tmp_path):
    where = tmp_path / "backups"
    fill(node, range(4))
    refs = all_refs(node)
    back_up(node, where)
    (bundle,) = where.glob("files/*/*.bundle")
    content = bytearray(bundle.read_bytes())
    content[content.index(b"PACK\0") + 20] ^= 1
    bundle.write_bytes(content)

    with operated(tmp_path / "new") as new:
        with restoring(new.url, where, Recorder()) as report:
            (lost,) = report.failed
        del refs[lost]
        assert all_refs(new) == refs
    assert verify_backups(where, Recorder()).damages


@pytest.mark.long
def test_the_rotation_finds_a_missing_file_without_a_verification(node, tmp_path):
    where = tmp_path / "backups"
    fill(node, range(4))
    back_up(node, where)
    next(where.glob("files/*/*.bundle")).unlink()
    with patch("node.cli.backup.save.run.RECHECKED", 2):
        copied = [back_up(node, where).copied.packs for _ in range(3)]
    assert copied == [2, 2, 0]
    assert not verify_backups(where, Recorder()).damages


@pytest.mark.long
def test_a_run_that_meets_a_damaged_table_compares_everything(node, tmp_path):
    where = tmp_path / "backups"
    fill(node, range(4))
    back_up(node, where)
    before = contents(where, 1)
    for page in *where.glob("files/*/*.table"), *where.glob("files/*/*.spare"):
        page.write_bytes(b"")
    assert contents(where, back_up(node, where).number) == before


@pytest.mark.long
def test_small_repositories_are_restored_without_git_and_a_bad_one_holds_up_only_itself(
    node, tmp_path
):
    where = tmp_path / "backups"
    fill(node, range(6))
    node.do("POST", "/repos", {"repo_id": "acme/empty"})
    work = node.server.work()
    node.git("tag", "-a", "-m", "a tag", "annotated", cwd=work)
    node.git("push", node.remote(name_of(1)), "main:other", "annotated", cwd=work)
    node.git("push", node.remote(name_of(2)), "main:secret", cwd=work)
    node.git("push", node.remote(name_of(2)), ":secret", cwd=work)
    secret = node.git("rev-parse", "main", cwd=work).out.strip()
    settings = {
        name_of(3): {"about": "three"},
        name_of(4): {"protect": {"refs/heads/main": {"push": ["admin"]}}},
        "acme/empty": {"about": "nothing"},
    }
    node.do("PATCH", "/access", settings)
    back_up(node, where)
    names = [*map(name_of, range(6)), "acme/empty"]
    refs = {name: node.do("GET", f"/repos/{name}/refs")["refs"] for name in names}
    records = node.do("GET", "/access")["records"]
    run = Pushes.run

    async def failing(pushes, request, pusher):
        if request.name.key == name_of(5):
            raise PackRefused("a hook has refused it")
        return await run(pushes, request, pusher)

    with operated(tmp_path / "new") as new:
        with (
            patch.object(Pushes, "run", failing),
            patch.object(Rebuild, "_send", autospec=True, side_effect=Rebuild._send) as alone,
            restoring(new.url, where, Recorder()) as report,
        ):
            assert list(report.failed) == [name_of(5)]
            assert sorted(report.restored) == sorted(set(names) - {name_of(5)})
        assert [call.args[2] for call in alone.call_args_list] == ["acme/empty", name_of(5)]
        with restoring(new.url, where, Recorder()) as report:
            assert list(report.restored) == [name_of(5)]
        assert {name: new.do("GET", f"/repos/{name}/refs")["refs"] for name in names} == refs
        restored = new.do("GET", "/access")["records"]
        assert {name: restored[name] for name in settings} == {
            name: records[name] for name in settings
        }
        assert request(new.url, "GET", f"/api/v3/repos/{name_of(1)}/git/commits/{secret}").ok
        assert not request(new.url, "GET", f"/api/v3/repos/{name_of(2)}/git/commits/{secret}").ok


def with_rules(node, numbers):
    """Returns the records, which forbid every push to these repositories."""
    rules = {"about": "closed", "protect": {"refs/heads/main": {"push": []}}}
    node.do("PATCH", "/access", {name_of(number): rules for number in numbers})
    return repository_records(node)


def repository_records(node):
    records = node.do("GET", "/access")["records"]
    return {name: record for name, record in records.items() if "/" in name}


def all_refs(node):
    names = [each["repo_id"] for each in node.do("GET", "/repos")["repositories"]]
    theirs = (name for name in names if name.startswith("acme/"))
    return {name: node.do("GET", f"/repos/{name}/refs")["refs"] for name in theirs}


@pytest.mark.long
def test_a_restore_and_its_rerun_need_no_request_for_each_small_repository(node, tmp_path):
    requests = []
    for numbers in (range(4), range(4, 16)):
        fill(node, numbers)
        with_rules(node, numbers[::2])
        back_up(node, where := tmp_path / f"backup-{numbers.stop}")
        with operated(tmp_path / f"new-{numbers.stop}") as new:
            with counting() as first, restoring(new.url, where, Recorder()) as report:
                assert len(report.restored) == numbers.stop
            with counting() as second, restoring(new.url, where, Recorder()) as report:
                assert list(report.compared.values()) == ["same"] * numbers.stop
        requests.append([each["requests to the node"] for each in (first, second)])
    assert requests[0] == requests[1]


@pytest.mark.long
@pytest.mark.parametrize("step", range(4), ids=["creation", "interim", "refs", "settings"])
@pytest.mark.parametrize("has_effect", [False, True])
def test_a_restore_continues_if_a_request_for_a_batch_fails(node, tmp_path, step, has_effect):
    where = tmp_path / "backups"
    fill(node, range(4))
    records = with_rules(node, (1, 2))
    refs = all_refs(node)
    back_up(node, where)
    send = Connection.request
    writes = []

    def failing(connection, method, path, *rest):
        is_write = method == "PATCH" or path.startswith("/-/restoration/repositories")
        writes.extend([path] * is_write)
        if not is_write or len(writes) != step + 1:
            return send(connection, method, path, *rest)
        if has_effect:
            with send(connection, method, path, *rest) as answer:
                assert answer.answer().ok
        raise CommandError("the connection has failed")

    with operated(tmp_path / "new") as new:
        with (
            patch.object(Connection, "request", failing),
            restoring(new.url, where, Recorder()) as report,
        ):
            report.check()
        assert len(writes) > step
        assert all_refs(new) == refs
        assert repository_records(new) == records


@pytest.mark.long
def test_a_run_starts_over_if_the_backup_that_it_continues_is_given_up(node):
    with backup_bucket() as server:
        where = destination(server)
        fill(node, range(2))
        back_up(node, where)
        fill(node, range(2, 5))
        back_up(node, where)
        sync = BackupSet._publish
        pruned = []

        def publish(*arguments):
            if not pruned:
                pruned.append(prune_backups(where, Keep(5), give_up=[2])[0])
            sync(*arguments)

        with patch.object(BackupSet, "_publish", publish):
            number = back_up(node, where).number
        assert pruned[0].files
        assert not verify_backups(where, Recorder()).damages
        assert len(contents(where, number)) == 6


@pytest.mark.long
def test_below_level_10_a_backup_has_the_format_of_the_previous_release(node, tmp_path):
    where = tmp_path / "backups"
    fill(node, range(4))
    with patch("node.protocol.features.Feature.allowed_at", lambda *_: False):
        back_up(node, where)
    manifest = json.loads((where / "backups/000001.json").read_bytes())
    assert manifest["format"] == 7
    assert len(manifest["backup"]["repositories"]) == 5
    assert {file.suffix for file in where.glob("files/*/*")} == {".pack", ".idx", ".snapshot"}
    assert back_up(node, where).copied.packs == 0
    assert contents(where, 2) == contents(where, 1)

"""Backs up a node into an encrypted bucket or folder, and restores it."""

import json
from dataclasses import replace
from hashlib import sha256
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from node.cli.backup import Destination, Keep, saved_keys, verify_backups, writing
from node.cli.backup.folder.opening import reading
from node.cli.backup.folder.proof import value_of
from node.cli.backup.prune.prune import remove_old
from node.cli.backup.restore.rebuild import Rebuild
from node.cli.backup.secrets import secrets_of
from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import records
from node.cli.client.rest import acting_with
from node.cli.client.restoration import record_restoration, record_takeover
from node.cli.client.schedules import remove_schedule, schedules_at, set_restored_schedule
from node.cli.client.sending.uploads import upload_all
from node.cli.command.backup.backup import backup
from node.cli.command.backup.destination import CA_BYTES_MAX
from node.cli.command.backup.restore import restore
from node.cli.command.backup.verify import verify
from node.cli.command.cluster.takeover import take_over
from node.common.crypto.hook_keys import encrypt_secret, new_hook_key, write_hook_keys
from node.common.crypto.invitations import Welcome
from node.records.catalog.backup_schedules import FALLBACKS_MAX, Plan
from node.records.catalog.restoration import Restoration
from tests.integration.cli.backup.successors import new_cluster
from tests.support.backup_bucket import SECRET, backup_bucket, destination
from tests.support.exits import refused
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.s3 import APPENDER, Error
from tests.support.in_process.operated import operated
from tests.support.values.lfs import pointer

WEB = "acme/confidential"
CONTENT = b"a large file"
KEYS = Welcome({"members": [], "cluster": "production"}, {"ssh.key": b"the host key"})


@pytest.fixture
def server():
    with backup_bucket() as server:
        yield server


@pytest.fixture
def node(tmp_path):
    with operated(tmp_path / "node") as node:
        node.do("PATCH", "/access", {"acme": {"kind": "group"}})
        node.do("POST", "/repos", {"repo_id": WEB})
        node.work = node.server.work(commits=1)
        (tmp_path / "large").write_bytes(CONTENT)
        upload_all(node.url, WEB, {sha256(CONTENT).hexdigest(): tmp_path / "large"}, Recorder())
        push_pointer(node, WEB, CONTENT)
        yield node


def push_pointer(node, name, content):
    (node.work / "file.psd").write_bytes(pointer(content))
    node.server.commit(node.work, "file.psd")
    node.git("push", node.remote(name), "HEAD:refs/heads/main", cwd=node.work)


def large_files(node):
    return node.do("GET", f"/repos/{WEB}")["large_files"]


@pytest.mark.parametrize("store", ["bucket", "folder"])
def test_an_encrypted_backup_shows_nothing_and_restores_everything(node, server, tmp_path, store):
    folder = tmp_path / "backups"
    where = destination(server, access_key=APPENDER)
    if store == "folder":
        where = Destination(str(folder), SECRET)
    refs = node.git("ls-remote", node.remote(WEB)).out
    backup(node.url, where, None, Recorder(), KEYS)
    backup(node.url, where, None, Recorder())
    verify(where, Recorder())
    assert saved_keys(where) == KEYS

    stored = {str(file): file.read_bytes() for file in folder.rglob("*") if file.is_file()}
    stored.pop(str(folder / ".gitignore"), None)
    stored |= server.objects
    assert all(each.startswith(b"age-encryption.org/v1\n") for each in stored.values() if each)
    assert sha256(CONTENT).hexdigest() not in "".join(stored)

    with new_cluster(tmp_path) as new:
        assert restore(new.url, where, Recorder())["restored"] == [WEB]
        assert new.git("ls-remote", new.remote(WEB)).out == refs
        assert large_files(new) == 1
    assert server.objects.items() <= stored.items()


@pytest.mark.long
def test_a_run_and_its_pruning_make_no_request_for_an_unchanged_repository(node, server):
    def requests_after_one_change():
        backup(node.url, destination(server), 1, Recorder())
        (node.work / "more").write_text(str(len(server.requests)))
        node.server.commit(node.work, "more")
        node.git("push", node.remote(WEB), "HEAD:refs/heads/main", cwd=node.work)
        server.requests.clear()
        backup(node.url, destination(server), 1, Recorder())
        return len(server.requests)

    few = requests_after_one_change()
    for number in range(6):
        node.do("POST", "/repos", {"repo_id": f"acme/idle-{number}"})
        remote = node.remote(f"acme/idle-{number}")
        node.git("push", "-o", "missing-files", remote, "HEAD:refs/heads/main", cwd=node.work)
    assert requests_after_one_change() < few + 6
    lacking = backup(node.url, destination(server), 1, Recorder())["large_files_lacking"]
    assert len(lacking) == 6


@pytest.mark.long
def test_a_file_that_has_disappeared_from_the_bucket_is_copied_again(node, server):
    backup(node.url, destination(server), None, Recorder())
    for kind in (".snapshot", ".pack", ".lfs"):
        for path in [each for each in server.objects if kind in each]:
            del server.objects[path]
        backup(node.url, destination(server), None, Recorder())
        verify(destination(server), Recorder())


@pytest.mark.long
def test_a_run_that_is_overtaken_saves_what_the_other_run_has_seen(node, server):
    where = destination(server)

    def overtake(method, path):
        if method == "PUT" and ".claim" in path:
            server.intercept = lambda *_: None
            node.do("POST", "/repos", {"repo_id": "acme/later"})
            backup(node.url, where, None, Recorder())

    server.intercept = overtake
    result = backup(node.url, where, 1, Recorder())
    assert result["number"] == 2
    assert result["last_copies"] == []
    verify(where, Recorder())


@pytest.mark.long
def test_a_backup_that_may_not_prune_is_reported_as_complete_and_fails(node, server):
    said = Recorder()
    with refused(Exit.FAILED, "backup 1 is complete, but no old backup was removed: .*may not"):
        backup(node.url, destination(server, access_key=APPENDER), 1, said)
    assert len(verify_backups(destination(server), said).backups) == 1


@pytest.mark.long
def test_a_restored_cluster_writes_into_the_old_backups_only_once_it_takes_over(
    node, server, tmp_path
):
    where = destination(server)
    backup(node.url, where, None, Recorder())
    before = dict(server.objects)
    with new_cluster(tmp_path) as new:
        server.requests.clear()
        restore(new.url, where, Recorder())
        assert {method for method, _ in server.requests} <= {"GET", "HEAD"}
        with refused(Exit.USAGE, "gitquorum take-over"):
            backup(new.url, where, 1, Recorder())
        assert server.objects == before
        record_takeover(new.url)
        assert backup(new.url, where, None, Recorder())["only_copies"] == []
        assert backup(new.url, where, 1, Recorder())["removed"] == [1, 2]
    with refused(Exit.USAGE, "another cluster has taken over"):
        backup(node.url, where, 1, Recorder())


def damage(objects, kind):
    for path in [each for each in objects if f".{kind}" in each]:
        objects[path] = objects[path][:-1] + bytes([objects[path][-1] ^ 1])


@pytest.mark.long
def test_noted_damage_is_replaced_once_with_a_key_that_cannot_overwrite(node, server):
    where = destination(server, access_key=APPENDER)
    backup(node.url, where, None, Recorder())
    damage(server.objects, "lfs")
    server.limited_keys["reader"] = ("GET",)
    with refused(Exit.FAILED, "could not be noted"):
        verify(destination(server, access_key="reader"), Recorder())
    with refused(Exit.FAILED, "damaged file: the next backup copies"):
        verify(where, Recorder())

    assert backup(node.url, where, None, Recorder())["large_files_copied"] == 1
    verify(where, Recorder())
    server.requests.clear()
    backup(node.url, where, None, Recorder())
    assert not [path for _, path in server.requests if ".lfs" in path]


def test_a_folder_is_backed_up_and_pruned_during_its_verification(node, tmp_path, monkeypatch):
    folder = tmp_path / "backups"
    backup(node.url, folder, None, Recorder())
    node.do("POST", "/repos", {"repo_id": "acme/later"})
    made = []

    def report(_):
        if not made:
            made.append(backup(node.url, folder, 1, Recorder()))

    monkeypatch.setattr("node.cli.backup.verify.Progress", lambda _: SimpleNamespace(report=report))
    verified = verify_backups(folder, Recorder())
    assert [each.number for each in verified.backups] == [2]
    assert not verified.damages


@pytest.mark.long
def test_a_takeover_keeps_only_the_newer_backups_even_if_tables_are_damaged(node, server, tmp_path):
    where = destination(server)
    backup(node.url, where, None, Recorder())
    node.do("POST", "/repos", {"repo_id": "acme/unwanted"})
    backup(node.url, where, None, Recorder())
    superseded = [{"number": 2, "repository": "", "reason": "superseded"}]
    with new_cluster(tmp_path) as new:
        restore(new.url, where, Recorder(), number=1)
        new.do("DELETE", f"/repos/{WEB}")
        record_takeover(new.url)
        first = backup(new.url, where, 1, Recorder())
        assert first["only_copies"] == superseded
        assert first["removed"] == [1]
        assert restore(new.url, where, Recorder())["restored"] == []

        damage(server.objects, "table")
        assert backup(new.url, where, None, Recorder())["only_copies"] == superseded


@pytest.mark.long
def test_a_superseded_backup_outlasts_a_backup_that_does_not_list_it(node, server, tmp_path):
    where = destination(server)
    for _ in range(2):
        backup(node.url, where, None, Recorder())
    with new_cluster(tmp_path) as new:
        restore(new.url, where, Recorder(), number=1)
        record_takeover(new.url)
        first = backup(new.url, destination(server, access_key=APPENDER), None, Recorder())
        with writing(where) as folder:
            folder.begin()
            # Release 0.10.0 has left a note, and 0.7.0 has then added a backup without the list.
            folder.records.create("partial/000002-superseded.restore", b"")
            folder.add(replace(folder.backup(3), lineage=None, only_copies=()))
            assert remove_old(folder, Keep(1)).kept == [2, 4]
        later = backup(new.url, where, 1, Recorder())
        assert later["only_copies"] == first["only_copies"]
        assert later["removed"] == [4]


@pytest.mark.long
def test_of_two_clusters_that_have_taken_over_only_one_keeps_the_folder(node, tmp_path):
    folder = tmp_path / "backups"
    backup(node.url, folder, None, Recorder())
    with new_cluster(tmp_path) as first, new_cluster(tmp_path, "rival") as second:
        for cluster in (first, second):
            with acting_with(cluster):
                restore(cluster.url, folder, Recorder())
        for cluster in (first, second):
            with acting_with(cluster):
                record_takeover(cluster.url)
                backup(cluster.url, folder, 1, Recorder())
        with acting_with(first), refused(Exit.USAGE, "another cluster has taken over"):
            backup(first.url, folder, 1, Recorder())
        kept = backup(second.url, folder, 1, Recorder())["only_copies"]
        assert kept == [{"number": 2, "repository": "", "reason": "superseded"}]


@pytest.mark.long
def test_a_cluster_continues_the_bucket_although_its_predecessor_never_wrote_there(
    node, server, tmp_path
):
    where = destination(server)
    folder = tmp_path / "backups"
    for _ in range(2):
        backup(node.url, where, None, Recorder())
    with new_cluster(tmp_path) as second:
        restore(second.url, where, Recorder(), number=1)
        record_takeover(second.url)
        backup(second.url, folder, None, Recorder())
    with new_cluster(tmp_path, "third") as third:
        restore(third.url, folder, Recorder())
        with refused(Exit.USAGE, "has not taken over"):
            backup(third.url, where, 1, Recorder())
        record_takeover(third.url)
        for _ in range(2):
            kept = backup(third.url, where, 1, Recorder())["only_copies"]
            assert {"number": 2, "repository": "", "reason": "superseded"} in kept


@pytest.mark.long
def test_an_earlier_backup_in_a_folder_restores_the_last_key_of_the_schedule(server, tmp_path):
    where = destination(server)
    folder = tmp_path / "backups"
    keys = [new_hook_key()]
    hook_key = tmp_path / "hook.key"
    write_hook_keys(hook_key, keys)
    boxes = [encrypt_secret(secrets_of(where), keys) for _ in range(2)]
    with operated(tmp_path / "old", hook_key=hook_key) as old:
        record_restoration(old.url, Restoration())  # so that its schedules do not run
        for box, monthly in zip(boxes, (2, 12), strict=True):
            set_restored_schedule(old.url, Plan(where.name, keep={"monthly": monthly}), box, [], "")
            backup(old.url, folder, None, Recorder())

    with (
        new_cluster(tmp_path, hook_key=hook_key) as new,
        patch(
            "node.cli.backup.restore.schedule.set_restored_schedule", wraps=set_restored_schedule
        ) as sent,
    ):
        restore(new.url, folder, Recorder(), number=1)
        assert [each["keep"] for each in schedules_at(new.url)] == [{"monthly": 12}]
    _, _, box, fallbacks, _ = sent.call_args.args
    assert [box, *fallbacks] == boxes[::-1]


@pytest.mark.long
def test_a_restored_schedule_keeps_what_either_plan_keeps_and_fits_large_cas(server, tmp_path):
    where = destination(server)
    keys = [new_hook_key()]
    hook_key = tmp_path / "hook.key"
    write_hook_keys(hook_key, keys)
    with_cas = (replace(where, ca=str(each) * CA_BYTES_MAX) for each in range(FALLBACKS_MAX + 1))
    box, *fallbacks = (encrypt_secret(secrets_of(each), keys) for each in with_cas)
    with operated(tmp_path / "old", hook_key=hook_key) as old:
        record_restoration(old.url, Restoration())  # so that its schedules do not run
        for keep in ({}, {"last": 5, "daily": 30}, {"last": 1, "monthly": 2}):
            set_restored_schedule(old.url, Plan(where.name, keep=keep), box, fallbacks, "")
            backup(old.url, where, None, Recorder())

    output = Recorder()
    with new_cluster(tmp_path, hook_key=hook_key) as new:
        for number, keep in ((1, {}), (2, {"last": 5, "daily": 30, "monthly": 2})):
            with (
                patch.object(Rebuild, "all", side_effect=KeyboardInterrupt),
                pytest.raises(KeyboardInterrupt),
            ):
                restore(new.url, where, output, number=number)
            assert [each["keep"] for each in schedules_at(new.url)] == [keep]
        with pytest.raises(KeyboardInterrupt):
            take_over(new.url, output, Mock(side_effect=KeyboardInterrupt))
        remove_schedule(new.url, "")
        record_takeover(new.url)
        assert "already taken over" in restore(new.url, where, output, number=2)["left_out"][0]
    said = "\n".join(output.said)
    assert "has --keep-all, and stores its saved credentials" in said
    assert "--keep-monthly 2, and stores the credentials that you gave" in said
    assert "keep the last 5 backups, 2 monthly, 30 daily" in said


@pytest.mark.long
def test_a_repository_that_was_not_restored_protects_its_backup(node, tmp_path):
    folder = tmp_path / "backups"
    backup(node.url, folder, None, Recorder())
    with new_cluster(tmp_path) as new:
        with (
            patch.object(Rebuild, "all", side_effect=KeyboardInterrupt),
            pytest.raises(KeyboardInterrupt),
        ):
            restore(new.url, folder, Recorder(), number=1)
        record_takeover(new.url)
        unfinished = [{"number": 1, "repository": WEB, "reason": "unfinished"}]
        for _ in range(2):
            assert backup(new.url, folder, 1, Recorder())["only_copies"] == unfinished
        restore(new.url, folder, Recorder(), number=1)
        assert backup(new.url, folder, 1, Recorder())["only_copies"] == []


@pytest.mark.long
def test_verification_fails_if_the_saved_keys_are_altered_or_missing(node, tmp_path):
    folder = tmp_path / "backups"
    backup(node.url, folder, None, Recorder(), KEYS)
    file = folder / "keys.json"
    good = json.loads(file.read_text())

    def flaws():
        return [each.flaw for each in verify_backups(folder, Recorder()).damages.values()]

    assert flaws() == []
    file.write_text(json.dumps(good | {"files": {"ssh.key": "b3RoZXI="}}))
    assert flaws() == ["does not match its checksum"]
    file.write_text("{")
    assert flaws() == ["cannot be read"]
    file.unlink()
    assert flaws() == ["is missing"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "code"),
    [(Error(403, "InvalidObjectState"), Exit.FAILED), ("overloaded", Exit.UNAVAILABLE)],
)
def test_an_unreadable_object_holds_back_only_its_repository(node, server, tmp_path, fault, code):
    where = destination(server)
    node.do("POST", "/repos", {"repo_id": "acme/zoo"})
    node.do("PATCH", "/access", {"bob": {"kind": "user"}, "acme": {"kind": "group"}})
    node.do("PATCH", "/access", {WEB: {"grants": {"bob": "write"}}})
    node.do("POST", "/tokens", {"for": WEB, "name": "ci", "may": "read"})
    backup(node.url, where, None, Recorder())
    with new_cluster(tmp_path) as new:
        server.intercept = lambda _, path: fault if ".lfs" in path else None
        with refused(code, "restored"):
            restore(new.url, where, Recorder())
        new.do("GET", "/repos/acme/zoo")
        new.do("POST", "/tokens", {"for": "bob", "name": "new", "may": "read"})

        server.intercept = lambda *_: None
        with writing(where) as folder:  # the original has made a later backup meanwhile
            folder.begin()
            folder.add(replace(folder.backup(1), at="2999-01-01T00:00:00Z"))
        restore(new.url, where, Recorder())
        assert records(new.url)[WEB]["grants"] == {"bob": "write"}


@pytest.mark.long
@pytest.mark.parametrize("done", [1, 2])
def test_a_rerun_after_a_takeover_and_a_new_backup_restores_all_grants(
    node, server, tmp_path, done
):
    where = destination(server)
    names = ("acme/app", WEB)
    node.do("POST", "/repos", {"repo_id": "acme/app"})
    node.do("PATCH", "/access", {"bob": {"kind": "user"}})
    node.do("PATCH", "/access", {name: {"grants": {"bob": "write"}} for name in names})
    backup(node.url, where, None, Recorder())
    restore_all = Rebuild.all

    def interrupt(self, wanted):
        restore_all(self, wanted[:done])
        raise KeyboardInterrupt

    with new_cluster(tmp_path) as new:
        with patch.object(Rebuild, "all", interrupt), pytest.raises(KeyboardInterrupt):
            restore(new.url, where, Recorder())
        record_takeover(new.url)
        backup(new.url, where, None, Recorder())
        new.do("PATCH", "/access", {"carol": {"kind": "user"}})
        restore(new.url, where, Recorder())
        assert [records(new.url)[name]["grants"] for name in names] == [{"bob": "write"}] * 2

        new.do("PATCH", "/access", {WEB: {"grants": None}})
        revoked = records(new.url)
        restore(new.url, where, Recorder())
        assert records(new.url) == revoked


@pytest.mark.long
def test_a_rerun_after_a_takeover_restores_the_grants_that_follow_the_accounts(
    node, server, tmp_path
):
    where = destination(server)
    node.do("PATCH", "/access", {"bob": {"kind": "user"}})
    node.do("PATCH", "/access", {WEB: {"grants": {"bob": "write"}}})
    backup(node.url, where, None, Recorder())

    def only_owners(wanted, _):
        yield {name: each for name, each in wanted.items() if "/" not in name}
        raise KeyboardInterrupt

    with new_cluster(tmp_path) as new:
        with (
            patch("node.cli.backup.restore.rights.steps_of", only_owners),
            pytest.raises(KeyboardInterrupt),
        ):
            restore(new.url, where, Recorder())
        record_takeover(new.url)
        backup(new.url, where, None, Recorder())
        new.do("POST", "/tokens", {"for": "bob", "name": "laptop"})
        restore(new.url, where, Recorder())
        assert records(new.url)[WEB]["grants"] == {"bob": "write"}


@pytest.mark.long
def test_backups_continue_if_the_takeover_preceded_the_restore(node, tmp_path):
    folder = tmp_path / "backups"
    backup(node.url, folder, None, Recorder())
    with new_cluster(tmp_path) as new:
        record_restoration(new.url, Restoration(with_settings=True))
        record_takeover(new.url)
        restore(new.url, folder, Recorder())
        assert backup(new.url, folder, None, Recorder())["only_copies"] == []


@pytest.mark.long
def test_a_restore_names_a_pack_that_the_bucket_cannot_deliver_and_continues_later(
    node, server, tmp_path
):
    node.do("POST", "/repos", {"repo_id": "acme/other"})
    where = destination(server)
    backup(node.url, where, None, Recorder())
    with reading(where) as folder:
        pack = next(iter(value_of(folder, folder.backup(1), WEB).packs.values())).pack
        rotten = folder.encryption.conceal(pack.sha256)
    server.intercept = lambda method, path: "cut" if method == "GET" and rotten in path else None

    with new_cluster(tmp_path) as new:
        reporter = Recorder()
        with pytest.raises(CommandError, match="1 repository is not restored") as raised:
            restore(new.url, where, reporter)
        assert raised.value.code is Exit.FAILED
        assert rotten in str(vars(reporter))
        server.intercept = lambda method, path: None
        assert restore(new.url, where, Recorder())["restored"] == [WEB]

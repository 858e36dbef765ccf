"""Tests a backup folder in a fake bucket, without a cluster: transfers, faults, forgeries, and runs
beside pruners."""

import asyncio
import gc
import itertools
import random
import socket
import sys
import threading
from dataclasses import replace
from unittest.mock import patch

import pyrage
import pytest

from node.cli.backup import Keep, new_secret, prune_backups, verify_backups
from node.cli.backup.folder.concurrency import TOMBSTONE, Overtaken
from node.cli.backup.folder.opening import reading, writing
from node.cli.backup.stores import bucket
from node.cli.backup.stores.bucket import OUTAGE_S, RETRY_PAUSES_S
from node.cli.client.errors import CommandError, Exit
from node.cli.command.backup.listing import list_backups
from tests.support.backup_bucket import (
    SECRET,
    back_up,
    backup_bucket,
    destination,
    put,
    sound_backups,
)
from tests.support.exits import refused
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.s3 import APPENDER, Error

PART_BYTES = 100_000
MANIFEST = "/files/git/backups/{:06}.json.age"


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr("node.cli.backup.stores.bucket.PART_BYTES", PART_BYTES)
    with backup_bucket() as server:
        server.part_bytes_min = PART_BYTES
        server.wants_signed_headers = True
        yield server


# ------------------------------------------------------------ transfers


@pytest.mark.parametrize("secret", [SECRET, ""], ids=["encrypted", "plain"])
def test_files_of_any_size_return_unchanged_and_are_recognized(server, secret):
    server.page = 2
    sizes = (0, 1, 65_536, PART_BYTES, PART_BYTES + 1, 7 * PART_BYTES)
    contents = [random.randbytes(size) for size in sizes]
    with writing(destination(server, secret=secret)) as folder:
        files = [put(folder, content) for content in contents]
    with writing(destination(server, secret=secret)) as folder:
        assert [folder.stored.local(file).read_bytes() for file in files] == contents
        assert all(map(folder.stored.has, files, sizes, strict=True))
        assert not folder.stored.has(files[-1], 6 * PART_BYTES)
    assert not server.uploads


def test_a_file_never_has_more_parts_than_s3_allows(server, monkeypatch):
    monkeypatch.setattr("node.cli.backup.stores.bucket.PARTS_MAX", 2)
    with writing(destination(server)) as folder:
        put(folder, random.randbytes(8 * PART_BYTES))
    assert sum("partNumber" in path for _, path in server.requests) == 3


def test_content_with_an_unexpected_checksum_leaves_no_object_and_no_parts(server):
    with writing(destination(server)) as folder:
        folder.stored.put([random.randbytes(3 * PART_BYTES)], "pack", "0" * 64, 3 * PART_BYTES)
        assert not list(folder.files())
    assert not server.uploads


@pytest.mark.parametrize("fault", ["overloaded", "dropped", "unanswered", "cut", "late error"])
def test_a_fault_in_the_first_attempt_of_every_request_is_overcome(server, fault):
    seen = set()

    def first_time(method, path):
        is_new = (method, path) not in seen and ".claim" not in path and ".probe" not in path
        seen.add((method, path))
        return fault if is_new else None

    server.intercept = first_time
    where = destination(server)
    content = random.randbytes(3 * PART_BYTES)
    with writing(where) as folder:
        assert folder.stored.local(put(folder, content)).read_bytes() == content
    back_up(where, 1)
    back_up(where, 2)
    prune_backups(where, Keep(1))
    assert sound_backups(where) == ["v2"]
    assert server.fired[fault] > 20


def test_an_upload_to_a_bucket_that_has_stopped_reading_ends(server, monkeypatch):
    monkeypatch.setattr("node.cli.backup.stores.bucket.PART_BYTES", 32 * 1024**2)
    monkeypatch.setattr("node.cli.backup.stores.bucket.RETRY_PAUSES_S", ())
    server.slow_s = 400
    with refused(Exit.UNAVAILABLE), writing(destination(server, secret="")) as folder:
        monkeypatch.setattr("node.storage.s3.client.SILENCE_S", 0.2)
        server.fault = "slow"
        put(folder, bytes(30 * 1024**2))
    assert server.fired["slow"] == 1
    gc.collect()  # a connection that was left open would raise a warning


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells what was delivered")
def test_a_slow_link_is_not_taken_for_a_silent_one_in_either_direction(server, monkeypatch):
    """The kernel accepts the whole upload at once, and each transfer outlasts the timeout."""
    monkeypatch.setattr("node.cli.backup.stores.bucket.PART_BYTES", 1024**2)
    server.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 * 1024)
    content = random.randbytes(800_000)
    with writing(destination(server, secret="")) as folder:
        monkeypatch.setattr("node.storage.s3.client.SILENCE_S", 1.0)
        server.piece_s = 0.03
        file = put(folder, content)
        assert folder.stored.local(file).read_bytes() == content
    methods = [method for method, path in server.requests if path.endswith(file)]
    assert methods.count("PUT") == 1


@pytest.fixture
def pauses_s(server, monkeypatch):
    """Restores the real budget of retries, and records its pauses instead of waiting."""
    pauses_s = []
    sleep = asyncio.sleep

    async def recorded(pause_s):
        pauses_s.append(pause_s)
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", recorded)
    with patch.multiple(bucket, RETRY_PAUSES_S=RETRY_PAUSES_S, OUTAGE_S=OUTAGE_S):
        yield pauses_s


def test_minutes_of_503_only_delay_a_backup(server, pauses_s):
    server.intercept = lambda *_: "overloaded" if sum(pauses_s) < 500 else None
    assert back_up(destination(server), 1) == 1
    assert sum(pauses_s) >= 500


@pytest.mark.parametrize(("fault", "limit_s"), [("overloaded", 615), ("dropped", 25)])
def test_retries_end_and_do_so_soon_if_the_server_has_never_answered(
    server, pauses_s, fault, limit_s
):
    server.intercept = lambda *_: fault
    with refused(Exit.UNAVAILABLE):
        back_up(destination(server), 1)
    assert limit_s - 15 <= sum(pauses_s) < limit_s


def fail_to_complete_once(server, error):
    def intercept(method, path):
        is_due = method == "POST" and "uploadId" in path and not server.fired[error]
        return error if is_due else None

    server.intercept = intercept


def test_an_upload_is_completed_again_after_an_error_with_status_200(server):
    error = Error(200, "ServiceUnavailable")
    fail_to_complete_once(server, error)
    content = random.randbytes(2 * PART_BYTES)
    with writing(destination(server)) as folder:
        assert folder.stored.local(put(folder, content)).read_bytes() == content
    assert server.fired[error] == 1


@pytest.mark.parametrize("status", [200, 409])
def test_a_run_starts_over_after_a_conflict_at_the_end_of_an_upload(server, status):
    fail_to_complete_once(server, Error(status, "ConditionalRequestConflict"))
    with writing(destination(server)) as folder, pytest.raises(Overtaken):
        put(folder, random.randbytes(2 * PART_BYTES))
    assert not server.uploads


def test_a_bucket_can_be_addressed_by_its_host_name(server, monkeypatch):
    resolve = socket.getaddrinfo
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda _, *rest, **more: resolve("127.0.0.1", *rest, **more)
    )
    endpoint = f"http://localhost:{server.server_port}"
    back_up(replace(destination(server), endpoint=endpoint, virtual_host=True), 1)
    assert ("PUT", "/git/backups/000001.json.age") in server.requests
    assert sound_backups(destination(server)) == ["v1"]


def test_a_listing_reads_one_object_for_each_backup(server):
    for version in range(3):
        back_up(destination(server), version)
    server.requests.clear()
    list_backups(destination(server), Recorder())
    assert not [path for _, path in server.requests if "/git/files" in path or "%2Ffiles" in path]
    assert sum("/backups/" in path for _, path in server.requests) == 3


# ------------------------------------------------------------ refusals


@pytest.mark.parametrize(
    ("change", "fault", "code", "words"),
    [
        ({"secret": new_secret()}, "", Exit.USAGE, "the secret does not belong to s3://files/git"),
        ({"secret": ""}, "", Exit.USAGE, "is encrypted: name its secret"),
        ({"name": "s3://typo/git"}, "", Exit.NOT_FOUND, "the bucket does not exist"),
        ({"name": "s3://files"}, "", Exit.USAGE, "is not empty and is not a backup folder"),
        ({}, "revoked", Exit.FAILED, "403 InvalidAccessKeyId"),
        ({}, "read-only", Exit.FAILED, "AccessDenied to s3:PutObject"),
        ({}, "full", Exit.FAILED, "507 XMinioStorageFull"),
        ({}, "damages", Exit.FAILED, "400 BadDigest"),
        ({}, "killed", Exit.UNAVAILABLE, "does not answer"),
    ],
)
def test_a_refused_backup_says_why_and_changes_nothing(server, change, fault, code, words):
    back_up(destination(server), 1)
    before = dict(server.objects)
    server.fault = fault
    with refused(code, words):
        back_up(destination(server, **change), 2)
    assert server.objects == before


def test_a_refusal_quotes_the_server_and_blames_the_permission_that_it_names(server):
    error = Error(403, "AccessDenied", "may not\nperform: kms:GenerateDataKey")
    server.intercept = lambda method, _: error if method == "PUT" else None
    with refused(Exit.FAILED, r'AccessDenied to kms:GenerateDataKey for .*"may not\\nperform'):
        back_up(destination(server), 1)


def test_an_archived_object_is_named(server):
    back_up(destination(server), 1)
    error = Error(403, "InvalidObjectState")
    server.intercept = lambda _, path: error if ".snapshot" in path else None
    with refused(Exit.FAILED, r"for git/files/.*\.snapshot\.age: the object is archived"):
        sound_backups(destination(server))


def test_a_bucket_that_ignores_conditional_writes_is_refused(server):
    server.conditional = False
    with refused(Exit.FAILED, "ignores conditional writes"), writing(destination(server)) as folder:
        folder.check_writable()


def test_the_loss_of_the_secret_check_locks_nobody_out_and_admits_no_other_secret(server):
    back_up(destination(server), 1)
    del server.objects["/files/git/secret-check.age"]
    with refused(Exit.USAGE, "does not belong"):
        back_up(destination(server, secret=new_secret()), 2)
    assert sound_backups(destination(server)) == ["v1"]


# ------------------------------------------------------------ someone who can write to the bucket


def test_a_manifest_cannot_be_forged_even_with_the_public_key_or_renumbered(server):
    where = destination(server)
    back_up(where, 1)
    identity = pyrage.x25519.Identity.from_str(SECRET)
    genuine = server.objects[MANIFEST.format(1)]
    _, _, content = pyrage.decrypt(genuine, [identity]).partition(b"\n")
    server.objects[MANIFEST.format(2)] = genuine
    server.objects[MANIFEST.format(3)] = pyrage.encrypt(b"\n" + content, [identity.to_public()])
    server.objects[MANIFEST.format(4)] = content
    server.objects["/files/git/backups/1.json.age"] = TOMBSTONE
    with reading(where) as folder:
        assert [number for number, _ in folder.newest_first()] == [1]


def test_a_plain_backup_cannot_be_passed_off_as_the_encrypted_one(server):
    back_up(destination(server, secret=""), 1)
    with refused(Exit.USAGE, "is not encrypted, but a secret"), reading(destination(server)):
        pass


@pytest.mark.parametrize("damage", ["flipped", "truncated", "swapped"])
def test_a_damaged_file_is_reported_and_stored_again_without_overwriting(server, damage):
    where = destination(server, access_key=APPENDER)
    back_up(where, 1)
    (path,) = (each for each in server.objects if ".snapshot" in each)
    good = server.objects[path]
    server.objects[path] = {
        "flipped": good[:-1] + bytes([good[-1] ^ 1]),
        "truncated": good[:-20],
        "swapped": server.objects["/files/git/secret-check.age"],
    }[damage]
    name = path.removeprefix("/files/git/")
    assert verify_backups(where, Recorder()).damages[name].backups == {1}
    back_up(where, 1)
    assert verify_backups(where, Recorder()).replaced == [name]


def test_credentials_that_only_append_make_backups_but_cannot_prune(server):
    appender = destination(server, access_key=APPENDER)
    back_up(appender, 1)
    back_up(appender, 2)
    before = dict(server.objects)
    with refused(Exit.FAILED, "may not delete"):
        prune_backups(appender, Keep(1))
    assert server.objects == before
    assert prune_backups(destination(server), Keep(1))[0].removed == [1]


def test_backups_with_invented_dates_do_not_displace_those_of_earlier_days(server):
    day_s = 86_400
    for day in (1, 2, 3):
        server.counter = itertools.count(day * day_s)
        back_up(destination(server), day, f"1970-01-0{day}T00:00:00Z")
    for year in (2001, 2002, 2003):
        back_up(destination(server, access_key=APPENDER), year, f"{year}-01-01T00:00:00Z")
    assert prune_backups(destination(server), Keep(daily=3))[0].removed == [3]


# ------------------------------------------------------------ runs beside pruners


def at_each_request(server, outer, inner):
    """Runs ``outer`` again and again on the same objects. Each time, a later one of its writes or
    listings waits until ``inner`` has run. Yields after each time."""
    objects = dict(server.objects)
    times = dict(server.times)
    for step in itertools.count():
        server.objects = dict(objects)
        server.times = dict(times)
        requests = itertools.count()
        results = []

        def pause(method, path, step=step, requests=requests, results=results):
            matters = method != "GET" or path.endswith(("partial%2F", "files%2F"))
            if matters and next(requests) == step:
                results.append(inner())

        server.intercept = pause
        outer()
        server.intercept = lambda *_: None
        if not results:
            assert step > 5
            return
        yield


@pytest.fixture
def reusable(server):
    """Pruning will find the snapshot of version 1 unneeded, and a run will find it reusable."""
    where = destination(server)
    back_up(where, 1)
    back_up(where, 2)
    return where


@pytest.mark.long
def test_a_pruner_at_any_step_of_a_run_takes_no_file_of_its_backup(server, reusable):
    for _ in at_each_request(
        server, lambda: back_up(reusable, 1), lambda: prune_backups(reusable, Keep(1))
    ):
        assert sound_backups(reusable)[-1] == "v1"


@pytest.mark.long
def test_a_run_at_any_step_of_a_pruner_loses_no_file(server, reusable):
    for _ in at_each_request(
        server, lambda: prune_backups(reusable, Keep(1)), lambda: back_up(reusable, 1)
    ):
        assert sound_backups(reusable)[-1] == "v1"


@pytest.mark.long
def test_a_paused_run_cannot_take_a_number_that_was_used_and_pruned_meanwhile(server, reusable):
    def others():
        back_up(reusable, 3)
        back_up(reusable, 4)
        prune_backups(reusable, Keep(1))

    def pause(method, path):
        if (method, path) == ("PUT", MANIFEST.format(3)):
            server.intercept = lambda *_: None
            others()

    server.intercept = pause
    assert back_up(reusable, 1) == 5
    assert sound_backups(reusable) == ["v4", "v1"]


def test_a_pruner_that_has_looked_before_a_run_and_deletes_after_it_does_no_harm(server, reusable):
    """The run is paused just before its manifest, while the pruner does all its work."""
    claimed = threading.Event()
    pruned = threading.Event()
    run = threading.Thread(target=back_up, args=(reusable, 1))

    def pause(method, path):
        if method == "PUT" and ".condemned" in path:
            run.start()
            claimed.wait(60)
        elif (method, path) == ("PUT", MANIFEST.format(3)):
            claimed.set()
            pruned.wait(60)

    server.intercept = pause
    prune_backups(reusable, Keep(1))
    pruned.set()
    run.join()
    assert sound_backups(reusable) == ["v2", "v1"]


def test_a_pruner_that_has_died_stops_no_run_and_no_other_pruner(server, reusable):
    server.intercept = lambda method, path: (
        "dropped" if ".snapshot" in path and method == "DELETE" else None
    )
    with pytest.raises(CommandError, match="does not answer"):
        prune_backups(reusable, Keep(1))
    server.intercept = lambda *_: None
    back_up(reusable, 1)
    assert any(each.endswith(".snapshot.age~1") for each in server.objects)
    prune_backups(reusable, Keep(1))
    assert sound_backups(reusable) == ["v1"]


def test_a_number_that_was_given_up_is_not_used_again(server, reusable):
    prune_backups(reusable, Keep(5), give_up=[2])
    assert back_up(reusable, 3) == 3


def test_pruning_leaves_the_files_of_a_run_in_progress(server, reusable):
    with writing(reusable) as folder:
        file = put(folder, b"not yet in a backup")
    prune_backups(reusable, Keep(1))
    with reading(reusable) as folder:
        assert folder.stored.has(file)

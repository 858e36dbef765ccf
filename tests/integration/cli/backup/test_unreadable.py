"""An object that the server cannot deliver is damage, and an outage of the server is not."""

import pytest

from node.cli.backup import Keep, prune_backups, verify_backups
from node.cli.backup.folder.opening import reading, writing
from node.cli.backup.folder.records import Damaged
from node.cli.backup.stores.unreadable import FAILURES_MIN, FailingRead
from node.cli.client.errors import Exit
from node.common.ports.errors import DeliveryFailed
from tests.support.backup_bucket import back_up, backup_bucket, destination, put, sound_backups
from tests.support.exits import refused
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.s3 import APPENDER, Error
from tests.support.in_process.runtime import simulated

INTERNAL = Error(500, "InternalError")
PREFIX = "/files/git/"


@pytest.fixture
def server():
    with backup_bucket() as server:
        yield server


def rot(server, part, fault="cut"):
    """Makes the server fail to deliver the first object with this in its name. Returns the name."""
    rotten = next(each for each in server.objects if part in each)
    server.intercept = lambda method, path: fault if (method, path) == ("GET", rotten) else None
    return rotten.removeprefix(PREFIX)


@pytest.mark.parametrize("fault", ["cut", INTERNAL])
def test_the_object_is_named_the_rest_is_checked_and_the_next_backup_replaces_it(server, fault):
    where = destination(server, access_key=APPENDER)
    back_up(where, 1)
    back_up(where, 2)
    sound = verify_backups(where, Recorder())
    name = rot(server, ".snapshot", fault)
    verified = verify_backups(where, Recorder())
    assert list(verified.damages) == [name]
    assert verified.damages[name].backups == {1}
    assert verified.files == sound.files - 1

    back_up(where, 1)
    verified = verify_backups(where, Recorder())
    assert not verified.damages
    assert verified.replaced == [name]


def test_a_restore_learns_which_file_is_damaged_and_then_reads_its_replacement(server):
    where = destination(server)
    back_up(where, 1)
    with writing(where) as folder:
        file = put(folder, b"content")
    name = rot(server, ".lfs")
    with reading(where) as folder, pytest.raises(Damaged) as raised:
        folder.stored.local(file)
    assert raised.value.file == name

    with writing(where) as folder:
        put(folder, b"content")
    with reading(where) as folder:
        assert folder.stored.local(file).read_bytes() == b"content"


@pytest.mark.parametrize("fault", ["cut", INTERNAL])
def test_a_server_that_lists_but_delivers_nothing_has_an_outage(server, fault):
    where = destination(server)
    back_up(where, 1)
    server.intercept = lambda method, path: fault if path.startswith(PREFIX) else None
    with refused(Exit.UNAVAILABLE):
        verify_backups(where, Recorder())


def test_a_throttled_object_is_not_damaged(server):
    where = destination(server)
    back_up(where, 1)
    rot(server, ".snapshot", "overloaded")
    with refused(Exit.UNAVAILABLE):
        verify_backups(where, Recorder())


@simulated
async def test_a_link_that_breaks_at_different_bytes_does_not_put_the_blame_on_the_object():
    asked = []

    async def delivers_another():
        asked.append(True)
        return True

    read = FailingRead(delivers_another)
    for received_bytes in range(3 * FAILURES_MIN):
        await read.on_failure(DeliveryFailed("cut", received_bytes))
    assert not asked


def test_a_backup_whose_date_cannot_be_read_is_pruned_only_if_it_is_given_up(server):
    where = destination(server)
    for day in (1, 2, 3):
        back_up(where, day, f"2026-01-0{day}T00:00:00Z")
    name = rot(server, "000001.json")
    before = set(server.objects)
    with refused(Exit.FAILED, f"cannot deliver {name}, so nothing is removed"):
        prune_backups(where, Keep(daily=3))
    assert set(server.objects) == before
    assert prune_backups(where, Keep(daily=3), [1])[0].removed == [1]


def test_a_backup_with_an_unreadable_file_can_be_pruned(server):
    where = destination(server)
    back_up(where, 1)
    back_up(where, 2)
    del server.objects[PREFIX + rot(server, ".table").replace(".table", ".spare")]
    assert verify_backups(where, Recorder()).damages
    assert prune_backups(where, Keep(1))[0].removed == [1]
    assert sound_backups(where) == ["v2"]


def test_a_run_does_not_ignore_a_list_of_condemned_files_that_it_cannot_read(server):
    where = destination(server)
    back_up(where, 1)
    with writing(where) as folder:
        folder.records.create("partial/00.condemned", b"files")
    name = rot(server, ".condemned")
    with refused(Exit.FAILED, name):
        back_up(where, 2)


def test_a_pruner_does_not_ignore_a_claim_that_it_cannot_read(server):
    where = destination(server)
    back_up(where, 1)
    back_up(where, 2)
    with writing(where) as folder:
        folder.records.create("partial/000003-00.claim", b"a manifest")
    name = rot(server, "000003-00.claim")
    files = {each for each in server.objects if each.startswith(f"{PREFIX}files/")}
    with refused(Exit.FAILED, name):
        prune_backups(where, Keep(1))
    assert files <= set(server.objects)

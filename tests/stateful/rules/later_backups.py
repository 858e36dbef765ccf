"""A backup that follows the feeds has what a full one has, whatever has happened in between."""

import shutil
import time
from contextlib import closing, suppress
from unittest.mock import patch

from node.cli.backup import BackupSet, Destination, Source
from node.cli.backup.folder.proof import value_of
from node.protocol.messages import Claim, Commit
from node.storage.journal.feed import JournalFeed
from node.storage.journal.journal import SqliteJournal
from tests.stateful.cluster import NODES, SETTLE_S
from tests.stateful.rules import backups, disasters, refs, repositories, rule, situation
from tests.stateful.scenario import NoEffect, require
from tests.support.backup_bucket import destination
from tests.support.fakes.fakes import LATENCY_S

FOLLOWED = situation("a backup follows the feeds", "back_up_through_faults")
COMPARED = situation("a backup compares every repository", "omit_from_the_feeds")
MISMATCH = "does not match its hash tree"


@rule(1)
def back_up_through_faults(s):
    _begin(s)
    for fault in s.rng.sample(_FAULTS, 3):
        s.write_randomly(1)
        s.cluster.record(f"between two backups: {fault.__name__}")
        with suppress(NoEffect):
            fault(s)
        s.write_randomly(s.pick((0, 1)))
        result = _back_up_and_compare(s)
        require(MISMATCH not in result.err, f"a sound feed was doubted: {result.err}")
    s.cluster.must("backup", "verify", backups.folder_of(s))
    if s.chance(0.3):
        s.attempt(disasters.lose_all_disks)


@rule(1)
def omit_from_the_feeds(s):
    """No node names a repository that has changed."""
    _begin(s)
    refs.with_commits(s)
    name, _ = s.repository()
    _back_up_and_compare(s)
    refs.push_commit(s)
    key = _id_of(s, name)
    read = JournalFeed.read
    omitted = []

    async def omitting(feed, cursor, limit, **options):
        page = await read(feed, cursor, limit, **options)
        if options or page.is_reset:  # the nodes' own readers pass ``flush``
            return page
        omitted.extend(row for row in page.rows if row.repository == key)
        return page._replace(rows=[row for row in page.rows if row.repository != key])

    with patch.object(JournalFeed, "read", omitting):
        result = _back_up_and_compare(s)
    require(omitted, "no feed had the change")
    require(MISMATCH in result.err, f"the omission was not reported: {result.err}")
    require(MISMATCH not in _back_up_and_compare(s).err, "the feeds are still doubted")


@rule(1)
def back_up_a_change_in_doubt(s):
    """Only the coordinator has learned that a push is committed, and it is down."""
    _begin(s)
    refs.with_commits(s)
    _back_up_and_compare(s)
    coordinator = s.pick(NODES)
    in_doubt = SqliteJournal.in_doubt
    doubts = []
    is_cut_off = False

    def delay_s(sender, to, message):
        """Until the backup has asked, the others neither learn the outcome nor settle it."""
        nonlocal is_cut_off
        is_cut_off |= sender == coordinator and isinstance(message, Commit)
        is_held_back = coordinator in (sender, to) or isinstance(message, Claim)
        return None if is_cut_off and is_held_back and not doubts else LATENCY_S

    async def noting(journal):
        doubts.append(await in_doubt(journal))
        return doubts[-1]

    with s.cluster.delaying(delay_s), patch.object(SqliteJournal, "in_doubt", noting):
        s.entry_node = coordinator
        try:
            refs.push_commit(s)
        finally:
            s.entry_node = ""
        s.cluster.must("kill", coordinator)
        s.cluster.stopped = coordinator
        _back_up_and_compare(s)
    s.cluster.record(f"the nodes had these changes in doubt: {doubts}")
    s.cluster.start_node()
    s.doubt()
    if not any(doubts):
        raise NoEffect


def _begin(s):
    if s.model.unfinished:
        raise NoEffect
    s.cluster.correct_clock()
    s.cluster.start_node()
    backups.change_store(s, s.pick(backups.STORES))
    s.repository()
    _back_up_and_compare(s)


def _back_up_and_compare(s):
    """The full backup uses no feeds, and reads each repository from a majority.
    It comes second, because those reads settle what is in doubt."""
    began_at_ms = time.time() * 1000
    listed = Source.repositories
    with patch.object(Source, "repositories", autospec=True, side_effect=listed) as listing:
        result = backups.back_up(s, s.pick((1, 2, 30)))
    require(not result.code, f"the later backup has failed: {result.err}")
    s.counts[COMPARED if listing.called else FOLLOWED] += 1
    s.cluster.record(COMPARED if listing.called else FOLLOWED)

    full = s.cluster.folder / f"full-{next(s.numbers)}"
    with patch.object(Source, "has_feeds", False):
        require(not s.cluster.operate("backup", full).code, "the full backup has failed")
    expected = _last_in(full)
    found = _last_in(_destination(s))
    require(
        found.keys() == expected.keys(),
        f"the backup has {sorted(found)}, but a full one has {sorted(expected)}",
    )
    for key, wanted in expected.items():
        value = found[key]
        require(
            value.position == wanted.position or _has_changed_since(s, value, began_at_ms),
            f"the backup has {value}, but a full one has {wanted}",
        )
    shutil.rmtree(full)
    return result


def _has_changed_since(s, value, at_ms):
    """The nodes may add a label or a repack at any time."""
    query = f"since={value.position.version}&limit=1"
    following = s.read(f"/snapshots/{value.repository}/changes?{query}")
    return following and following["requests"][0]["at_ms"] >= at_ms


def _destination(s):
    folder = str(backups.folder_of(s))
    encrypted = destination(s.cluster.bucket, folder)
    if s.backups.store == "bucket":
        return encrypted
    return Destination(folder, encrypted.secret if folder in s.cluster.encrypted else "")


def _last_in(where):
    """Maps the IDs and names in the last backup to the verified values."""
    with closing(BackupSet(where)) as folder:
        backup = folder.backup(folder.numbers()[-1])
        return {
            (key, backup.names.get(key, "")): value_of(folder, backup, key)
            for key in backup.repositories
        }


def _id_of(s, name):
    (copy,) = s.read(f"/-/copies?name={name}")["copies"]
    return copy["id"]


# ---------------------------------------------------------------------------------------- faults


def _crash_after_a_push(s):
    """The coordinator stays down during the backup."""
    s.cluster.start_node()
    s.entry_node = node = s.pick(NODES)
    s.attempt(refs.push_commit)
    s.entry_node = ""
    s.cluster.stop_node(node)
    s.doubt()


def _restart_all(s):
    s.cluster.start_node()
    for node in NODES:
        s.cluster.restart_node(node)
    s.doubt()


def _lose_a_disk(s):
    s.cluster.start_node()
    node = s.pick(NODES)
    s.cluster.stop_node(node)
    data = s.cluster.node(node).data
    shutil.rmtree(data)
    data.mkdir()
    s.cluster.start_node()
    time.sleep(10 * SETTLE_S)
    s.doubt()


def _move(s):
    """Each repository leaves a node, and returns to it after a backup."""
    s.cluster.start_node()
    s.cluster.must("node", "replicas", 2, "--yes")
    s.cluster.must("node", "list", "--watch")
    s.write_randomly(1)
    _back_up_and_compare(s)
    s.cluster.must("node", "replicas", 3, "--yes")
    s.cluster.must("node", "list", "--watch")
    s.doubt()


def _delete_and_undelete(s):
    repositories.delete(s)
    _back_up_and_compare(s)
    repositories.undelete(s)


_FAULTS = (
    _crash_after_a_push,
    _restart_all,
    _lose_a_disk,
    _move,
    repositories.rename,
    repositories.reuse_name,
    _delete_and_undelete,
    backups.interrupt_backup,
    backups.prune,
)

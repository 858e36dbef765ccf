"""Rolling back to a cold copy, and losing all disks. Backups and restores follow in any order."""

from copy import deepcopy

from tests.stateful.model import Backups, Model
from tests.stateful.rules import backups, refs, repositories, restores, rule, settings, statuses
from tests.stateful.scenario import NoEffect, require


@rule(1)
def make_cold_copy(s):
    s.repository()
    with s.cluster.shut_down():
        s.cluster.copy_folder(s.cluster.home.folder, s.cluster.folder / "cold")
    s.backups.cold_copy = deepcopy(s.model)
    s.doubt()


@rule(5)
def roll_back(s):
    """Loses a few writes.
    The cluster may then take more writes than it has lost, before the operator notices."""
    if not s.backups.cold_copy or s.chance(0.7):
        make_cold_copy(s)
        s.write_randomly(s.pick((0, 1, 2)))
        s.attempt(s.pick((refs.push_commit, statuses.post_status, settings.change_setting)))
        if s.chance(0.2):
            s.attempt(s.pick((repositories.create_repository, repositories.rename)))
    if s.chance(0.9):
        backups.back_up(s)
    put_back_cold_copy(s)
    for action in s.rng.sample((back_up_and_keep_one, restore_after_loss), 2):
        s.write_randomly(s.pick((0, 6)))
        s.attempt(action)
    require(not _awaits_takeover(s), "a restore after a rollback has held the cluster back")
    if s.chance(0.3):
        s.attempt(backups.prune)


@rule(1)
def lose_all_disks(s):
    if backups.back_up(s).code:
        raise NoEffect
    last_of_original = max(s.backups.saved)
    replace_cluster(s)
    if s.chance(0.5):
        back_up_and_keep_one(s)
    newest = s.backups.saved and max(s.backups.saved)
    restore_after_loss(s)
    if newest == last_of_original:
        require(_awaits_takeover(s), "the new cluster has taken over without being told to")
    require(not s.cluster.operate("take-over").code, "the takeover has failed")
    require(not _awaits_takeover(s), "the cluster still waits after the takeover")
    s.backups = Backups(s.backups.folder + 1, s.backups.store)


def replace_cluster(s):
    s.cluster.found_again()
    _pause_mirrors(s)
    _replace_model(s, Model())


def put_back_cold_copy(s):
    with s.cluster.shut_down():
        s.cluster.copy_folder(s.cluster.folder / "cold", s.cluster.home.folder)
        _pause_mirrors(s)
    _replace_model(s, deepcopy(s.backups.cold_copy))
    s.check()


def _pause_mirrors(s):
    s.cluster.other_host.check(s.model.replaced)
    s.cluster.other_host.running.clear()


def _awaits_takeover(s):
    return s.read("/-/restoration")["awaits_takeover"]


def _replace_model(s, model):
    s.backups.lost |= s.model.writes
    s.model = model
    s.backups.cluster_replaced = True
    backups.note_recovered(s)
    s.doubt()


def back_up_and_keep_one(s):
    backups.back_up(s, 1)


def restore_after_loss(s):
    restores.restore_fully(
        s, *(("--number", s.pick(s.backups.saved)) if not s.backups.saved or s.chance(0.3) else ())
    )

"""The bug fixes that ``--without`` can remove: those of stored data, and those in
``rights/fixes.py``."""

from node.cli.backup.folder.damage import DamageNotes
from node.cli.backup.restore import progress, schedule
from node.cli.backup.restore.rebuild import Rebuild
from node.cli.backup.restore.restored import RestoredRepositories
from node.cli.backup.restore.rights import Rights
from node.cli.backup.save import succession
from node.cli.backup.save.feeds import Feeds
from node.cli.backup.save.losses import Losses
from node.cluster.housekeeping import lfs_gc
from node.protocol.model import default_branch
from node.service import sweeps
from node.service.backups import schedules
from node.service.delivery.mirrors import delivery
from node.service.hooks.mirror_rollbacks import MirrorRollbacks
from node.service.lfs.files import LargeFileService
from node.service.pulls.keeper import CommitKeeper
from node.service.write import client_pushes
from node.service.write.push import Pushes
from node.service.write.pusher import ClientPusher
from tests.simulation.planted.planting import Mutation, replaced, rewritten
from tests.stateful.rights import fixes as of_rights


def _fix(name, rule, removes, *patches):
    return Mutation(name, "L5", removes, patches, scenario=rule)


def _of_mirrors(name, rule, removes, *patches):
    return Mutation(name, "docs/use/mirrors.md", removes, patches, scenario=rule)


def _of_backups(name, rule, removes, *patches):
    return Mutation(name, "docs/run/backup.md", removes, patches, scenario=rule)


_FIXES = (
    _of_backups(
        "damage-replaced",
        "damage_a_backup",
        "A backup replaces the files that a verification has named.",
        replaced(DamageNotes, "write", lambda *_: True),
    ),
    _of_backups(
        "feeds-checked",
        "omit_from_the_feeds",
        "A backup checks the feeds against the hash trees.",
        rewritten(Feeds, "_take", ("== report.checksum", "is not None")),
    ),
    _of_backups(
        "feeds-in-doubt",
        "back_up_a_change_in_doubt",
        "A backup reads the repositories that have a change in doubt.",
        rewritten(Feeds, "_take", ("update(report.in_doubt)", "update(())")),
    ),
    _of_backups(
        "takeover-accepted",
        "take_over_repeatedly",
        "What a takeover has left behind is no loss.",
        replaced(succession, "_newer", lambda *_: []),
        replaced(Losses, "_precedes_takeover", lambda *_: False),
    ),
    _of_backups(
        "takeover-keeps",
        "take_over_repeatedly",
        "All backups that are newer than the restored one stay.",
        replaced(succession, "_newer", lambda *_: []),
    ),
    _of_backups(
        "takeover-repeated",
        "take_over_repeatedly",
        "A cluster may take over from one that has taken over itself.",
        replaced(succession, "_is_later", lambda theirs, ours: bool(theirs)),
    ),
    _of_backups(
        "restored-key",
        "take_over_repeatedly",
        "A restored schedule uses the key that the restore was given.",
        replaced(schedule, "secrets_of", lambda *_: ""),
    ),
    _of_backups(
        "saved-key",
        "take_over_repeatedly",
        "A restored schedule falls back on its saved key.",
        replaced(schedules, "FALLBACKS_MAX", 0),
    ),
    _of_backups(
        "restore-policy",
        "restore_under_a_stricter_policy",
        "pre_receive does not apply to a restore.",
        replaced(client_pushes, "continues_restore", lambda *_: False),
    ),
    _of_backups(
        "restore-file-limit",
        "restore_under_a_stricter_policy",
        "The limits on large files do not apply to a restore.",
        rewritten(LargeFileService, "upload", ("if is_exempt else", "if False else")),
    ),
    _of_backups(
        "restore-continued",
        "continue_a_restore_after_a_new_token",
        "A rerun restores the missing rights although the cluster has changed.",
        replaced(Rights, "continues", property(lambda _: False)),
    ),
    _of_backups(
        "restore-renamed",
        "interrupt_each_write",
        "A rerun finishes a renamed repository under its present name.",
        replaced(RestoredRepositories, "renamed", lambda *_: {}),
    ),
    _of_backups(
        "restore-same-backup",
        "interrupt_each_write",
        "A rerun finishes the backup that the cluster has recorded.",
        replaced(progress, "number_to_finish", lambda *_: None),
    ),
    _of_backups(
        "restore-others",
        "continue_a_restore_after_a_new_token",
        "One failing repository does not stop a restore.",
        rewritten(Rebuild, "_require_both_ends", ("if has_quorum(self._source.url)", "if False")),
    ),
    _fix(
        "orphans-kept",
        "collect_automatically",
        "An automatic collection keeps the large files that have no pointer.",
        replaced(lfs_gc, "_drops_orphans", lambda mark: True),
    ),
    _fix(
        "orphans-without-packs",
        "sweep_without_commits",
        "A sweep deletes the orphans of a repository that has no packs.",
        rewritten(sweeps.Sweeps, "start", ("if register.marked and", "if False and")),
    ),
    _fix(
        "orphans-announced",
        "sweep_as_previewed",
        "A sweep lists the orphans that it deletes.",
        rewritten(sweeps, "_garbage", ("listed(unreached - dropped)", "[]")),
    ),
    Mutation(
        "pull-commits",
        "docs/reference/pull-requests.md",
        "A pull request keeps the last head of its deleted branch.",
        (rewritten(CommitKeeper, "before_push", ("if not deleted:", "if True:")),),
        scenario="abandon_pull",
    ),
    Mutation(
        "first-pointer",
        "L4",
        "A repository that has never had a large file refuses a pointer without its file.",
        (rewritten(Pushes, "_lacking_files", ("(push.has_files or by)", "push.has_files")),),
        scenario="push_pointer_without_file",
    ),
    Mutation(
        "locks-enforced",
        "L11",
        "A push cannot change a file that somebody else has locked.",
        (replaced(ClientPusher, "obeys_locks", False),),
        scenario="change_locked_file",
    ),
    Mutation(
        "default-branch",
        "docs/reference/git.md",
        "A branch that a tool keeps never becomes the default.",
        (replaced(default_branch, "_is_kept_by_tool", lambda branch: False),),
        scenario="push_a_tools_branch_first",
    ),
    _of_mirrors(
        "mirror-foreign",
        "move_a_ref_at_the_target",
        "A mirror overwrites only the values that it may have written.",
        rewritten(delivery.MirrorDelivery, "_find_fast_forwards", ("if loses_nothing", "if True")),
    ),
    _of_mirrors(
        "mirror-rollback",
        "roll_back_a_mirrored_push",
        "A rollback pauses all mirrors.",
        replaced(MirrorRollbacks, "_is_new_rollback", lambda *_: False),
    ),
    _of_mirrors(
        "mirror-restored",
        "restore_a_mirrored_repository",
        "A mirror pauses for a restored repository.",
        rewritten(delivery, "_check_complete", ("if ids and", "if False and")),
    ),
)
FIXES = {fix.name: fix for fix in _FIXES} | of_rights.FIXES

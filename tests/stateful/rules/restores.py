"""Restoring backups. Exit code 0 means that the cluster has everything, and a failure prints
commands that achieve this."""

import time
from copy import deepcopy
from dataclasses import replace
from itertools import count

from tests.stateful.rules import backups, logins, refs, repositories, rule, settings, situation
from tests.stateful.scenario import NoEffect, require, require_equal
from tests.support.interruptions import killed_before

LIVE_MAX = 4
FORMER_BYTES = 600
"""The history of one write, with the maintenance that it causes."""
LEFT_OUT_AS = {
    "about": "description",
    "topics": "topics",
    "public": "public access",
    "internal": "internal visibility",
    "archived": "archived flag",
    "archive_lfs": "large files in archives",
    "forbidden_methods": "choice of merge methods",
    "delete_merged_branches": "deletion of merged branches",
    "proposals": "choice of who may propose",
    "quota_bytes": "quota",
    "grants": "grant",
    "tokens": "token",
    "protect": "protection",
    "autolinks": "autolink",
}
"""The word by which a restore lists each setting that it leaves out."""
RESTORED = situation("a repository is restored")
ADVISED = situation("a restore fails, and its commands are run")
FORK = situation("a fork is restored", "restore_a_copy")


@rule(3)
def restore(s):
    if not s.backups.saved:
        backups.back_up(s)
    if s.model.live and s.chance(0.5):
        s.attempt(
            s.pick((repositories.delete, repositories.delete_permanently, repositories.reuse_name))
        )
    restore_fully(s, *(("--number", s.pick(s.backups.saved)) if s.chance(0.4) else ()))


@rule(2)
def restore_a_copy(s):
    if not s.backups.saved or s.chance(0.3):
        s.attempt(repositories.fork)
        backups.back_up(s)
    number = max(s.backups.saved) if s.chance(0.5) else s.pick(s.backups.saved)
    name = s.pick(s.backups.saved[number].live)
    new = f"acme/copy-{next(s.numbers)}"
    restore_fully(s, "--number", number, "--only", name, "--as", new)


@rule(4)
def interrupt_restore(s):
    _interrupt_restore(s)


@rule(2)
def describe_an_interrupted_restore(s):
    """An admin edits the description before the rerun, which must still restore the saved rules."""
    refs.with_commits(s)
    for name in sorted(s.model.live):
        settings.set_setting(s, name, "protect", deepcopy(settings.RULES))
    name = _interrupt_restore(s, about="Back soon")
    shown = s.read("/access")["records"].get(name, {})
    if name in s.model.live:  # it may have been erased to stay within LIVE_MAX
        require_equal(shown.get("protect", {}), settings.RULES, f"the restored rules of {name}")
        require(
            shown.get("about") == "Back soon", f"the rerun has changed the description of {name}"
        )
        require("unfinished" not in shown, f"the restore of {name} is still recorded as unfinished")


def _interrupt_restore(s, about=""):
    """Kills the restore of an erased repository.
    Before the operator runs it again, the nightly backup may run."""
    s.attempt(refs.push_large_file if s.chance(0.6) else refs.push_commit)
    if backups.back_up(s).code:
        raise NoEffect
    name, repository = s.repository()
    repositories.delete_permanently(s, name)
    options = s.pick(((), ("--only", name)))
    first_step = s.pick((1, 2, 2, 3, 3, 4))

    def first_run():
        result = s.cluster.operate("restore", backups.folder_of(s), *options, "--json")
        if result.out:
            s.backups.left_out = result.json["left_out"]

    # A restore may record its start before it creates the repository.
    for step in count(first_step):
        s.cluster.record(f"the next restore is killed before its write number {step + 1}")
        if not killed_before(step, first_run, files=False, processes=False):
            s.cluster.record("it has ended before that")
            break
        if name in s.listed():
            break
    s.backups.restore_interrupted = True
    for new in sorted(s.listed().keys() - s.model.live.keys()):
        s.model.unfinished[new] = deepcopy(next(_saved_as(s, new)))
        s.backups.lost |= s.model.unfinished[new].writes
    require(name in s.model.unfinished, f"the restore has not begun with {name}")
    if about:
        s.must("PATCH", "/access", {name: {"about": about}})
        s.model.unfinished[name].settings["about"] = about
    for _ in range(s.pick((0, 1, 1, 2))):
        backups.back_up(s, s.pick((1, 1, 1, 30)))
    restore_fully(s, *options)
    s.backups.left_out = []
    require(
        any(each.holds(repository) for each in s.model.live.values()),
        f"the rerun has not brought {name} back",
    )
    return name


def restore_fully(s, *options):
    """Restores, and runs the commands that a failure prints.
    Afterwards the cluster must have what the backup has."""
    arguments = "restore", str(backups.folder_of(s)), *map(str, options)
    number = int(_option(arguments, "--number") or max(s.backups.saved))
    only = _option(arguments, "--only")
    wanted = {
        name: each for name, each in s.backups.saved[number].live.items() if only in (None, name)
    }
    result = _restore(s, arguments)
    require(
        not s.model.unfinished,
        f"the rerun exited with {result.code}, but {list(s.model.unfinished)} are incomplete",
    )
    if not (result.code or only):
        _check_settings_kept(s, wanted)
    if result.code:
        commands = backups.printed_commands(result.err)
        # No command can complete a repository that every backup has only in part.
        if not s.backups.saved[number].unfinished:
            require(commands, f"the restore failed, and suggests no command: {result.err}")
        # Other commands are alternatives.
        for command in (each for each in commands if each[0] == "restore"):
            followed = _restore(s, command)
            require(not followed.code, f"the suggested command failed: {followed.err}")
        s.counts[ADVISED] += 1
    for name, saved in wanted.items():
        held = any(repository.holds(saved) for repository in s.model.live.values())
        require(
            held,
            f"the restore exited with {result.code}, "
            f"but the cluster lacks writes of {name} in backup {number}",
        )
    s.check()
    for name in sorted(s.model.live, key=lambda name: name in repositories.NAMES)[:-LIVE_MAX]:
        repositories.delete_permanently(s, name)


def _restore(s, arguments):
    """Runs a restore, and adds what it has restored to the model."""
    result = s.cluster.operate(*arguments, "--json")
    if not result.out:
        return result
    report = result.json
    model = s.model
    records, hooks = settings.shown_settings(s)
    # Two backups may have different repositories under one name.
    failed = report["failed"].keys() - report["restored"]
    for name in sorted(s.listed().keys() - model.live.keys() - failed):
        saved = _original_of(s, name, arguments, report)
        if saved:
            shown = records.get(name, {})
            _check_omissions(s, name, saved, shown, report["left_out"] + s.backups.left_out)
            model.live[name] = replace(
                deepcopy(saved), number=next(s.numbers), parent=0, unreferenced={}, settings=shown
            )
            if saved.pulls:
                former_bytes = FORMER_BYTES * (len(saved.writes) + 2)
                model.live[name].former_bytes += former_bytes
                model.live[name].allow(former_bytes)
            model.unfinished.pop(name, None)
            s.counts[RESTORED] += 1
        else:
            s.must("DELETE", f"/repos/{name}?permanent=true")
    if "--accounts" in arguments:
        for name, repository in model.live.items():
            repository.settings = records.get(name, {})
            repository.set_at = dict.fromkeys(LEFT_OUT_AS, time.time())
    if "--only" not in arguments:
        _follow_hooks(s, hooks, report, overwrites="--accounts" in arguments)
        logins.check_restored(s, s.backups.saved[report["number"]], report["left_out"])
    backups.note_recovered(s)
    return result


def _follow_hooks(s, shown, report, *, overwrites):
    """A restore brings each saved hook back, or lists it.
    If it ``overwrites`` the record of a push mirror, that mirror may pause. It then also removes
    the hooks that the backup lacks."""
    saved = s.backups.saved[report["number"]]
    for name in s.model.hooks.keys() - saved.hooks.keys() if overwrites else ():
        if name not in shown:
            del s.model.hooks[name]
            s.cluster.other_host.running.discard(name)
    live = {repository.number: name for name, repository in s.model.live.items()}
    present = {name: live.get(repository.number, name) for name, repository in saved.live.items()}
    for name, hook in saved.hooks.items():
        what = f"{'push mirror' if settings.is_mirror(hook) else 'webhook'} {name}"
        told = any(each.partition(":")[0] == what for each in report["left_out"])
        require(name in shown or told, f"the {what} is left out silently")
        renamed = hook | {"repos": [present.get(each, each) for each in hook["repos"]]}
        if shown.get(name) not in (hook, renamed):
            continue
        s.model.hooks[name] = shown[name]
        may_pause = overwrites and settings.is_mirror(hook)
        if may_pause and settings.is_paused(s.read(f"{settings.MIRRORS}/{name}")):
            s.cluster.other_host.running.discard(name)


def _original_of(s, name, arguments, report):
    """Returns the saved repository that a restored one equals, or ``None`` if it was saved in the
    middle of a restore.

    Without ``--number``, a restore may use any backup.
    """
    source = _option(arguments, "--only") if "--as" in arguments else name
    candidates = _saved_as(s, source, report["number"] if "--number" in arguments else None)
    for each in [s.model.unfinished[name]] if name in s.model.unfinished else candidates:
        if backups.is_copy_of(s, name, each):
            return each
    difference = s.cluster.trace[-1].strip()
    was_partial = (
        name not in s.model.unfinished and source in s.backups.saved[report["number"]].unfinished
    )
    require(was_partial, f"the restore reports no failure for {name}, but {difference}")
    is_refused = s.send("GET", f"/repos/{name}/refs").status == 409
    require(
        not is_refused or "incomplete" in str(report["left_out"]),
        f"{name} is restored as incomplete, silently",
    )
    return None


def _saved_as(s, name, number=None):
    """Yields the complete copies that were saved under a name, newest first."""
    for each in [number] if number else sorted(s.backups.saved, reverse=True):
        if name in s.backups.saved[each].live:
            yield s.backups.saved[each].live[name]


def _check_omissions(s, name, saved, shown, left_out):
    listed = " ".join(line for line in left_out if line.startswith(f"{name}:"))
    for key, value in saved.settings.items():
        require(
            shown.get(key) == value or LEFT_OUT_AS[key] in listed,
            f"the setting {key} of {name} is left out silently",
        )
    if saved.parent:
        require("fork" in listed, f"{name} was a fork, and that is left out silently")
        s.counts[FORK] += 1


def _check_settings_kept(s, wanted):
    """A restore must not succeed while a rollback has left a repository with an older setting than
    the backup has."""
    present = {repository.number: repository for repository in s.model.live.values()}
    for name, saved in wanted.items():
        for key, at in saved.set_at.items() if saved.number in present else ():
            now = present[saved.number]
            is_newer = now.set_at.get(key, 0) >= at
            is_kept = is_newer or now.settings.get(key) == saved.settings.get(key)
            require(
                is_kept,
                f"the restore exited with 0, but the setting {key} of {name} is older "
                "than in the backup",
            )


def _option(arguments, name):
    return arguments[arguments.index(name) + 1] if name in arguments else None

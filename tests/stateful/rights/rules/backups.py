"""Backups, and the restores of ``docs/run/backup.md``: of one repository, of all, of a new cluster,
and after a rollback."""

from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from unittest.mock import patch

from node.cli.backup import BackupRun, writing
from tests.stateful.cluster import NODES
from tests.stateful.rights import commands
from tests.stateful.rights.decisions import Request, allows
from tests.stateful.rights.edits import Edit, perform
from tests.stateful.rights.model import ADAS_TOKEN, GUEST, OPERATOR, Credential
from tests.stateful.rights.offboarding import depart
from tests.stateful.rights.rules import (
    credentials,
    mail,
    owners,
    protection,
    repositories,
    rule,
    situation,
)
from tests.stateful.rights.rules.at_once import any_edit
from tests.stateful.rules.backups import printed_commands
from tests.stateful.scenario import NoEffect, require

RENAMED = situation("a repository is restored after its owner's rename", "restore_after_a_rename")
SETTINGS = (
    owners.set_member,
    owners.rename_owner,
    owners.grant_in_all_repositories,
    owners.set_creator,
    repositories.grant,
    protection.protect,
    credentials.link_login,
    mail.set_address,
)
CLOSING = (
    *SETTINGS,
    owners.change_cluster_admin,
    owners.enable_account,
    repositories.change_visibility,
    credentials.revoke_token,
    credentials.unlink_login,
)


@rule(2)
def back_up(s, *others):
    """With another command at once, the backup may have the state before or after it."""
    before = deepcopy(s.model)
    require(
        perform(s, Edit(("backup", str(_folder(s))), lambda _: None, OPERATOR), *others)[0],
        "the backup has failed",
    )
    s.backups.append((before, deepcopy(s.model)))


@rule(1)
def back_up_during_an_edit(s):
    back_up(s, s.pick(SETTINGS)(s))


@rule(3)
def restore_one(s):
    """Restores from any backup, sometimes at once with another command."""
    if not s.backups:
        back_up(s)
    number = s.rng.randrange(len(s.backups))
    first, last = s.backups[number]
    saved = s.pick(
        each
        for each in last.having()
        if s.model.exists(last[each].owner) and first.name_of(each) == last.name_of(each)
    )
    if s.model.exists(saved) and s.chance(0.6):
        _delete(s, saved)
    restoring = _restoring(s, number, saved)
    if not perform(s, restoring, *[any_edit(s)] if s.chance(0.3) else ())[0]:
        raise NoEffect


@rule(2)
def restore_after_a_rename(s):
    """Without ``--only``, only the deleted repository returns. Its old URL works again."""
    repository = s.writable_repository()
    old = s.model.name_of(repository)
    back_up(s)
    perform(s, owners.rename_owner(s, s.model[repository].owner))
    _delete(s, repository)
    restoring = _restoring(s, len(s.backups) - 1, repository)
    perform(s, restoring._replace(words=restoring.words[:2]) if s.chance(0.5) else restoring)
    s.must("GET", f"/{old}.git/info/refs?service=git-upload-pack")
    s.counts[RENAMED] += 1


@rule(1)
def restore_during_a_rename(s):
    repository = s.writable_repository()
    back_up(s)
    _delete(s, repository)
    perform(
        s,
        _restoring(s, len(s.backups) - 1, repository),
        owners.rename_owner(s, s.model[repository].owner),
    )


@rule(1)
def restore_a_new_cluster(s):
    """Everything returns but the trash and the former names of repositories."""
    back_up(s)
    s.cluster.found_again()
    s.cluster.must("restore", _folder(s))
    _require_all_restored(s)


@rule(1)
def restore_an_earlier_backup(s):
    """A caller may read only what both backups allow. With ``--reopen``, the earlier one decides.
    The scenario then continues from the later backup."""
    back_up(s)
    earlier = deepcopy(s.model)
    number = len(s.backups)
    for _ in range(6):
        with suppress(NoEffect):
            perform(s, s.pick(CLOSING)(s)._replace(by=OPERATOR))
    leaver = s.model.name_of(s.account())
    perform(s, depart("user", "disable", leaver, revoke=True)._replace(by=OPERATOR))
    renamed = s.writable_repository()
    old = s.model.name_of(renamed)
    new = f"{old.partition('/')[0]}/later-{next(s.numbers)}"
    perform(s, commands.rename_repository(old, new)._replace(by=OPERATOR))
    back_up(s)
    callers = [each for each in (GUEST, *s.credentials(revoked=True)) if each != ADAS_TOKEN]
    revoked = earlier.tokens.keys() - s.model.tokens.keys()
    callers += [Credential("token", name) for name in sorted(revoked)]
    requests = [(each, Request("read", what)) for each in callers for what in earlier.having()]

    s.cluster.found_again()
    s.cluster.must("restore", _folder(s), "--number", number)
    for name, record in s.read("/access")["records"].items():
        if "email" in record:
            later = s.model[s.model.names[name]]
            require(record["email"] == later.email, f"{name} has a former address again")
    for credential, request in requests:
        may_read = all(allows(each, credential, request) for each in (earlier, s.model))
        require(
            may_read or not _reads(s, earlier, credential, request),
            f"{credential} reads {earlier.name_of(request.repository)} again",
        )
    s.cluster.must(
        "restore", _folder(s), "--number", number, "--trust-names", "--accounts", "--reopen"
    )
    for credential, request in requests:
        require(
            _reads(s, earlier, credential, request) == allows(earlier, credential, request),
            f"after --reopen, {credential} has other rights than in the backup",
        )

    s.cluster.found_again()
    s.cluster.must("restore", _folder(s))
    _require_all_restored(s)


def _reads(s, model, credential, request):
    secret = s.secret_of(credential)
    headers = {"Authorization": f"Bearer {secret}" if secret else None}
    return s.send("GET", f"/repos/{model.name_of(request.repository)}/refs", None, headers).ok


@rule(1)
def restore_a_busy_cluster(s):
    """A repository gets a token and a new name whenever the backup is about to read the rights."""
    repository = s.writable_repository()
    owner = s.model.name_of(s.model[repository].owner)
    save = BackupRun._save_rights

    def disturbed(run):
        name = s.model.name_of(repository)
        number = next(s.numbers)
        for edit in (
            commands.create_token(name, f"token-{number}", "write"),
            commands.rename_repository(name, f"{owner}/busy-{number}"),
        ):
            perform(s, edit._replace(by=OPERATOR))
        return save(run)

    with patch.object(BackupRun, "_save_rights", disturbed):
        s.cluster.must("backup", _folder(s))
    s.cluster.must("backup", "verify", _folder(s))
    s.cluster.found_again()
    s.cluster.must("restore", _folder(s))
    _require_all_restored(s)


@rule(1)
def restore_unconfirmed_rights(s):
    """0.7.0 was unsure of every busy repository. The rules return at once, and the rest with the
    printed command."""
    name = s.model.name_of(s.writable_repository())
    perform(
        s, commands.create_token(name, f"token-{next(s.numbers)}", "read")._replace(by=OPERATOR)
    )
    perform(s, protection.protect(s))
    back_up(s)
    with writing(_folder(s)) as folder:
        last = folder.backup(folder.numbers()[-1])
        folder.add(replace(last, unsure=tuple(last.names)))
    require(s.cluster.run("backup", "verify", _folder(s)).code, "verify reports no omission")

    saved = _protected_refs(s)
    s.cluster.found_again()
    result = s.cluster.run("restore", _folder(s))
    require(result.code, "the restore has left out rights, but reports success")
    require(_protected_refs(s) == saved, "a repository has returned without its rules")
    words = next(each for each in printed_commands(result.out) if "--accounts" in each)
    result = s.cluster.command(s.pick(NODES), s.cluster.token, *words)
    require(not result.code, f"the printed command has failed: {result.err}")
    _require_all_restored(s)


def _protected_refs(s):
    records = s.read("/access")["records"]
    return {(name, refs) for name, each in records.items() for refs in each.get("protect", ())}


def _require_all_restored(s):
    model = s.model
    for number in model.having("trash"):
        model[number].state = "erased"
        model.drop_tokens(number)
    model.names = {name: each for name, each in model.names.items() if each in model.owners}
    for number in model.having():
        model.register(number)
    s.backups = []
    s.pushes = []
    s.clusters = s.clusters + 1
    s.require_as_modeled("after the restore")


@rule(1)
def roll_back_and_restore_the_rights(s):
    cluster = s.cluster
    with cluster.shut_down():
        cluster.copy_folder(cluster.home.folder, cluster.folder / "cold")
    for choose in s.rng.sample(SETTINGS, 3):
        perform(s, choose(s))
    back_up(s)
    with cluster.shut_down():
        cluster.copy_folder(cluster.folder / "cold", cluster.home.folder)
    cluster.must("restore", _folder(s), "--accounts")
    s.backups = []
    s.clusters = s.clusters + 1
    s.require_as_modeled("after restore --accounts")


def _restoring(s, number, saved):
    first, last = s.backups[number]
    copy = next(s.numbers)
    owner = last[saved].owner
    name = f"{s.model.name_of(owner)}/{last[saved].name}"
    options = ["--number", str(number + 1), "--only", s.pick((name, last.name_of(saved)))]
    if s.model.is_taken(name) or _was_restored(s, saved, last):
        name = f"{s.model.name_of(s.owner())}/copy-{copy}"
        options += ["--as", name]
    else:
        s.restored[copy] = saved
    effect, alternative = (
        lambda e, each=each: commands.restored(e, copy, each[saved], name) for each in (last, first)
    )
    return Edit(("restore", str(_folder(s)), *options), effect, OPERATOR, alternative=alternative)


def _was_restored(s, saved, backup):
    """Whether a copy that is newer than the backup stands for the saved repository. Even if it was
    renamed, a restore makes no second one without ``--as``."""
    newer = set(s.model.having()) - set(backup.having())
    return any(s.restored.get(each) == saved for each in newer)


def _delete(s, repository):
    perform(
        s,
        commands.delete(s.model.name_of(repository), permanent=s.chance(0.6))._replace(by=OPERATOR),
    )


def _folder(s):
    return s.cluster.folder / f"backups-{s.clusters}"

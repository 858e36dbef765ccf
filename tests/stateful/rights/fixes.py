"""Removes one bug fix at a time, to show that the test detects the bug.
``Mutation.scenario`` is the rule that does."""

from api.rest.access import records as access_routes
from node.cli.backup.restore.owners import Owners
from node.cli.backup.restore.rights import Rights
from node.cli.backup.save import run as backup_run
from node.cli.client import records
from node.cli.command.access import groups, transfer, users
from node.cli.command.access import protect as protect_command
from node.cli.command.repo import names as repository_names
from node.cli.diagnose.audit import audit
from node.records.access import log
from node.records.access.hooks import hook_listing
from node.records.access.offboarding.survey import Survey
from node.records.access.protection import protect
from node.records.access.protection.reporters import Listed, is_listed
from node.records.access.state import AccessState
from node.records.catalog import repository_edits, wiki_edits
from node.service.metadata import required, retention
from node.service.offboarding.offboarding import Offboarding
from node.service.records import access_edits
from node.service.write.client_pushes import ClientPushes
from node.service.write.protection import Protector
from node.service.write.pusher import ClientPusher
from tests.simulation.planted.planting import Mutation, replaced, rewritten


def _fix(name, rule, removes, *patches):
    return Mutation(name, "docs/reference/access.md", removes, patches, scenario=rule)


async def _true(*_):
    return True


def _is_still_listed(access, repository, reporters, creator, rights):
    if is_listed(access, repository, reporters, creator, None) is not Listed.YES:
        return Listed.NO
    return is_listed(access, repository, reporters, creator, rights)


_FIXES = (
    _fix(
        "proposer-writes",
        "push_as_a_proposer",
        "The right to propose changes no ref that a clone sees.",
        rewritten(ClientPushes, "_push", ("Right.WRITE", "Right.PROPOSE")),
        rewritten(ClientPusher, "admit", ("Right.WRITE", "Right.PROPOSE")),
    ),
    _fix(
        "hand-over-role",
        "hand_over_a_rule",
        "A successor who joins a rule gets no role in the repository.",
        rewritten(
            Survey,
            "_without_pusher",
            (
                "right < Right.WRITE:",
                (
                    'right < Right.WRITE and patch.setdefault(record, {}).setdefault("grants", '
                    '{successor: "write"}):'
                ),
            ),
        ),
    ),
    _fix(
        "hand-over-lists",
        "hand_over_a_rule",
        "A successor joins no list that admitted the departing account only by its role.",
        rewritten(Survey, "_without_pusher", ("if not own.isdisjoint(names) or", "if True or")),
    ),
    _fix(
        "preview",
        "hand_over_a_rule",
        "A preview lists what the hand-over changes.",
        rewritten(
            Offboarding, "page", ("*_remedies(departure, page.effects, in_trash=False).items()", "")
        ),
    ),
    _fix(
        "result",
        "hand_over_a_rule",
        "A result lists what the hand-over has changed.",
        rewritten(Offboarding, "settle", (", changes=changes", "")),
    ),
    _fix(
        "transfer-result",
        "change_a_repository_with_a_wiki",
        "A transfer lists the grants and tokens that it has removed.",
        replaced(repository_edits, "transfer_changes", lambda *_: ()),
    ),
    _fix(
        "unnamed-settings",
        "protect",
        "The option --status keeps a rule's --strict and --bypass.",
        rewritten(
            protect_command,
            "_change",
            (
                "else applied(found, rule)",
                'else applied(found, rule and {"strict": None, "bypass": None} | rule)',
            ),
        ),
    ),
    _fix(
        "stale-edit",
        "change_logins_at_once",
        "An edit is redone if what it has read has changed.",
        replaced(access_edits, "require_basis", lambda *_: None),
    ),
    _fix(
        "unique-login",
        "change_logins_at_once",
        "Two nodes cannot link one login to two accounts.",
        replaced(access_edits, "adds_unique", lambda *_: False),
    ),
    _fix(
        "mutual-lockout",
        "demote_each_other",
        "Of two cluster admins who demote each other at once, one is refused.",
        replaced(access_edits, "authority", lambda *_: {}),
    ),
    _fix(
        "offspring-of-tokens",
        "revoke_a_parent",
        "What was made with a token ends with it.",
        replaced(access_edits, "endings_of", lambda *_, **__: []),
    ),
    _fix(
        "offspring-of-admins",
        "demote_an_issuer",
        "What a cluster admin has issued ends with that role.",
        replaced(access_edits, "endings_of", lambda *_, **__: []),
    ),
    _fix(
        "admin-after-token",
        "add_an_account_twice",
        "Of two runs of user add, only the one that succeeds makes a cluster admin.",
        rewritten(
            users,
            "add",
            (
                "token = issue(",
                'admin and _change(url, account, {"admin": True}, "")\n    token = issue(',
            ),
        ),
    ),
    _fix(
        "reporters",
        "report_and_push",
        "Only the statuses of a rule's reporters count.",
        replaced(required, "is_listed", lambda *_: Listed.YES),
    ),
    _fix(
        "reporter-joins",
        "change_the_rights_of_a_reporter",
        "A success does not begin to count when its reporter gains rights.",
        rewritten(required, "is_listed", ("rights or rights_now", "rights_now")),
    ),
    _fix(
        "reporter-leaves",
        "change_the_rights_of_a_reporter",
        "A failure keeps counting when its reporter loses rights.",
        replaced(required, "is_listed", _is_still_listed),
    ),
    _fix(
        "reporter-removed",
        "change_the_rights_of_a_reporter",
        "A failure keeps counting when a removal takes its reporter out of the rule.",
        rewritten(required, "is_listed", ("existing != names", "False")),
    ),
    _fix(
        "displaced-rights",
        "change_the_rights_of_a_reporter",
        "Many reports with other rights do not displace the status that a rule counts.",
        rewritten(retention, "_latest_of_each_creator", ("status.rights, ", "")),
    ),
    _fix(
        "unknown-reporter",
        "name_a_missing_token",
        "The option --reporter refuses a token that does not exist.",
        replaced(protect_command, "why_unknown", lambda *_: ""),
    ),
    _fix(
        "remote-name",
        "hide_a_branch",
        "A ref such as the tag origin/main counts as a push to main.",
        replaced(protect, "tracked_as", lambda *_: None),
    ),
    _fix(
        "wiki-creation",
        "create_a_wiki_as_a_writer",
        "A writer cannot create the wiki of another's repository.",
        replaced(wiki_edits, "why_reserved", lambda *_: ""),
    ),
    _fix(
        "displaced-status",
        "report_and_push",
        "Many reports by others do not displace the status that a rule counts.",
        replaced(retention, "_latest_of_each_creator", retention.latest),
    ),
    _fix(
        "strict-deletion",
        "delete_and_recreate",
        "A strict rule forbids deleting the ref.",
        replaced(protect._Rules, "_undeletable", lambda *_: ""),
    ),
    _fix(
        "restore-marker",
        "push_the_marker_of_a_restore",
        "Only a restore's own marker lifts an owner's rules.",
        rewritten(Protector, "_by_rules", ("is_restore and owner_rules", "owner_rules")),
        replaced(Protector, "_is_from_backup", _true),
        replaced(protect, "is_being_restored", lambda _: True),
    ),
    _fix(
        "wiki-settings",
        "change_a_repository_with_a_wiki",
        "A wiki follows its repository's visibility, grants and archiving.",
        replaced(wiki_edits, "with_wikis", lambda access, who, patch, follow: (patch, [])),
    ),
    _fix(
        "wiki-transfer",
        "change_a_repository_with_a_wiki",
        "A wiki follows a rename or a transfer.",
        rewritten(wiki_edits, "renamed", ("wiki_of(access, step.previous)", "None")),
    ),
    _fix(
        "wiki-deletion",
        "change_a_repository_with_a_wiki",
        "A wiki follows its repository into the trash.",
        rewritten(wiki_edits, "deleted", ("wiki_of(access, step.previous)", "None")),
    ),
    _fix(
        "audit-account",
        "investigate_a_leak",
        "An audit covers all names of an account.",
        replaced(audit, "owner_names", lambda _, name: (name,)),
    ),
    _fix(
        "audit-repository",
        "investigate_a_leak",
        "An audit covers a repository's settings under all of its names.",
        rewritten(log.Selection, "has", ("(change.repository or change.name)", "change.name")),
    ),
    _fix(
        "access-log",
        "investigate_a_leak",
        "The access log covers all names of an account.",
        replaced(access_routes, "concerns", lambda change, name, *_: log.concerns(change, name)),
    ),
    _fix(
        "left-tokens",
        "investigate_a_leak",
        "A revocation lists what the token has created under its account's former name.",
        rewritten(records, "_is_by", ("renames.get(account, account)", "account")),
    ),
    _fix(
        "restore-owner",
        "restore_after_a_rename",
        "A repository is restored under its owner's present name.",
        replaced(Owners, "owner", lambda _, name: name),
    ),
    _fix(
        "busy-backup",
        "restore_a_busy_cluster",
        "A backup has the rights of a repository that keeps changing.",
        replaced(backup_run, "_was_erased", lambda *_, **__: True),
    ),
    _fix(
        "unconfirmed-protection",
        "restore_unconfirmed_rights",
        "A repository keeps its rules even if the backup is unsure of its rights.",
        rewritten(Rights, "__init__", ("source, self.saved.wanted,", "source, {},")),
    ),
    _fix(
        "rename-during-restore",
        "restore_during_a_rename",
        "A restored repository follows a rename that its owner got meanwhile.",
        replaced(Rights, "follow_renames", lambda *_: ()),
    ),
    _fix(
        "rename-during-edit",
        "edit_during_a_rename",
        "An edit follows a repository that is renamed before the edit is written.",
        rewritten(
            access_edits.AccessEdits,
            "_under_present_names",
            ("except RepositoryAbsent:", "except ():"),
        ),
    ),
    _fix(
        "former-owner-url",
        "restore_after_a_rename",
        "An owner's former name leads to all of its repositories.",
        replaced(AccessState, "detour", lambda *_: ""),
    ),
    _fix(
        "former-name-records",
        "ask_by_a_former_name",
        "Commands show an owner's tokens, rules and members by a former name.",
        *(replaced(each, "followed", lambda name, _: name) for each in (groups, records)),
    ),
    _fix(
        "former-name-trash",
        "undelete_after_a_rename",
        "A repository can be undeleted by its owner's former name.",
        rewritten(repository_names, "_find", ('.endswith(f"/{short}")', " == key")),
    ),
    _fix(
        "former-name-import",
        "export_edit_and_import",
        "An import refuses a file that has a repository under a former name.",
        replaced(transfer, "_check_not_renamed", lambda *_: None),
    ),
    _fix(
        "former-name-successor",
        "hand_over_a_rule",
        "A hand-over to a former name says that the account was renamed.",
        rewritten(Offboarding, "_survey", ("access.present_owner(successor)", "successor")),
    ),
    _fix(
        "mirror-hidden",
        "manage_a_mirror",
        "Only the admins of its repositories see a mirror.",
        replaced(hook_listing, "visible", lambda access, who, name, hook: hook),
    ),
)
FIXES = {fix.name: fix for fix in _FIXES}

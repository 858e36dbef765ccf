"""Bugs that are planted in the node's process. The test must find each of them."""

from msgspec.structs import replace

from api.web.pull_commits import WorkerCommits
from node.access import protect
from node.pulls import people, requirements
from node.service.pulls import merging, reads, requests, writes
from tests.simulation.planted.planting import Mutation, Patch, replaced, rewritten


def _bug(name, step, removes, *patches):
    """The search for the bug favors ``step``."""
    return Mutation(name, "docs/reference/pull-requests.md", removes, patches, scenario=step)


def _counts_if(condition):
    change = ("if seen in case.assessment.equal:", f"if {condition}:")
    return rewritten(requirements, "_flaw", change)


def _in_judge(change):
    return [rewritten(importer, "judge", change) for importer in (reads, merging)]


def _lands_the_head(land):
    async def wrong(self, register, base, head, diffs, order):
        landing = await land(self, register, base, head, diffs, order)
        is_rebase = landing.commit and order.method == "rebase"
        return replace(landing, commit=head) if is_rebase else landing

    return wrong


_BUGS = (
    _bug(
        "stale-approval",
        "add_a_commit",
        "An approval ends when the result changes.",
        _counts_if("True"),
    ),
    _bug(
        "same-head",
        "land_a_part",
        "An approval of the same head ends when the result changes.",
        _counts_if("seen in case.assessment.equal or seen.head == case.head"),
    ),
    _bug(
        "several-bases",
        "cross",
        "A second merge base cannot hide a change.",
        _counts_if(
            "seen in case.assessment.equal or seen == Diff(case.assessment.forks[0], case.head)"
        ),
    ),
    _bug(
        "rebase-ends-approval",
        "amend",
        "An approval survives a clean rebase.",
        _counts_if("seen in case.assessment.equal and seen.head == case.head"),
    ),
    _bug(
        "other-base",
        "change_base",
        "An approval is for one base.",
        rewritten(requirements, "_flaw", ("if approval.base != pull.base:", "if False:")),
    ),
    _bug(
        "pusher-approves",
        "amend",
        "Whoever pushes to an open request cannot approve it.",
        rewritten(
            reads.PullReader,
            "with_pushers",
            ("joined(pull.pushers, found.pushers)", "pull.pushers"),
        ),
    ),
    _bug(
        "updater-is-pusher",
        "update_branch",
        "An update of the branch is no push.",
        rewritten(
            merging.Merges, "update_branch", ("if pull.pushed_oid == pull.head_oid:", "if False:")
        ),
    ),
    _bug(
        "base-changer-approves",
        "change_base",
        "Whoever adds commits by changing the base cannot approve them.",
        rewritten(requests.Requests, "_note_new_base", ("if is_wider", "if False")),
    ),
    _bug(
        "base-without-author",
        "change_base",
        "After a change of the base without the author, one approval is not enough.",
        replaced(requirements, "_missing_author", lambda *_: ""),
    ),
    _bug(
        "former-rights",
        "edit_rights",
        "An approver must have the right at the time of the merge.",
        rewritten(people, "_as_client", (" and not user.disabled", "")),
    ),
    _bug(
        "any-approver",
        "edit_the_rule",
        "Only the rule's approvers count.",
        replaced(people, "is_approver", lambda *_: True),
    ),
    _bug(
        "renamed-is-another",
        "rename_an_account",
        "A renamed account stays the same person.",
        replaced(people, "is_among", lambda _, login, logins: login in logins),
    ),
    _bug(
        "push-ends-veto",
        "veto",
        "A veto outlasts pushes.",
        *_in_judge(('== "changes_requested"', '== "changes_requested" and each.head == case.head')),
    ),
    _bug(
        "dismissal-ignored",
        "dismiss",
        "A dismissed review has no effect.",
        rewritten(requirements, "standing_verdicts", (" if review.dismissal is None", "")),
    ),
    _bug(
        "bypass-skips-review",
        "edit_the_rule",
        "A bypass of the statuses is no exemption from review.",
        *_in_judge(("rule.protection.skip_review", "rule.protection.bypass")),
    ),
    _bug(
        "direct-push",
        "go_around_the_rule",
        "The branch moves only by a merge.",
        replaced(protect._Rules, "_unreviewed", lambda *_: ""),
    ),
    _bug(
        "update-moves-main",
        "update_main",
        "An update of a protected branch is no merge of a request.",
        rewritten(merging.Merges, "_push", ("move.ref if move.is_merge else None", "move.ref")),
    ),
    _bug(
        "rebase-lands-head",
        "merge",
        "Every method gives the same files.",
        Patch(WorkerCommits, "land", _lands_the_head),
    ),
    _bug(
        "form-writes-twice",
        "",
        "A form that is sent twice writes once.",
        replaced(writes, "check_unwritten", lambda *_: None),
    ),
)
BUGS = {bug.name: bug for bug in _BUGS}

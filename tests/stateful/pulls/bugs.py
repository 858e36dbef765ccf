"""Bugs that are planted in the node's process. The test must find each of them."""

from msgspec.structs import replace

from node.records.access.protection import protect
from node.records.access.protection.shown_refs import ShownRefs
from node.records.pulls import building, people, queue, requirements, unanswered
from node.records.pulls.owners.approvals import Owners
from node.service.pulls import merging, reads, requests, reviews, suggestions, writes
from node.service.pulls.approvals import former_bases, pushers
from node.service.pulls.approvals.makers import CredentialMakers
from node.service.pulls.approvals.readings import Readings
from node.service.pulls.proposals import Proposals
from node.service.pulls.queue.intent_checks import IntentChecks
from node.service.workers.pulls.commits import WorkerCommits
from node.service.write import pusher
from tests.simulation.planted.planting import Mutation, Patch, replaced, rewritten


def _bug(name, step, removes, *patches):
    """The search for the bug favors ``step``."""
    return Mutation(name, "docs/reference/pull-requests.md", removes, patches, scenario=step)


def _counts_if(condition):
    change = ("if seen in facts.assessment.equal:", f"if {condition}:")
    return rewritten(requirements, "_flaw", change)


def _in_judge(change):
    return [rewritten(importer, "judge", change) for importer in (reads, merging)]


def _lands_the_head(land):
    async def wrong(self, register, base, head, diffs, order):
        landing = await land(self, register, base, head, diffs, order)
        is_rebase = landing.commit and order.method == "rebase"
        return replace(landing, commit=head) if is_rebase else landing

    return wrong


async def _finds_no_maker(*_):
    return people.Makers((), is_complete=True)


async def _keeps_the_review(_self, _attempt, _pull, review, **_):
    return review


async def _lands_untested(_self, _attempt, _facts, landing, candidate):
    return replace(landing, commit=candidate.commit, pack=b"")


_BUGS = (
    _bug(
        "suggestion-without-pusher",
        "apply_a_suggestion",
        "Whoever applies a suggestion has pushed.",
        rewritten(
            suggestions.Suggestions,
            "apply",
            ("edited.change(head_oid=", "edited.change(pushed_oid=applied.commit, head_oid="),
        ),
    ),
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
        _counts_if("seen in facts.assessment.equal or seen.head == facts.head"),
    ),
    _bug(
        "several-bases",
        "cross",
        "A second merge base cannot hide a change.",
        _counts_if(
            "seen in facts.assessment.equal or seen == Diff(facts.assessment.forks[0], facts.head)"
        ),
    ),
    _bug(
        "rebase-ends-approval",
        "amend",
        "An approval survives a clean rebase.",
        _counts_if("seen in facts.assessment.equal and seen.head == facts.head"),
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
            (
                "joined(pull.pushers, await self.with_makers(register, pushers))",
                "pull.pushers",
            ),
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
        *_in_judge(
            ('== "changes_requested"', '== "changes_requested" and each.head == facts.head')
        ),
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
        rewritten(merging.Merges, "push", ("move.ref if move.is_merge else None", "move.ref")),
    ),
    _bug(
        "rebase-lands-head",
        "merge",
        "Every method gives the same files.",
        Patch(WorkerCommits, "land", _lands_the_head),
    ),
    _bug(
        "unlisted-path",
        "move_a_file",
        "A landing changes only paths that the approved diff has listed.",
        rewritten(requirements, "_flaw", ("if seen in facts.assessment.displaced:", "if False:")),
    ),
    _bug(
        "unread-commits",
        "add_and_remove",
        "Later commits bring nothing unread into the history.",
        rewritten(requirements, "_flaw", ("seen in facts.assessment.outgrown", "False")),
    ),
    _bug(
        "unread-commits-end-squash",
        "add_and_remove",
        "A push that leaves the result alone keeps the approval for a squash.",
        rewritten(requirements, "_flaw", (' and method != "squash"', "")),
    ),
    _bug(
        "new-base-widens-approval",
        "change_the_base_of_a_reader",
        "An approval of a commit does not cover what a new base has added.",
        replaced(reviews.Reviews, "_as_seen", _keeps_the_review),
    ),
    _bug(
        "moved-base-widens-approval",
        "move_the_base_of_a_reader",
        "An approval of a commit does not cover what a move of the base has added.",
        rewritten(former_bases.FormerBases, "narrowed", ('replace(review, fork="")', "review")),
    ),
    _bug(
        "approval-covers-later-push",
        "push_behind_a_reader",
        "An approval that names no commit is of the diff that was shown.",
        replaced(Readings, "last_shown", lambda *_: None),
    ),
    _bug(
        "token-maker-approves",
        "push_with_a_token",
        "A push with a token of the repository is a push by its maker.",
        replaced(CredentialMakers, "of", _finds_no_maker),
    ),
    _bug(
        "revoked-token-has-no-maker",
        "push_with_a_token",
        "The maker of a token stays known when the token is revoked or replaced.",
        rewritten(
            CredentialMakers,
            "of",
            ("joined(*found) or (_UNKNOWN,)", "joined(*found[:-1])"),
        ),
    ),
    _bug(
        "limited-token-approves",
        "approve_with_a_limited_token",
        "A token gives a verdict only if it could move the base.",
        replaced(people, "limit_on", lambda *_: ""),
    ),
    _bug(
        "no-withdrawal",
        "dismiss",
        "A reviewer can withdraw a verdict.",
        rewritten(
            reviews.Reviews,
            "_require_dismisser",
            ("if not self._is_by(attempt, review):", "if True:"),
        ),
    ),
    _bug(
        "merger-is-pusher",
        "promote",
        "Merging approved work into a protected branch is no push.",
        rewritten(pushers.Pushers, "since", (" if each.merged not in reviewed", "")),
    ),
    _bug(
        "tag-hides-branch",
        "tag_before_the_rule",
        "A tag that is older than the rule does not take the branch's name.",
        replaced(ShownRefs, "_is_withheld", lambda *_: False),
    ),
    _bug(
        "branch-only-at-tip",
        "start_develop_again",
        "A protected branch can start at the result of any reviewed merge.",
        rewritten(protect._Rules, "_may_begin", ("self._merges.get(update.new, ())", "()")),
    ),
    _bug(
        "unbuilt-candidate-lands",
        "let_the_cluster_step",
        "A candidate lands only once it has passed.",
        rewritten(queue, "_as_first", ('build.state == "passed"', 'build.state != "failed"')),
        replaced(merging.Merges, "_as_tested", _lands_untested),
    ),
    _bug(
        "later-candidate-fails",
        "fail_behind_another",
        "A failed candidate leaves only once those before it have landed.",
        rewritten(
            queue,
            "next_step",
            ("if place.ahead:", 'if place.ahead and standing.build.state != "failed":'),
        ),
    ),
    _bug(
        "intent-survives-push",
        "interfere_with_an_entry",
        "Another person's push ends an intent, unless the result stays the same.",
        replaced(IntentChecks, "_is_giver", lambda *_: True),
    ),
    _bug(
        "owners-ignored",
        "avoid_the_owner",
        "Each changed path needs the approval of one of its owners.",
        replaced(Owners, "_stands_for", lambda *_: True),
    ),
    _bug(
        "exemption-covers-others",
        "use_the_owners_request",
        "A path's only owner is exempt only for their own commits.",
        replaced(requirements, "_sole_author", lambda _access, facts, _merger: facts.pull.author),
    ),
    _bug(
        "client-writes-candidate",
        "write_a_candidate",
        "Only the cluster writes a candidate.",
        replaced(pusher, "refusal_of", lambda *_, **__: ""),
    ),
    _bug(
        "release-survives-push",
        "offer_a_proposal",
        "A release for building does not carry over to a later push.",
        replaced(reads, "is_held", lambda pull: bool(pull.proposal and not pull.proposal.released)),
    ),
    _bug(
        "proposal-written-twice",
        "offer_a_proposal",
        "A late copy of a push to a proposal writes nothing (D2).",
        rewritten(Proposals, "push", ("request.arrival and request.arrival.from_git", "False")),
    ),
    _bug(
        "clone-gets-candidate",
        "offer_a_proposal",
        "A clone gets no candidate that contains a proposal.",
        replaced(building, "is_builder", lambda *_: True),
    ),
    _bug(
        "imported-verdict",
        "import_a_proposal",
        "No imported verdict counts.",
        rewritten(requirements, "standing_verdicts", ("in pull.reviews", "in pull.all_reviews")),
    ),
    _bug(
        "importer-approves",
        "import_a_proposal",
        "Whoever has imported a pull request cannot approve it.",
        rewritten(people, "disqualification", ("pull.importers", "()")),
    ),
    _bug(
        "namesake-approves",
        "import_a_proposal",
        "An account with the name of an unmapped pusher cannot approve.",
        rewritten(people, "disqualification", ("login, namesakes", "login, ()")),
    ),
    _bug(
        "unmapped-approves",
        "import_a_proposal",
        "An unmapped pusher could be any approver, so one more must approve.",
        replaced(people, "has_unmapped_contributor", lambda _: False),
    ),
    _bug(
        "form-writes-twice",
        "",
        "A form that is sent twice writes once.",
        replaced(writes, "check_unwritten", lambda *_: None),
    ),
    _bug(
        "mark-ends-unseen",
        "mark_as_done",
        "A mark ends only what its page has shown.",
        replaced(unanswered, "fingerprint", lambda _: "seen"),
    ),
)
BUGS = {bug.name: bug for bug in _BUGS}

"""The table of who is told, and whom a pull request is then waiting for."""

import dataclasses

import pytest
from msgspec.structs import replace

from node.protocol.model.ids import RepoId
from node.protocol.queries import PullQuery
from node.records.pulls import attention, inbox, unanswered
from node.records.pulls.attention import Reason, Remark
from node.records.pulls.edits import Edited
from node.records.pulls.mentions import mentioned_names
from node.records.pulls.records import Comment, Departure, Dismissal, Pull, Review
from node.records.pulls.unanswered import Facts, Names
from tests.support.values.access import access, group, user

WEB = RepoId("acme/web")
PEOPLE = ("ada", "bob", "carol", "dave", "eve")
RECORDS = {
    **{name: user(name) for name in PEOPLE},
    "acme": group(ada="write", bob="write", carol="write", dave="read"),
    "backend": group(bob="write", carol="write", dave="write", eve="write"),
}
"""Eve may not read the repository."""


class Story:
    """A pull request of Bob's. Each step checks that whoever is told is then waited for."""

    def __init__(self, body=""):
        self.access = access(RECORDS)
        self.edited = Edited(Pull(1, "bob", "Add", "topic", "main", "1" * 40, "0" * 40, 1, 1))
        self.remarks = [Remark.of_description(self.pull, mentioned_names(body))]
        self.failed_ms = None

    @property
    def pull(self):
        return self.edited.pull

    def unanswered(self):
        outdated = unanswered.passed_verdicts(self.access, self.pull, self.pull.head_oid)
        facts = Facts(self.pull, self.remarks, outdated, self.failed_ms)
        return unanswered.unanswered(self.access, facts)

    @property
    def waiting(self):
        found = self.unanswered()
        notices = {name: found.notice_for(Names.of(self.access, name)) for name in PEOPLE[:-1]}
        return {name: notice.reason for name, notice in notices.items() if notice}

    def told(self, notices):
        reached = attention.told(self.access, WEB, self.pull, notices)
        assert reached.keys() <= self.waiting.keys()
        return {name: notice.reason for name, notice in reached.items()}

    def _write(self, identifier, author, body, kind, **more):
        comment = Comment(identifier, author, body, 1, 1, kind, **more)
        self.remarks.append(Remark.of(comment, mentioned_names(body)))

    def comment(self, author, body="Well", reply_to=None):
        identifier = self.edited.new_id()
        kind = "line" if reply_to else "conversation"
        self._write(identifier, author, body, kind, reply_to=reply_to)
        return self.told(attention.of_text(self.pull, self.remarks, identifier))

    def review(self, author, verdict, *lines):
        number = self.edited.new_id()
        self.edited.add_review(Review(number, author, verdict, "main", self.pull.head_oid, "f", 1))
        self.edited.change(reviewers=tuple(set(self.pull.reviewers) - {author}))
        for body in lines:
            self._write(self.edited.new_id(), author, body, "line", review=number)
        return self.told(attention.of_text(self.pull, self.remarks, number))

    def push(self, digit):
        self.edited.change(head_oid=digit * 40)

    def done(self, login, at_ms=1):
        self.edited.pull = unanswered.marked_as_done(self.access, self.pull, login, at_ms)


def test_a_review_is_one_notice_for_each_person():
    story = Story()
    told = story.review(
        "carol", "changes_requested", "@bob why?", "@dave @eve @carol @acme @nobody"
    )
    assert told == {"bob": Reason.VETOED, "dave": Reason.MENTIONED, "ada": Reason.GROUP_MENTIONED}
    assert story.waiting == told
    comment = story.remarks[-1].id
    assert attention.of_text(story.pull, story.remarks, comment) == []


def test_an_answer_passes_the_turn_to_the_writers_of_its_thread():
    story = Story()
    story.review("carol", "commented", "Why?")
    thread = story.remarks[-1].id
    story.review("ada", "commented", "Elsewhere")
    assert story.comment("bob", reply_to=thread) == {"carol": Reason.ANSWERED}
    assert story.waiting == {"carol": Reason.ANSWERED}
    assert story.comment("carol", reply_to=thread) == {"bob": Reason.ANSWERED}
    assert story.waiting == {"bob": Reason.ANSWERED}


def test_a_veto_is_answered_in_the_conversation_but_an_approval_is_not():
    story = Story()
    story.review("carol", "changes_requested")
    story.review("ada", "approved")
    assert story.comment("bob") == {"carol": Reason.ANSWERED}
    assert story.comment("dave") == {"bob": Reason.ANSWERED, "carol": Reason.ANSWERED}


def test_a_push_answers_a_veto_until_its_reviewer_has_seen_the_head():
    story = Story()
    story.review("carol", "changes_requested")
    story.push("2")
    assert story.waiting == {"carol": Reason.PUSHED_AFTER_VETO}
    story.review("carol", "commented")
    assert story.waiting == {"bob": Reason.COMMENTED}
    story.push("3")
    story.review("carol", "approved")
    assert story.waiting == {"bob": Reason.APPROVED}
    story.push("4")
    assert story.waiting == {"carol": Reason.APPROVAL_OUTDATED}


def test_a_veto_that_was_replaced_or_dismissed_is_no_reason():
    story = Story()
    story.review("carol", "changes_requested")
    story.review("carol", "approved")
    assert story.waiting == {"bob": Reason.APPROVED}
    story.edited.replace_review(replace(story.pull.reviews[-1], dismissal=Dismissal("ada", 1, 9)))
    assert story.waiting == {"bob": Reason.COMMENTED}


def test_asking_again_answers_a_review():
    story = Story()
    story.review("carol", "changes_requested")
    story.edited.change(reviewers=("carol",))
    assert story.waiting == {"carol": Reason.REQUESTED}


def test_a_request_to_a_group_reaches_its_readers_but_not_the_author():
    story = Story()
    story.edited.change(reviewer_groups=("backend",))
    told = story.told(attention.of_request("backend", "ada", is_group=True))
    assert told == story.waiting == dict.fromkeys(("carol", "dave"), Reason.GROUP_REQUESTED)

    story.done("dave")
    assert story.waiting.keys() == {"carol"}
    for groups in ((), ("backend",)):
        story.edited.change(reviewer_groups=groups)
        story.edited.pull = unanswered.without_ended_requests(story.pull)
    assert story.waiting == told


def test_a_failure_and_an_ended_merge_last_until_they_are_marked_as_done():
    story = Story()
    story.failed_ms = 5
    assert story.told(attention.of_failed_status(story.pull)) == {"bob": Reason.STATUS_FAILED}
    story.comment("bob")
    assert story.waiting == {"bob": Reason.STATUS_FAILED}
    story.done("bob", 5)
    assert story.waiting == {}

    story.edited.change(departures=(Departure(1, "ada", "conflict", 6, has_ended=True),))
    told = story.told(attention.of_ended_merge(story.pull, "ada"))
    assert told == story.waiting == dict.fromkeys(("ada", "bob"), Reason.MERGE_ENDED)
    story.done("ada", 6)
    assert story.waiting.keys() == {"bob"}
    story.edited.change(departures=(Departure(2, "ada", "cancelled", 7, True, by="bob"),))
    assert story.waiting.keys() == {"ada"}


def test_a_mark_ends_every_notice_until_something_new_happens():
    story = Story("For @carol")
    assert story.waiting == {"carol": Reason.MENTIONED}
    story.review("carol", "changes_requested")
    story.push("2")
    story.comment("bob", "@carol")
    story.edited.change(reviewers=("carol",))
    story.done("carol")
    assert story.waiting == {"bob": Reason.DECLINED}
    assert story.pull.reviewers == ()
    assert story.comment("bob") == {"carol": Reason.ANSWERED}
    story.done("carol")
    story.push("3")
    assert story.waiting == {"carol": Reason.PUSHED_AFTER_VETO}
    assert len(story.pull.done) == 1


def test_a_renamed_account_keeps_its_notices_and_its_answers():
    story = Story()
    story.comment("bob", "@caro")
    story.access = access(RECORDS | {"caro": {"kind": "removed", "renamed_to": "carol"}})
    assert story.waiting == {"carol": Reason.MENTIONED}
    story.comment("carol")
    assert story.waiting == {"bob": Reason.ANSWERED}


@pytest.mark.parametrize(("for_guest", "names"), [(False, ["carol", "dave"]), (True, ["carol"])])
def test_a_guest_does_not_learn_whether_a_mentioned_account_exists(for_guest, names):
    story = Story("@dave @nobody")
    story.edited.change(reviewers=("carol",))
    state = access(RECORDS | {WEB: {"public": True}})
    awaited = inbox.awaited(state, WEB, story.unanswered(), 5, for_guest=for_guest)
    assert [each.name for each in awaited] == names


def test_a_reply_has_only_the_reasons_that_the_level_allows():
    story = Story()
    known = inbox.Known(inbox.listed(story.access, story.pull), story.unanswered())
    query = PullQuery("bob", "bob", "bob", 0)
    for level, reasons in ((9, []), (10, [Reason.NOBODY_ASKED])):
        found = inbox.reported(
            dataclasses.replace(story.access, level=level), query, [(WEB, known)]
        )
        assert [each.notice.reason for each in found.waiting] == reasons
        assert len(found.authored[0].pull.awaited) == len(reasons)


def test_a_close_is_told_and_leaves_nobody_waiting():
    story = Story("@dave")
    story.edited.change(state="merged")
    assert story.waiting == {}
    for by, told in (("ada", {"bob"}), ("bob", set())):
        notices = attention.of_close(story.pull, by, is_merged=True)
        assert attention.told(story.access, WEB, story.pull, notices).keys() == told

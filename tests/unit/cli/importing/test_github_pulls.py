"""GitHub's pull requests are read completely, and with few requests."""

from email.utils import formatdate
from itertools import batched

import msgspec
import pytest

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import GITHUB, Host
from node.cli.importing.pulls.github import GithubPulls, comment_lists
from node.cli.importing.pulls.model import GHOST, Lines, Person, SourceDismissal, SourcePull
from node.records.pulls.records import WHOLE_FILE
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.github.pulls import ADA, BASE, BOB, HEAD, HUNK, FakePulls
from tests.support.fakes.github.rest import NOT_FOUND, START_S, ms_at, time_at, user
from tests.support.fakes.source_host import Waits
from tests.support.github import validate_part

WEB = "/api/v3/repos/acme/web"
MERGE = "d" * 40


class Github(FakePulls):
    def __init__(self, server):
        super().__init__()
        self.server = server
        self.refusals = {}
        self.waits = Waits()
        host = Host(GITHUB, server.url, f"{server.url}/api/v3", "acme")
        self.source = GithubPulls(SourceApi("secret", Recorder(), self.waits), host, self.path)
        server.otherwise = self._answer

    def _answer(self, asked):
        waiting = self.refusals.get(asked.path.partition("?")[0])
        return waiting.pop() if waiting else self.answer(asked) or NOT_FOUND

    def read(self, since_ms=0):
        self.server.asked.clear()
        batches = batched(self.source.listing(since_ms), self.source.read_at_once, strict=False)
        return {each.number: each for batch in batches for each in self.source.read(batch)}

    def stamps(self, since_ms=0):
        return {each.number: each.stamp for each in self.source.listing(since_ms)}

    @property
    def paths(self):
        return [each.path.partition("?")[0].removeprefix(WEB) for each in self.server.asked]


@pytest.fixture
def github():
    with answering(Server()) as server:
        yield Github(server)


def test_a_merged_pull_request_keeps_its_texts_people_times_and_commits(github):
    github.merge(github.open(7, body="Fixes #3\r\n"), MERGE)
    assert github.read()[7] == SourcePull(
        number=7,
        author=Person("ada", 1),
        title="Change 7",
        body="Fixes #3\r\n",
        state="merged",
        created_ms=ms_at(1),
        updated_ms=ms_at(2),
        closed_ms=ms_at(2),
        base="main",
        branch="topic",
        head_oid=HEAD,
        base_oid=BASE,
        merge_commit=MERGE,
        merged_by=Person("bob", 2),
        pushers=[],
        reviews=[],
        comments=[],
    )


def test_a_draft_stays_open_and_the_commit_of_a_trial_merge_is_no_outcome(github):
    github.open(1, draft=True, merge_commit_sha=MERGE)
    github.close(github.open(2, merge_commit_sha=MERGE))
    found = [(each.state, each.draft, each.merge_commit) for each in github.read().values()]
    assert found == [("open", True, ""), ("closed", False, "")]


@pytest.mark.parametrize(("fork", "path"), [(1, ""), (2, "eve/fork"), (None, "")])
def test_a_branch_of_a_fork_is_not_taken_for_the_repositorys_own(github, fork, path):
    github.open(1, fork=fork)
    found = github.read()[1]
    assert (found.is_from_fork, found.fork_path) == (fork != 1, path)


def test_the_authors_and_committers_of_all_commits_count_as_pushers(github):
    github.open(1).commits = [(ADA, None)] * 100 + [(None, BOB)]
    assert github.read()[1].pushers == [Person("ada", 1), Person("bob", 2)]


@pytest.mark.parametrize(
    ("account", "person"),
    [
        (None, GHOST),
        (user("ghost", 10137), GHOST),
        (user("renovate[bot]", 5, "Bot"), Person("renovate[bot]")),
        (user("bob", 6, "Mannequin"), Person("bob")),
    ],
)
def test_only_a_user_can_be_mapped_to_an_account(github, account, person):
    pull = github.open(1, user=account)
    github.comment(pull, user=account)
    github.review(pull, "APPROVED", user=account)
    github.merge(pull, MERGE, by=account)
    found = github.read()[1]
    authors = {found.author, found.merged_by, found.comments[0].author, found.reviews[0].author}
    assert authors == {person}


@pytest.mark.parametrize(
    ("fields", "side", "line", "start_line"),
    [
        ({"line": 40}, "RIGHT", 22, None),
        ({"side": "LEFT", "original_line": 11}, "LEFT", 11, None),
        ({"original_start_line": 20, "start_side": "RIGHT"}, "RIGHT", 22, 20),
        ({"original_start_line": 11, "start_side": "LEFT"}, "RIGHT", 22, 21),
        ({"original_start_line": 3, "start_side": "LEFT"}, "RIGHT", 22, None),
        ({"original_line": None}, "RIGHT", 22, None),
        ({"original_line": None, "diff_hunk": "@@ -5 +9 @@\n a\r\n\n-b\f"}, "LEFT", 7, None),
        ({"original_line": None, "diff_hunk": "@@ -1 +1 @@\n-a\n\\ No\n+b"}, "RIGHT", 1, None),
    ],
)
def test_a_comment_keeps_the_lines_that_it_was_written_on(github, fields, side, line, start_line):
    github.comment_on_line(github.open(1), **fields)
    hunk = fields.get("diff_hunk", HUNK)
    assert github.read()[1].comments[0].lines == Lines(
        path="total.py", side=side, line=line, start_line=start_line, head=HEAD, hunk=hunk
    )


@pytest.mark.parametrize("fields", [{"subject_type": "file"}, {"original_line": None}])
def test_a_comment_without_a_line_is_about_the_whole_file(github, fields):
    github.comment_on_line(github.open(1), diff_hunk="", **fields)
    assert github.read()[1].comments[0].lines.line == WHOLE_FILE


def test_a_thread_keeps_its_review_its_replies_and_who_has_resolved_it(github):
    pull = github.open(1)
    review = github.review(pull, "CHANGES_REQUESTED", "See below")["id"]
    first = github.comment_on_line(pull, pull_request_review_id=review)["id"]
    github.comment_on_line(pull, "Done", in_reply_to_id=first)
    pull.resolvers[first] = ADA
    found = [(each.review, each.reply_to, each.resolved_by) for each in github.read()[1].comments]
    assert found == [(review, None, Person("ada", 1)), (None, first, None)]


def test_a_dismissed_review_keeps_its_verdict(github):
    pull = github.open(1)
    github.dismiss(pull, github.review(pull, "CHANGES_REQUESTED"), "Fixed")
    github.dismiss(pull, github.review(pull, "APPROVED", commit_id=None), None)
    github.review(pull, "COMMENTED")
    ada = Person("ada", 1)
    assert [(each.verdict, each.head, each.dismissal) for each in github.read()[1].reviews] == [
        ("changes_requested", HEAD, SourceDismissal(by=ada, at_ms=ms_at(3), reason="Fixed")),
        ("approved", "", SourceDismissal(by=ada, at_ms=ms_at(5), reason="")),
        ("commented", HEAD, None),
    ]


def test_a_pending_review_stays_behind_with_its_comments(github):
    pull = github.open(1)
    review = github.review(pull, "PENDING", "Private")
    github.comment_on_line(pull, "Private", pull_request_review_id=review["id"])
    assert b"Private" not in msgspec.json.encode(github.read()[1])


def test_long_lists_of_reviews_and_threads_are_read_to_their_ends(github):
    pull = github.open(1)
    for _ in range(130):
        pull.resolvers[github.comment_on_line(pull)["id"]] = ADA
    reviews = [github.review(pull, "APPROVED") for _ in range(101)]
    github.dismiss(pull, reviews[-1], "Too many")
    found = github.read()[1]
    assert [each.id for each in found.reviews] == [each["id"] for each in reviews]
    assert [each.id for each in found.reviews if each.dismissal] == [reviews[-1]["id"]]
    assert [each.id for each in found.comments if each.resolved_by] == list(pull.resolvers)


def test_each_uploaded_file_is_counted_once(github):
    picture = "![](https://github.com/user-attachments/assets/0a1b-2c3d)"
    pull = github.open(1, body=f"{picture} https://github.com/acme/web/pull/2/files")
    github.comment(pull, f"{picture} https://github.com/acme/web/files/12/log.txt")
    github.review(pull, "COMMENTED", "https://user-images.githubusercontent.com/1/2-3a.png")
    assert github.read()[1].attachments == 3


def test_the_review_requests_of_open_pull_requests_are_counted(github):
    asked = {"requested_reviewers": [{"login": "bob"}], "requested_teams": [{"slug": "devs"}]}
    github.open(1, **asked)
    github.open(2, state="closed", **asked)
    found = github.read()
    assert (found[1].review_requests, found[2].review_requests) == (2, 0)


def test_a_hundred_pull_requests_cost_less_than_a_dozen_requests(github):
    github.pages_max = 1
    for number in range(1, 101):
        pull = github.open(number)
        github.comment(pull, str(number))
        github.comment_on_line(pull, str(-number))
        github.comment_on_issue(1000 + number)
    texts = {
        number: [each.body for each in pull.comments] for number, pull in github.read().items()
    }
    assert texts == {number: [str(number), str(-number)] for number in range(1, 101)}
    assert len(github.paths) == 9


def test_more_than_a_page_of_comments_may_have_the_same_time(github):
    pull = github.open(1)
    for _ in range(250):
        github.comment(pull, updated_at=time_at(1))
    assert len(github.read()[1].comments) == 250
    assert "/issues/1/comments" not in github.paths


def test_comments_that_do_not_fit_into_memory_are_read_with_their_pull_request(github, monkeypatch):
    monkeypatch.setattr(comment_lists, "KEPT_MAX", 1)
    pull = github.open(1)
    github.comment(pull, "One")
    github.comment(pull, "Two")
    assert [each.body for each in github.read()[1].comments] == ["One", "Two"]
    assert "/issues/1/comments" in github.paths


def test_if_the_repositorys_list_times_out_only_an_update_fails(github):
    github.comment_on_line(github.open(1))
    github.refusals[f"{WEB}/pulls/comments"] = [(502, {}, {})] * 100
    assert len(github.read()[1].comments) == 1
    with pytest.raises(CommandError, match="HTTP 502"):
        github.read(ms_at(1))


def test_both_rate_limits_are_waited_out(github):
    github.comment(github.open(1))
    spent = {"errors": [{"type": "RATE_LIMITED"}]}
    github.refusals["/api/graphql"] = [(200, spent, {"Retry-After": "900"})]
    github.refusals[f"{WEB}/issues/comments"] = [(403, {}, {"Retry-After": "60"})]
    assert len(github.read()[1].comments) == 1
    assert github.waits.seconds == [60, 900]


def test_an_update_without_news_costs_three_requests(github):
    for number in range(1, 151):
        github.comment(github.open(number))
    assert github.read(ms_at(github.now_s + 2)) == {}
    assert len(github.paths) == 3


def test_an_update_brings_the_earlier_comments_of_what_has_changed(github):
    old = github.open(1)
    github.comment(old, "Earlier")
    github.open(2)
    github.now_s = 100
    github.comment(old, "Later")
    (found,) = github.read(ms_at(100)).values()
    assert [each.body for each in found.comments] == ["Earlier", "Later"]


def test_an_update_notices_an_edit_that_leaves_the_pull_requests_time_alone(github):
    comment = github.comment_on_line(github.open(1))
    before = github.stamps()
    assert github.stamps(ms_at(2)) == before
    comment |= {"body": "Edited", "updated_at": time_at(100)}
    assert github.stamps(ms_at(50))[1] != before[1]
    assert github.read(ms_at(50))[1].comments[0].body == "Edited"


def test_what_changes_during_a_listing_is_read_again_by_the_next(github, monkeypatch):
    date = formatdate(START_S + 10, usegmt=True)
    monkeypatch.setattr("http.server.BaseHTTPRequestHandler.date_time_string", lambda _: date)
    github.open(1, updated_at=time_at(500))
    (entry,) = github.source.listing(0)
    assert entry.stamp == ""
    assert entry.updated_ms < ms_at(10)


def test_a_pull_request_that_has_vanished_is_omitted(github):
    github.open(1)
    github.open(2)
    entries = list(github.source.listing(0))
    del github.pulls[1]
    assert [each.number for each in github.source.read(entries)] == [2]


def test_what_graphql_hides_is_not_taken_for_nothing(github):
    github.open(1)
    hidden = {"data": {"nodes": [None]}, "errors": [{"type": "FORBIDDEN", "message": "No access"}]}
    github.refusals["/api/graphql"] = [(200, hidden, {})]
    with pytest.raises(CommandError, match="No access"):
        github.read()


@pytest.mark.slow
def test_the_fakes_answers_fit_githubs_schemas():
    github = FakePulls()
    pull = github.open(1)
    github.merge(pull, MERGE)
    github.dismiss(pull, github.review(pull, "APPROVED"), None)
    reply = {"in_reply_to_id": 1, "original_start_line": 20, "start_side": "LEFT", "line": 22}
    validate_part("PullRequestSimple", pull.listed)
    validate_part("IssueComment", github.comment(pull))
    validate_part("PullRequestReviewComment", github.comment_on_line(pull, **reply))
    validate_part("PullRequestReview", pull.reviews)
    validate_part("ReviewDismissedIssueEvent", pull.dismissals)

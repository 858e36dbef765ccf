"""Gitea's lists and discussions, with the quirks that a real one has shown."""

import json
import threading
from datetime import UTC, datetime
from urllib.parse import parse_qsl, urlsplit

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.progress import Silent
from node.cli.importing.hosts.api import TRIES, SourceApi
from node.cli.importing.hosts.gitea_pages import Pages
from node.cli.importing.pulls.gitea.answers import Event, LineComment, Review, User, person
from node.cli.importing.pulls.gitea.discussion import Discussion
from tests.support.fakes.canned_server import Server, answering

ADA = User(2, "ada")
BOB = User(3, "bob")
THEN = datetime(2020, 1, 1, tzinfo=UTC)
TIMES = {"created_at": THEN, "updated_at": THEN}


def review(id_, state="COMMENT", **fields):
    usual = {"user": BOB, "commit_id": "head", "submitted_at": THEN}
    return Review(id=id_, state=state, **usual | fields)


def on_line(id_, **fields):
    usual = {"user": BOB, "body": "", "path": "file", "position": 5, "commit_id": "blamed"}
    return LineComment(id=id_, **usual | TIMES | fields)


def event(id_, kind, **fields):
    return Event(id=id_, type=kind, **{"user": BOB} | TIMES | fields)


def discussion(reviews, comments=None, events=()):
    return Discussion(reviews, comments or {}, events, lambda user, _: person(user))


def test_comments_on_one_line_form_a_thread_until_the_line_changes():
    comments = {
        1: [on_line(3, user=ADA), on_line(1, resolver=ADA)],
        2: [on_line(4), on_line(5, position=0, original_position=5)],
        3: [on_line(7, commit_id="rewritten")],
    }
    sendings = [event(id_, "review", review_id=of) for id_, of in ((2, 1), (6, 2), (8, 3))]
    found = discussion([review(1), review(2), review(3)], comments, sendings).comments()
    assert [each.reply_to for each in found] == [None, 1, 1, None, None]
    assert [each.review for each in found] == [1, None, 2, 2, 3]
    assert [each.lines.side for each in found] == ["RIGHT", "RIGHT", "RIGHT", "LEFT", "RIGHT"]
    assert found[0].resolved_by == person(ADA)


def test_a_comment_belongs_to_the_head_before_a_push_that_came_while_it_was_pending():
    events = [
        event(1, "pull_push", body=json.dumps({"commit_ids": ["root", "former"]})),
        event(3, "pull_push", body=json.dumps({"commit_ids": ["head"]})),
        event(5, "review", review_id=1),
    ]
    found = discussion([review(1)], {1: [on_line(2), on_line(4, position=9)]}, events).comments()
    assert [each.lines.head for each in found] == ["former", "head"]


def test_a_review_has_its_edited_text_and_is_dismissed_only_by_an_event():
    reviews = [review(id_, "APPROVED", body="Sent", dismissed=True) for id_ in (1, 2)]
    events = [
        event(1, "review", review_id=1, body="Edited"),
        event(2, "dismiss_review", review_id=2, body="Too early"),
    ]
    replaced, dismissed = discussion(reviews, events=events).reviews()
    assert (replaced.body, replaced.dismissal) == ("Edited", None)
    assert dismissed.dismissal.reason == "Too early"


def test_a_pending_review_stays_behind_unless_a_migration_has_made_it_so():
    reviews = [
        review(1, "PENDING", body="Unsent"),
        review(2, "PENDING", body="Migrated", commit_id=""),
        review(3, "REQUEST_REVIEW", user=ADA),
    ]
    found = discussion(reviews)
    assert [each.body for each in found.reviews()] == ["Migrated"]


def test_a_request_for_a_review_counts_until_it_is_answered():
    asked = [review(id_, "REQUEST_REVIEW", user=user) for id_, user in enumerate((ADA, BOB, None))]
    assert discussion(asked).request_count() == 3
    assert discussion([*asked, review(3), review(4, "PENDING", user=ADA)]).request_count() == 2


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(SourceApi, "pause", lambda *_: None)
    with answering(Server()) as running:
        running.answer("GET /settings/api", 200, {"max_response_items": 2})
        yield running


@pytest.fixture
def api():
    return SourceApi("", Silent(), threading.Event())


def serve(server, items):
    def page(asked):
        query = {name: int(value) for name, value in parse_qsl(urlsplit(asked.path).query)}
        found = items[(query["page"] - 1) * query["limit"] :][: query["limit"]]
        return (500, {}, {}) if "bad" in found else (200, found, {"X-Total-Count": str(len(items))})

    server.otherwise = page


def test_a_deletion_between_two_pages_hides_no_other_item(server, api):
    items = list(range(7))
    serve(server, items)
    seen = set()
    for item in Pages(api, server.url).items(f"{server.url}/list?", int, "numbers"):
        seen.add(item)
        if item == 3 and len(items) == 7:
            del items[:3]
    assert seen == set(range(7))


def test_an_item_that_breaks_its_page_is_reported_after_all_others(server, api):
    serve(server, [0, "bad", 2, None, 4])
    seen = []
    with pytest.raises(CommandError, match="fails to show 2 items"):
        seen += Pages(api, server.url).items(f"{server.url}/list?", int, "numbers")
    assert seen == [0, 2, 4]


def test_a_rate_limit_is_waited_out_for_as_long_as_other_requests_get_through(server, api):
    limits = [(429, {}, {"Retry-After": "1"})] * (2 * TRIES)
    server.otherwise = lambda _: limits.pop() if limits else (200, [], {})
    api.pause = lambda *_: api.get(f"{server.url}/settings/api")
    assert api.get(f"{server.url}/list").status == 200
    assert not limits

"""A webhook may not wait for an event that occurs but is never sent."""

import pytest

from api.github.settings import hook_events
from api.problems import Problem

EVENTS = ["push", "pull_request_review_thread"]


def test_an_unsent_event_is_refused_unless_the_hook_has_already_stored_it():
    hook_events.check(EVENTS, stored=EVENTS)
    with pytest.raises(Problem) as refused:
        hook_events.check(EVENTS, stored=["push"])
    assert "does not send 'pull_request_review_thread'" in refused.value.detail

"""Webhooks for automatic merges. githubkit validates the bodies against GitHub's schemas."""

import pytest
from githubkit.webhooks import parse

from tests.integration.hooks.test_requests import _short_pauses, watched  # noqa: F401
from tests.support.merge_queue import STRICT, Queue

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries")]

ACTIONS = ["auto_merge_enabled", "enqueued", "dequeued", "auto_merge_disabled"]


async def test_hooks_learn_why_an_entry_has_left_the_queue(tmp_path):
    async with watched(tmp_path) as (t, hooks):
        await t.protect(**STRICT)
        queue = Queue(t)
        number = await queue.ready("topic")
        await hooks.add("github", events=["pull_request"])
        await hooks.add("own", None, ["pull_request"])
        await queue.ask(number)
        candidate = await queue.candidate(number)
        await hooks.settle()
        await queue.report(candidate.commit, "failure")
        await queue.ended(number)
        await hooks.settle()

        for posted in hooks.posts("github"):
            parse("pull_request", posted.body)
        assert [action for action, _ in hooks.actions("github")] == ACTIONS
        enabled, _, dequeued, disabled = hooks.bodies("github")
        assert enabled["pull_request"]["auto_merge"]["merge_method"] == "squash"
        assert dequeued["reason"] == "CI_FAILURE"
        assert disabled["reason"] == "the candidate failed a required status"
        assert disabled["pull_request"]["auto_merge"] is None
        reasons = [each["data"].get("reason") for each in hooks.bodies("own")]
        assert reasons == [None, None, "failed", "failed"]

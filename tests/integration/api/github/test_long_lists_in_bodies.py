"""A list that is far beyond its limit is refused before the node works on its items."""

from unittest.mock import patch

from api.github.pulls.comments import OnLine
from tests.support.pulls import team


async def test_too_many_comments_or_reviewers_are_refused_at_once(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        comment = {"path": "topic", "line": 1, "body": "Why?"}
        with patch.object(OnLine, "line_comment") as converted:
            refusal = await t.review(number, "COMMENT", status=422, comments=[comment] * 101)
        assert "100" in refusal["message"]
        converted.assert_not_called()
        await t.review(number, "COMMENT", comments=[comment] * 100)

        for method in ("POST", "DELETE"):
            body = {"reviewers": ["carol"] * 10_000}
            await t.bob(method, f"pulls/{number}/requested_reviewers", body, 413)

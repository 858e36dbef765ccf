"""``verify`` distinguishes replicas that lag briefly under load from replicas that are stuck or
have diverged."""

import pytest

from node.cli.diagnose import verify
from tests.support.fakes.canned_server import Server, answering


@pytest.mark.parametrize(
    ("answers", "agree"),
    [
        pytest.param(["5a 4a 4a", "7a 6a 5a"], True, id="following"),
        pytest.param(["5a 5a 4a", "7a 7a 4a"], False, id="stuck"),
        pytest.param(["5a 4a 4b", "5a 5a 5a"], False, id="diverged"),
        pytest.param(["5a 5a -", "5a 5a 5a"], False, id="offline"),
        pytest.param(["5a - 5a", "5a 5a 5a"], True, id="busy"),
    ],
)
def test_verify_requires_replicas_to_reach_the_highest_version_seen_in_the_first_poll(
    answers, agree, monkeypatch
):
    def answer(_):
        digests = answers[min(len(server.asked), len(answers)) - 1].split()
        versions = [(None if digest == "-" else int(digest[0]), digest) for digest in digests]
        replicas = [
            {"node_id": node, "version": at, "applied": at, "digest": digest}
            for node, (at, digest) in enumerate(versions)
        ]
        return 200, {"replicas": replicas}, {}

    if not agree:
        monkeypatch.setattr(verify, "CATCH_UP_S", 0.1)
    with answering(Server(otherwise=answer)) as server:
        assert [each["agree"] for each in verify._compare(server.url, ["acme/web"], {0, 1})] == [
            agree
        ]

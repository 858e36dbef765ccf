"""Commands recognize what nodes say only in sentences, and a user's text cannot mislead them."""

from unittest.mock import Mock

import pytest

from api.git.report_status import unknown_notice
from node.cli.client import nodes
from node.cli.client.errors import Exit
from node.cli.client.rest import NodeAnswer
from node.cli.client.sending.push_report import PushFailed
from node.cli.command.cluster import removal
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.reasons import Reason


@pytest.mark.parametrize(
    ("reason", "code", "path"),
    [
        (
            unknown_notice(Outcome(OutcomeKind.UNKNOWN, "t1", reason="why"), "http://a/git"),
            Exit.UNKNOWN,
            "/transactions/t1",
        ),
        (
            unknown_notice(Outcome(OutcomeKind.UNKNOWN, "", reason="see a/transactions/b"), ""),
            Exit.UNKNOWN,
            None,
        ),
        ("quorum not reached (1/2): node-2 no answer", Exit.UNAVAILABLE, None),
        (
            "no majority promised this node the repository (1/2); nothing was sent",
            Exit.UNAVAILABLE,
            None,
        ),
        ("declined: outcome unknown, transaction t1; nothing was sent", Exit.FAILED, None),
    ],
)
def test_only_the_nodes_own_words_determine_the_outcome_of_a_push(reason, code, path):
    failed = PushFailed("refs/heads/main", reason)
    assert failed.code == code
    assert failed.transaction_path == path


def test_a_removal_is_repeated_until_the_node_has_checked_every_repository(monkeypatch):
    partly = NodeAnswer(409, {"detail": Reason.PARTLY_CHECKED.sentence("node-4", "acme/web")})
    monkeypatch.setattr(
        nodes, "request", Mock(side_effect=[partly, partly, NodeAnswer(200, {"version": 7})])
    )
    assert removal._removed("", "node-4", Mock()) == {"version": 7}

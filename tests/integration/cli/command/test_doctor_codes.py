"""Doctor recognizes an unknown key and an outdated certificate by their codes."""

from pathlib import Path
from ssl import SSLCertVerificationError
from unittest.mock import Mock

import pytest

from node.cli.client.rest import NodeAnswer, get, silence
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.running import statuses
from node.cli.diagnose.doctor import network
from node.records.access.credentials import operators
from tests.support.in_process.operated import operated
from tests.support.in_process.runtime import A

PLACE = ClusterNode("node-2", 0, Path(), "https://git.example.org")
RELEASED = "This operator's secret was not made with a key that node-1 has in this cluster."


def test_a_node_sends_a_code_when_it_does_not_know_an_operators_key(tmp_path):
    with operated(tmp_path) as node:
        node.secret = lambda url="": operators.secret("gitquorum", A, 0, lambda _: bytes(64))
        assert get(node.url, "/whoami").problem["code"] == "key-unknown"


@pytest.mark.parametrize(
    ("problem", "is_refused"),
    [
        ({"detail": "any words", "code": "key-unknown"}, True),
        ({"detail": RELEASED, "code": "overloaded"}, False),
    ],
)
def test_a_refused_key_is_known_by_its_code(monkeypatch, problem, is_refused):
    monkeypatch.setattr(network, "get", Mock(return_value=NodeAnswer(401, problem)))
    assert network._refuses_key(PLACE.url) == is_refused


@pytest.mark.parametrize(
    ("verify_code", "code"),
    [(9, "certificate-out-of-date"), (10, "certificate-out-of-date"), (20, None)],
    ids=["not yet valid", "expired", "unknown issuer"],
)
def test_the_status_of_a_node_has_a_code_for_an_outdated_certificate(
    monkeypatch, verify_code, code
):
    cause = SSLCertVerificationError()
    cause.verify_code = verify_code
    cause.verify_message = "any words"
    error = silence(PLACE.url, cause, sent=False)
    error.__cause__ = cause
    monkeypatch.setattr(statuses, "get", Mock(side_effect=error))
    assert statuses.node_status(PLACE).get("reason_code") == code

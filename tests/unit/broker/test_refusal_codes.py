"""The code of a peer's refusal is understood, whatever its words."""

from unittest.mock import Mock

import pytest

from broker.codec import EnvelopeRefused
from broker.direct_server import DirectServer
from broker.http_peer import _refusal
from node.common.ports.errors import NotAMember, NotOnPeer, PeerRefused
from node.protocol.model.reasons import Reason, reason_of
from tests.support.in_process.runtime import simulated


class Reworded(EnvelopeRefused):
    def __str__(self):
        return "any words"


async def refused_with(error):
    """Returns what the client raises if the server meets ``error``."""
    codec = Mock(open=Mock(side_effect=error))
    answer = await DirectServer(codec, Mock(), transport=None).serve("ping", b"")
    return _refusal("node-2", "ping", answer.status, answer.body)


@simulated
async def test_a_rejoining_peer_is_recognized_by_its_code():
    error = await refused_with(NotAMember(Reason.REJOINING.worded("any words " * 100)))
    assert reason_of(error.sentence) is Reason.REJOINING


@simulated
async def test_a_refused_version_is_recognized_by_its_code():
    error = await refused_with(Reworded("wrong version", "7"))
    assert error.wrong_version


@simulated
async def test_a_peers_full_disk_is_not_taken_for_that_of_this_node():
    error = await refused_with(NotAMember(Reason.DISK_FULL.worded("disk full")))
    assert reason_of(error.sentence) is None


@pytest.mark.parametrize(
    "body",
    [b"", b"<html>", b"[]", b'{"code":503}', b'{"code":"\xff"}', b'{"a":' + b"[" * 4000],
    ids=["empty", "html", "list", "number", "bytes", "nested"],
)
def test_a_body_that_is_no_problem_document_is_a_refusal_without_a_code(body):
    error = _refusal("node-2", "ping", 503, body)
    assert isinstance(error, PeerRefused)
    assert reason_of(error.sentence) is None


def test_only_a_404_from_the_node_itself_means_that_it_lacks_a_file():
    assert isinstance(_refusal("node-2", "download", 404, b"{}"), NotOnPeer)
    assert not isinstance(_refusal("node-2", "download", 503, b"{}"), NotOnPeer)
    assert not isinstance(_refusal("node-2", "download", 404, b"", "text/html"), NotOnPeer)

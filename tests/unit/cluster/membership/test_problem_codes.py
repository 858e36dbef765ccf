"""The codes of a node's problems reach ``doctor``, which does not need their words."""

from types import SimpleNamespace

import pytest

from api.rest.operations.nodes import _node
from node.cli.diagnose.doctor.recovery import _moves
from node.cluster.peers.breaker import FAILURES_MAX
from node.common.ports.errors import NotAMember, PeerRefused
from node.protocol.messages import Ping, Query
from node.protocol.model.reasons import Reason, reason_of
from tests.support.in_process.insides import direct, peers
from tests.support.in_process.runtime import A, B, C, cluster_with_repository, simulated
from tests.support.values.journal import REPO


@simulated
async def test_a_rejoining_node_refuses_with_a_code():
    async with cluster_with_repository() as cluster:
        cluster[B].journal.gone = "it was removed"
        with pytest.raises(NotAMember) as refused:
            await cluster.read(B)
        assert reason_of(refused.value.sentence) is Reason.REJOINING


@pytest.mark.parametrize("refused", [Ping, Query])
@simulated
async def test_the_state_of_a_peer_keeps_the_code_of_its_refusals(refused, monkeypatch):
    async with cluster_with_repository() as cluster:
        view = peers(cluster[A].runtime)
        port = direct(cluster[A].runtime)
        request = port.request

        async def refusing(to, message, **limits):
            if to == B and isinstance(message, refused):
                raise PeerRefused(Reason.REJOINING.worded("any words"))
            return await request(to, message, **limits)

        monkeypatch.setattr(port, "request", refusing)
        if refused is Ping:
            await cluster.settle(5)
        else:
            for _ in range(FAILURES_MAX):
                with pytest.raises(PeerRefused):
                    await view.request(B, Query(REPO), timeout_s=1)
        (reason,) = [peer.reason for peer in view.states() if peer.node == B]
        assert reason_of(reason) is Reason.REJOINING


@simulated
async def test_the_list_of_nodes_has_a_code_for_an_unreachable_node():
    async with cluster_with_repository() as cluster:
        await cluster[C].crash()
        report = await cluster[A].service.nodes.survey()
        codes = {each.node: _node(each, report.home)["problem_code"] for each in report.nodes}
        assert codes == {A: "", B: "", C: "unreachable"}


@pytest.mark.parametrize(
    ("listed", "details"),
    [
        ({"problem": "any words", "problem_code": "unreachable"}, ["d cannot join: any words"]),
        ({"problem": "unreachable", "problem_code": "rejoining"}, []),
    ],
)
def test_doctor_sees_a_failing_join_by_its_code(listed, details):
    members = {"d": {"state": "joining", **listed}}
    cluster = SimpleNamespace(unlisted=[], members=members, working=["a"])
    assert [check.detail for check in _moves(cluster)] == details

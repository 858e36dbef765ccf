"""The cluster page lists the nodes, and the repositories that are moving between nodes."""

from node.protocol.reports import Progress
from node.service.cluster.nodes import NodeUpdate
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site


async def test_only_admins_see_placement_and_moves(tmp_path, monkeypatch):
    async with site(tmp_path, replicas=3) as web:
        await web.service.nodes.update("operator", A, NodeUpdate(zone="east"))
        admin = await web.account("ada", admin=True)
        user = await web.account("bob")
        web.cluster[A].runtime.activity.transfers.progress = Progress(
            2, voting=12, incoming={A: 30}, under_replicated=1
        )
        report = web.service.nodes.report()
        monkeypatch.setattr(web.service.nodes, "report", lambda: report)
        page = await admin.reads("/-/cluster")
        for text in (
            "1 copy of each repository; 3 are wanted. Rebalancing.",
            "1 repository has too few",
            "zone east",
            "30 incoming 12 repositories",
        ):
            assert text in page
        assert "Placement" not in await user.reads("/-/cluster")

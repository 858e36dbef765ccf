"""The build farm of the long runs works, and notices what a cluster has lost."""

from tests.support.cluster.harness import NODES
from tests.support.farm import Client, Farm


def test_the_farm_notices_a_missing_branch_merge_and_status(cluster, tmp_path):
    client = Client(lambda: [cluster.url(node) for node in NODES])
    farm = Farm(client, tmp_path, repositories=1)
    farm.prepare()
    farm.run(jobs=5)
    assert farm.summary() == (
        "5 of 5 jobs passed, with 10 statuses, 0 of 1 pull requests merged, and 0 failed requests"
    )
    assert farm.losses() == []

    client.git(tmp_path / "app-1", "push", cluster.url(1, "farm/app-1"), ":topic/5")
    reports = farm.jobs[0].reports
    reports.append(reports[0]._replace(context="never-stored"))
    farm.requests[0].merged_at = 0
    branch, merge, status = farm.losses()
    assert "#1 is not merged" in merge
    assert "topic/5" in branch
    assert "never-stored" in status

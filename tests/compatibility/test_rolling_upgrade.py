"""The latest release and the current code run side by side."""

import pytest

from tests.compatibility import checkout
from tests.compatibility.fixtures import LATEST
from tests.longruns.rolling_upgrade import SHORT, upgrade_from


@pytest.mark.cluster
def test_a_cluster_is_upgraded_downgraded_and_finalized_under_load_without_losing_a_write(tmp_path):
    reason = checkout.why_unavailable(LATEST)
    if reason:
        pytest.skip(reason)
    results = list(upgrade_from(checkout.extract(LATEST, tmp_path / "release"), tmp_path, SHORT))
    assert [each["stage"] for each in results] == ["before", *SHORT.stages]
    assert all(
        each["acknowledged"] and each["statuses_and_releases"]["acknowledged"] for each in results
    ), results

"""A short run of each; ``python -m tests.repair.damages`` and ``tests.repair.hostile`` do hundreds and thousands."""

from pathlib import Path

import pytest

from tests.repair import damages, hostile


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.alone
def test_what_is_damaged_under_clients_is_repaired_before_they_notice(tmp_path: Path) -> None:
    result = damages.run(count=20, seed=6, folder=tmp_path, clients=8)
    assert not damages.flaws(result), result


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(600)
def test_what_only_looks_like_damage_keeps_no_node_busy(tmp_path: Path) -> None:
    result = hostile.run(count=200, folder=tmp_path)
    assert not hostile.flaws(result), result

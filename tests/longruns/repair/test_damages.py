"""Short runs of ``tests.longruns.repair.damages`` and ``tests.longruns.repair.hostile``. Their full
runs have hundreds or thousands of cases."""

from pathlib import Path

import pytest

from tests.longruns.repair import damages, hostile


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.alone
def test_damage_under_load_is_repaired_before_clients_notice(tmp_path: Path) -> None:
    result = damages.run(count=20, seed=6, folder=tmp_path, clients=8)
    assert not damages.flaws(result), result


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(600)
def test_bad_requests_do_not_trigger_constant_checks_for_damage(tmp_path: Path) -> None:
    result = hostile.run(count=200, folder=tmp_path)
    assert not hostile.flaws(result), result

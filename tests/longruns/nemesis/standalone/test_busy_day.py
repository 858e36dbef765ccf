"""A short run of ``busy_day.py``."""

from pathlib import Path

import pytest

from tests.longruns.nemesis.standalone.busy_day import LoadOptions, busy_day


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
def test_no_clone_fails_while_packs_are_repacked_and_swept(tmp_path: Path) -> None:
    dose = LoadOptions(
        pushes=120,
        pushers=3,
        readers=3,
        pause=0.1,
        sweep_every=2.0,
        join_packs=6,
        keep=0.2,
        quiet=2.0,
        bitmap_objects=100,
    )
    assert busy_day(tmp_path, dose)["violations"] == []

"""The rewritten copy runs the same schedules as the original. Compiling it takes too long for the suite."""

from tests.simulation.compiled.build import differing, write_copy


def test_the_copy_has_the_same_traces_until_it_is_changed(tmp_path):
    assert "node/protocol/consensus/voter.py" in write_copy(tmp_path)
    assert differing(tmp_path, 3) == []
    timing = tmp_path / "node/protocol/timing.py"
    timing.write_text(timing.read_text().replace("grace_s: float=0.1", "grace_s: float=0.002"))
    assert differing(tmp_path, 3)

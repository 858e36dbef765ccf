"""A short nemesis run with a few faults on real processes.
``make test-nemesis`` is the full version."""

import json
import shutil

import pytest

from tests.longruns.nemesis.faulty_cluster import missing
from tests.longruns.nemesis.repeats import REPEAT_FAULTS
from tests.longruns.nemesis.run import RunOptions, new_folder, run

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600)]

FAULTS = (
    "kill",
    "pause",
    "die-before-commit-sent",
    "disk-watermark",
    "one-way",
    "reset",
    "drop-answer",
    *REPEAT_FAULTS,
)
BROKER_FAULTS = ("cut-broker", "broker-pause")
SECONDS = 25.0


@pytest.mark.parametrize("broker", [True, False], ids=["amqp", "direct"])
async def test_nothing_is_lost_under_a_handful_of_faults(broker: bool) -> None:
    if broker and (why := missing()):
        pytest.skip(why)
    faults = FAULTS + BROKER_FAULTS if broker else FAULTS
    folder = new_folder()
    said: list[str] = []
    options = RunOptions(folder, SECONDS, seed=7, faults=faults, broker=broker)
    summary = await run(options, said.append)
    print("\n".join(said), json.dumps(summary.json(), indent=2), sep="\n")  # noqa: T201  # pytest shows it with a failure
    assert summary.good, f"data kept in {folder}:\n" + "\n".join(summary.bad)
    assert all(summary.pushes_by_format.values()), summary.pushes_by_format
    shutil.rmtree(folder)

"""Runs the farm beside another long run, if ``GITQUORUM_TEST_FARM`` gives its jobs per second.

Jobs may fail meanwhile, because the run causes faults. But jobs must pass before and afterwards,
and nothing that was acknowledged may be lost.
"""

import os
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.support.farm.client import Failed
from tests.support.farm.jobs import JOBS_PER_PUSH, Farm

SWITCH = "GITQUORUM_TEST_FARM"


def jobs_per_s():
    """Returns 0 if the farm is off."""
    pace = float(os.environ.get(SWITCH) or 0)
    assert pace >= 0, f"{SWITCH} must not be negative"
    return pace


@contextmanager
def optional_farm(client, **options):
    """The cluster must take writes when the block begins and when it ends.
    ``options`` are those of ``Farm``."""
    if not jobs_per_s():
        yield
        return
    with tempfile.TemporaryDirectory(prefix="gitquorum-farm-") as folder:
        farm = Farm(client, Path(folder), **options)
        farm.prepare()
        with farm.running(jobs_per_s()):
            farm.await_jobs(JOBS_PER_PUSH)
            yield
            farm.await_jobs(JOBS_PER_PUSH)
        losses = _losses(farm)
    sys.stderr.write(f"build farm: {farm.summary()}; {len(losses)} losses\n")
    assert not losses, f"the build farm has losses, such as {losses[:5]}"


def _losses(farm):
    """Asks the first node that answers, because the run may have left one dead."""
    failures = []
    for url in farm.client.urls():
        try:
            return farm.losses(url)
        except Failed as failure:
            failures.append(str(failure))
    raise AssertionError(f"no node shows the build farm's data: {failures}")

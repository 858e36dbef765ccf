"""Samples the nodes' processes, and judges whether a figure is flat.

A figure is flat if its median in the last third of a period is not much above that in the first
third. Medians ignore the peaks of repacks and other background work.
"""

import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from statistics import median
from threading import Event
from typing import NamedTuple

import psutil

from node.cli.deploy.local import processes

EVERY_S = 2.0
MEMORY_GROWTH_MAX = 0.04
"""In the default run, this is about 5 kB for each job. Bounded caches are still filling then."""
DESCRIPTOR_GROWTH_MAX = 0.15
JOB_TIME_GROWTH_MAX = 0.25


class Sample(NamedTuple):
    at: float
    node: str
    pid: int
    memory_mb: float
    descriptors: int
    cpu_s: float
    """Includes the children that have ended, such as git."""
    jobs: int
    load_average: float


class Trend(NamedTuple):
    what: str
    early: float
    late: float
    growth_max: float | None = None
    """``None`` for a figure that is only shown."""

    @property
    def grows(self):
        return self.growth_max is not None and self.late > self.early * (1 + self.growth_max)

    def __str__(self):
        growth = self.late / self.early - 1 if self.early else 0
        limit = "" if self.growth_max is None else f", limit {self.growth_max:+.0%}"
        return f"{self.what}: {self.early:.1f}, then {self.late:.1f} ({growth:+.1%}{limit})"


@contextmanager
def sampling(nodes, farm, path):
    """Yields a growing list of samples, which are also written to a file of JSON lines."""
    samples = []
    stop = Event()

    def work():
        while not stop.wait(EVERY_S):
            for sample in filter(None, (_sample(node, farm) for node in nodes)):
                samples.append(sample)
                print(json.dumps(sample._asdict()), file=file, flush=True)

    with path.open("w") as file, ThreadPoolExecutor(1) as pool:
        worker = pool.submit(work)
        try:
            yield samples
        finally:
            stop.set()
        worker.result()


def trends(samples, jobs, began_at, ended_at):
    """Yields each figure of the period. Fails if a node did not run throughout."""
    third_s = (ended_at - began_at) / 3
    thirds = ((began_at, began_at + third_s), (ended_at - third_s, ended_at))
    for node in sorted({each.node for each in samples}):
        early, late = (
            [each for each in samples if each.node == node and start <= each.at <= end]
            for start, end in thirds
        )
        assert early and late and early[0].pid == late[-1].pid, f"{node} has stopped"  # noqa: PT018
        memory = _medians("memory_mb", early, late)
        yield Trend(f"{node}, memory in MB", *memory, MEMORY_GROWTH_MAX)
        descriptors = _medians("descriptors", early, late)
        yield Trend(f"{node}, descriptors", *descriptors, DESCRIPTOR_GROWTH_MAX)
        yield Trend(f"{node}, CPU time for a job in ms", _cpu_ms(early), _cpu_ms(late))
    yield Trend("the machine's load", *_medians("load_average", early, late))

    ended = ([job for job in jobs if start <= job.ended_at <= end] for start, end in thirds)
    early_s, late_s = _medians("seconds", *ended)
    yield Trend("time of a job in ms", 1000 * early_s, 1000 * late_s, JOB_TIME_GROWTH_MAX)


def _medians(field, *groups):
    return [median(getattr(each, field) for each in group) for group in groups]


def _cpu_ms(samples):
    jobs = samples[-1].jobs - samples[0].jobs
    return 1000 * (samples[-1].cpu_s - samples[0].cpu_s) / max(1, jobs)


def _sample(node, farm):
    process = processes.running(node)
    with suppress(psutil.Error):
        return process and Sample(
            at=round(time.monotonic(), 1),
            node=node.id,
            pid=process.pid,
            memory_mb=process.memory_info().rss / 1e6,
            descriptors=process.num_fds(),
            cpu_s=round(sum(process.cpu_times()[:4]), 2),
            jobs=len(farm.jobs),
            load_average=round(os.getloadavg()[0], 2),
        )
    return None

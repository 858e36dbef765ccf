"""``python -m tests.longruns.farm [OPERATION…]``: three nodes with RabbitMQ serve a build farm.
``make test-farm`` runs it.

An operator works during the first half. The second half begins when that work has ended, and
memory, descriptors and the time of a job must then be flat. A failure is printed at once, and the
run goes on. Exit code 0: nothing has failed.
"""

import argparse
import json
import shutil
import signal
import sys
import tempfile
import time
import traceback
from functools import partial
from pathlib import Path

from tests.longruns.farm.operations import SCHEDULE, Operations
from tests.longruns.farm.samples import sampling, trends
from tests.longruns.farm.site import started
from tests.support.farm import Client, Farm
from tests.support.farm.jobs import JOBS_PER_S, TOKEN_MINUTES

JUDGED_MINUTES = 30
"""In a shorter run, the nodes are still warming up during the second half."""
PACE_MIN = 0.98
PROGRESS_S = 120
SHOWN_JOBS_MAX = 20
EXPECTED_ERRORS = ("this node is starting",)


class Run:
    def __init__(self, site, folder, options):
        self.failed = []
        self._site = site
        self._folder = folder
        self._options = options
        token = site.cli("token create farm --user ada --may all").out.strip()
        self._farm = Farm(
            Client(site.urls, token),
            folder / "data/farm",
            seed=options.seed,
            token_minutes=max(1, min(TOKEN_MINUTES, int(options.minutes / 3))),
        )
        self._operations = Operations(site, self._farm, folder / "data")
        self._began_at = time.monotonic()
        self._progress_at = self._began_at
        self._jobs_seen = 0

    def run(self):
        farm = self._farm
        length_s = 60 * self._options.minutes
        farm.prepare()
        with (
            sampling(self._site.nodes, farm, self._folder / "samples.jsonl") as samples,
            farm.running(self._options.jobs_per_s),
        ):
            for name, due in SCHEDULE.items():
                if name in self._options.operations:
                    self._watch_until(self._began_at + due * length_s)
                    self._check(name, getattr(self._operations, name))
            self._watch_until(self._began_at + length_s / 2)
            self._say("the second half begins")
            half_at = time.monotonic()
            ended_at = half_at + length_s / 2
            self._watch_until(ended_at)

        self._note_jobs()
        self._check("second half", partial(self._flat, samples, half_at, ended_at))
        self._check("data", self._whole)
        self._check("doctor", self._healthy)
        self._check("logs", self._no_errors)
        self._say(f"in all: {farm.summary()}")

    def _check(self, name, check):
        began_at = time.monotonic()
        try:
            said = check()
        except Exception:
            said = f"FAILED\n{traceback.format_exc()[-4000:]}"
            self.failed.append(name)
        self._say(f"{name} ({time.monotonic() - began_at:.0f} s): {said}")
        self._note_jobs()

    def _watch_until(self, end_at):
        while time.monotonic() < end_at:
            time.sleep(1)
            self._note_jobs()
            if time.monotonic() > self._progress_at + PROGRESS_S:
                self._progress_at = time.monotonic()
                self._say(self._farm.summary())

    def _note_jobs(self):
        """Records the jobs that have ended since the last call, and reports their failures."""
        jobs = self._farm.jobs[self._jobs_seen :]
        self._jobs_seen += len(jobs)
        fields = ("number", "began_at", "seconds", "ok", "failures")
        with (self._folder / "jobs.jsonl").open("a") as file:
            for job in jobs:
                print(json.dumps({name: getattr(job, name) for name in fields}), file=file)
        for job in jobs:
            if not job.ok or (job.failures and not self._operations.excuses(job)):
                self.failed.append("jobs")
                if self.failed.count("jobs") <= SHOWN_JOBS_MAX:
                    self._say(f"job {job.number}: FAILED: {job.failures}")

    def _flat(self, samples, began_at, ended_at):
        found = list(trends(samples, self._farm.jobs, began_at, ended_at))
        for trend in found:
            self._say(str(trend))
        jobs = sum(began_at <= job.began_at < ended_at for job in self._farm.jobs)
        pace = jobs / (ended_at - began_at)
        if self._options.minutes < JUDGED_MINUTES:
            return f"{pace:.2f} jobs a second; not judged in under {JUDGED_MINUTES} minutes"
        growing = [trend.what for trend in found if trend.grows]
        assert not growing, f"not flat: {growing}"
        assert pace >= PACE_MIN * self._options.jobs_per_s, f"only {pace:.2f} jobs a second"
        return f"flat at {pace:.2f} jobs a second"

    def _whole(self):
        for url in self._site.urls():
            losses = self._farm.losses(url)
            assert not losses, f"{url} has {len(losses)} losses, such as {losses[:3]}"
        assert self._farm.requests, "the farm has opened no pull request"
        return "every node shows every acknowledged push, status and pull request"

    def _healthy(self):
        self._site.cli("doctor")
        for url in self._site.urls():
            broker = self._farm.client.call(url, "GET", "/health")["broker"]
            assert not broker.get("fallback"), f"{url} does not use the broker: {broker}"
        return "no problem"

    def _no_errors(self):
        errors = [
            f"{log.parent.name}: {line[:600]}"
            for node in self._site.nodes
            for log in node.folder.glob("log*")
            for line in log.read_text(errors="replace").splitlines()
            if '"level": "error"' in line or "Traceback" in line
            if not any(expected in line for expected in EXPECTED_ERRORS)
        ]
        assert not errors, f"{len(errors)} errors, such as {errors[:5]}"
        return "no errors"

    def _say(self, line):
        _print(f"{(time.monotonic() - self._began_at) / 60:4.1f} min: {line}")


def main():
    options = _options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="gitquorum-farm-"))
    (folder / "data").mkdir()
    _print(f"the samples are in {folder}; the data stays there too if the run fails")
    with started(folder / "data/cluster", 3, options.broker) as site:
        run = Run(site, folder, options)
        run.run()
    if run.failed:
        _print(f"FAILED: {', '.join(dict.fromkeys(run.failed))}")
        return 1
    shutil.rmtree(folder / "data")
    _print("passed")
    return 0


def _print(line):
    print(line, flush=True)  # noqa: T201


def _options():
    parser = argparse.ArgumentParser(prog="python -m tests.longruns.farm", description=__doc__)
    names = ", ".join(SCHEDULE)
    parser.add_argument("operations", nargs="*", metavar="OPERATION", help=f"{names} (all)")
    parser.add_argument("--minutes", type=float, default=45, help="the run's length (45)")
    parser.add_argument("--jobs-per-s", type=float, default=JOBS_PER_S, help="(%(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="chooses what the jobs do (1)")
    parser.add_argument("--broker", default="local", choices=("local", "docker", "direct"))
    options = parser.parse_args()
    if unknown := set(options.operations) - set(SCHEDULE):
        parser.error(f"no such operation: {', '.join(sorted(unknown))}; there are: {names}")
    if options.minutes < 0.5 or options.jobs_per_s <= 0:
        parser.error("--minutes must be at least 0.5, and --jobs-per-s must be positive")
    options.operations = options.operations or list(SCHEDULE)
    return options


if __name__ == "__main__":
    sys.exit(main())

"""The farm's jobs, and what they were told.

A job gets its own token, polls the refs, makes a shallow clone, and reports ``pending`` and then a
result. One job in five follows a push. A branch has a pull request, on which its job
comments, and which is later merged. Each step goes to a random node, and to the others if that
fails. The seed and a job's number decide its choices, but not how it interleaves with other jobs.
"""

import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from math import inf
from random import Random
from threading import Event, Semaphore
from typing import NamedTuple

from tests.support.farm.client import Failed
from tests.support.farm.project import MAIN, Project

JOBS_PER_S = 1.2
"""About 100,000 jobs a day."""
JOBS_PER_PUSH = 5
TOKEN_MINUTES = 15
PATIENCE_S = 180
RUNNERS = 16
PAGE = 100


class Report(NamedTuple):
    """An acknowledged status."""

    context: str
    state: str
    reporter: str


@dataclass
class Job:
    number: int
    project: Project
    began_at: float
    ended_at: float = 0.0
    ok: bool = False
    token_name: str = ""
    token: str = field(default="", repr=False)
    commit: str = ""
    reports: list[Report] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    """Every failed request, even if another node has then served it."""

    @property
    def seconds(self):
        return self.ended_at - self.began_at


class Farm:
    def __init__(
        self, client, folder, *, owner="farm", repositories=4, seed=1, token_minutes=TOKEN_MINUTES
    ):
        """``client`` has the token of a cluster admin. ``folder`` is for the working copies."""
        folder.mkdir(parents=True, exist_ok=True)
        self.client = client
        self.token_minutes = token_minutes
        self.jobs = []
        """The jobs that have ended."""
        self.projects = [
            Project(f"{owner}/app-{number}", folder / f"app-{number}", client)
            for number in range(1, repositories + 1)
        ]
        self._folder = folder
        self._owner = owner
        self._seed = seed
        self._numbers = count(1)
        self._wrong_answers = []
        self._has_pulls = False

    def prepare(self):
        """Creates the owner as a group, and its repositories. The cluster must be healthy."""
        url = self.client.urls()[0]
        self._has_pulls = self._can_open_requests(url)
        if self.client.token:
            self.client.call(url, "PATCH", "/access", {self._owner: {"kind": "group"}})
        for project in self.projects:
            self.client.call(url, "POST", "/repos", {"repo_id": project.name})
            project.push(url, project.next_updates(0, Random(f"{self._seed} {project.name}")))

    def _can_open_requests(self, url):
        is_person = not self.client.token or self.client.call(url, "GET", "/whoami").get("account")
        return bool(is_person)

    @property
    def requests(self):
        return [each for project in self.projects for each in [*project.pulls.by_branch.values()]]

    def run(self, jobs, runners=4):
        """Runs this many jobs without a pause."""
        with ThreadPoolExecutor(runners) as pool:
            list(pool.map(self._run_job, [next(self._numbers) for _ in range(jobs)]))

    @contextmanager
    def running(self, jobs_per_s=JOBS_PER_S):
        """Starts jobs at a steady pace until the block ends.
        A job is skipped if all runners are busy when it is due."""
        stop = Event()
        idle = Semaphore(RUNNERS)
        started = []

        def pace():
            due_at = time.monotonic()
            while not stop.wait(due_at - time.monotonic()):
                due_at += 1 / jobs_per_s
                if idle.acquire(blocking=False):
                    started.append(pool.submit(self._run_job, next(self._numbers)))
                    started[-1].add_done_callback(lambda _: idle.release())

        with ThreadPoolExecutor(RUNNERS + 1) as pool:
            pacer = pool.submit(pace)
            try:
                yield self
            finally:
                stop.set()
                pacer.result()
        for each in started:
            each.result()

    def await_jobs(self, wanted, project=None):
        """Waits until this many jobs have begun and passed."""
        began_at = time.monotonic()
        while True:
            new = [job for job in self.jobs.copy() if job.began_at > began_at]
            if sum(job.ok and project in (None, job.project) for job in new) >= wanted:
                return
            assert time.monotonic() < began_at + PATIENCE_S, f"too few jobs pass: {new[-3:]}"
            time.sleep(0.2)

    def summary(self):
        passed = sum(job.ok for job in self.jobs)
        statuses = sum(len(job.reports) for job in self.jobs)
        failures = sum(len(job.failures) for job in self.jobs)
        merged = sum(each.merged_at < inf for each in self.requests)
        return (
            f"{passed:,} of {len(self.jobs):,} jobs passed, with {statuses:,} statuses, "
            f"{merged:,} of {len(self.requests):,} pull requests merged, "
            f"and {failures:,} failed requests"
        )

    def losses(self, url=None, before=None):
        """Describes each wrong answer to a job, and each acknowledged write that the node does
        not show. For a restored cluster, ``before`` is when its backup began."""
        url = url or self.client.urls()[0]
        before = before or time.monotonic()
        found = self._wrong_answers.copy()
        for project in self.projects:
            found += project.losses(project.refs(self.client, url), before)
            found += project.pulls.losses(url, before)

        reported = defaultdict(set)
        for job in self.jobs.copy():
            if job.reports and job.ended_at < before:
                reported[job.project.name, job.commit].update(job.reports)
        for (name, commit), reports in reported.items():
            missing = reports.difference(self._statuses(url, name, commit))
            found += (f"{name} lacks {report} on {commit}" for report in sorted(missing))
        return found

    def _statuses(self, url, name, commit):
        for page in count(1):
            path = f"/api/v3/repos/{name}/commits/{commit}/statuses?per_page={PAGE}&page={page}"
            statuses = self.client.call(url, "GET", path)
            yield from map(_report_of, statuses)
            if len(statuses) < PAGE:
                return

    def _run_job(self, number):
        chance = Random(f"{self._seed} {number}")
        job = Job(number, chance.choice(self.projects), time.monotonic())
        step = partial(self._on_any_node, job, chance)
        branch = MAIN
        try:
            if number % JOBS_PER_PUSH == 0:
                with job.project.turn:
                    updates = job.project.next_updates(number, chance)
                    branch = next(iter(updates))
                    self._push(step, job.project, updates)
            if self.client.token:
                step(self._create_token, job)
            runner = replace(self.client, token=job.token)
            step(self._poll, job, runner)
            step(self._clone, job, runner, branch)
            step(self._report, job, runner, "pending")
            state = "failure" if chance.random() < 0.1 else "success"
            step(self._report, job, runner, state)
            if branch in job.project.pulls.by_branch:
                step(job.project.pulls.comment, branch, runner, f"Job {number}: {state}")
            job.ok = True
        except Failed:
            pass  # the job has recorded it
        if branch != MAIN:
            job.project.built.append(branch)
        job.ended_at = time.monotonic()
        self.jobs.append(job)

    def _push(self, step, project, updates):
        """After the merge of a request, the push only deletes its branch."""
        for ref in updates.keys() & project.pulls.by_branch.keys():
            step(project.push, {ref: updates[MAIN]})
            step(project.pulls.merge, ref, updates[MAIN])
        step(project.push, updates)
        if self._has_pulls and MAIN not in updates:
            step(project.pulls.open, *updates)

    def _on_any_node(self, job, chance, step, *arguments):
        urls = list(self.client.urls())
        chance.shuffle(urls)
        for url in urls:
            try:
                return step(url, *arguments)
            except Failed as failure:
                job.failures.append(str(failure))
        raise Failed("no node has served the request")

    def _create_token(self, url, job):
        # A failed request may have taken its name.
        name = f"job-{job.number}-{len(job.failures)}"
        wish = {"for": job.project.name, "name": name, "minutes": self.token_minutes}
        job.token = self.client.call(url, "POST", "/tokens", wish)["token"]
        job.token_name = name

    def _poll(self, url, job, runner):
        asked_at = time.monotonic()
        shown = job.project.refs(runner, url)
        self._wrong_answers.extend(job.project.losses(shown, asked_at))

    def _clone(self, url, job, runner, branch):
        options = ("--quiet", "--depth=1", f"--branch={branch.removeprefix('refs/heads/')}")
        with tempfile.TemporaryDirectory(dir=self._folder) as folder:
            runner.git(folder, "clone", *options, f"{url}/{job.project.name}.git", ".")
            job.commit = runner.git(folder, "rev-parse", "HEAD").strip()

    def _report(self, url, job, runner, state):
        status = {
            "state": state,
            "context": f"ci/{job.number}",
            "target_url": f"https://ci.example.org/jobs/{job.number}",
        }
        path = f"/api/v3/repos/{job.project.name}/statuses/{job.commit}"
        job.reports.append(_report_of(runner.call(url, "POST", path, status)))


def _report_of(status):
    return Report(status["context"], status["state"], status["creator"]["login"])

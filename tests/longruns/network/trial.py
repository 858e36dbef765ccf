"""Runs one case on a new repository, and checks what every case must show."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from subprocess import TimeoutExpired
from threading import Event

from tests.longruns.network.faults import Faults
from tests.longruns.network.nodes import readiness, route
from tests.longruns.network.topology import HOSTS, ROUTER, received_bytes
from tests.support.cluster.traffic import Job, Traffic

WORK_S = 12
ANSWER_S = 62
"""A request is answered within a minute. The rest is for git."""
DOCTOR_S = 28
"""The manual promises 25 s. The rest is for starting Python."""
COPIES_MAX = 4
"""A forwarded push crosses the network three times. The rest is for headers and for repeats."""
IDLE_BYTES_PER_S = 200_000
"""What five nodes may send without any payload. Most of it is heartbeats."""
_numbers = count(1)


class Trial:
    """A case strikes with ``faults``, and sends requests with ``working`` or ``send``."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.faults = Faults()
        self.problems = []
        self.notes = []
        self.has_recovered = False
        self.sick = None
        """A request through this node may fail, if the node also fails its probe."""
        self.refusable = []
        """Other requests that may fail."""
        self._probes = {host: [] for host in HOSTS}

        nodes.wait_well()
        repository = f"ada/case-{next(_numbers)}"
        self.path = f"/repos/{repository}"
        nodes.ask(1, "POST", "/repos", {"repo_id": repository})
        self.voters = self.current_voters()
        self.outsiders = [host for host in HOSTS if host not in self.voters]
        self.traffic = Traffic(nodes.account, repository, GIT_SSL_CAINFO=str(nodes.ca_file))
        for job in (Job("push", 200), Job("upload", 200)):
            first = self.send(self.voters[0], job)
            assert first.ok, f"before the fault: {first}"
        self._began_at = time.monotonic()
        self._sent_before = received_bytes(ROUTER)
        self._read_before = received_bytes(None)

    def run(self, case):
        """Leaves what went wrong in ``problems``, and what was measured in ``notes``."""
        try:
            case(self)
        except AssertionError as error:
            self.problems.append(str(error))
        finally:
            self.faults.repair()
        self.problems += (f"{name} never fired" for name, n in self.faults.fired.items() if not n)

        try:
            self._read_after_repair()
            self.has_recovered = True
        except AssertionError as error:
            self.problems.append(f"after the repair: {error}")
        self.problems += self.traffic.untruths()
        self.problems += (str(each) for each in self.traffic.requests if self._is_wrong(each))

    def send(self, host, job):
        return self.traffic.send(route(host), job)

    @contextmanager
    def working(self, jobs, hosts=None, seconds=WORK_S):
        """A client for each host repeats the jobs during the block, and for at least ``seconds``.
        Each begins with another job, and together they do every job. The default hosts are a voter
        and a node that forwards, and the sick node if there is one."""
        hosts = hosts or {self.voters[0], self.outsiders[0], self.sick} - {None}
        starts = [number * len(jobs) // len(hosts) for number in range(len(hosts))]
        clients = [
            (route(host), jobs[start:] + jobs[:start])
            for host, start in zip(hosts, starts, strict=True)
        ]
        before = len(self.traffic.requests)
        ends_at = time.monotonic() + seconds
        with self._probing(), self.traffic.running(clients):
            yield
            while time.monotonic() < ends_at or not self._has_done(jobs, before):
                time.sleep(0.1)

    def work(self, jobs, hosts=None):
        with self.working(jobs, hosts):
            pass

    def current_voters(self):
        names = self.nodes.ask(1, "GET", f"{self.path}/voters")["voters"]
        return [int(name.removeprefix("node-")) for name in names]

    def erase_other_repositories(self):
        for each in self.nodes.ask(1, "GET", "/repos")["repositories"]:
            path = f"/repos/{each['repo_id']}"
            if path.startswith("/repos/ada/") and path != self.path:
                self.nodes.ask(1, "DELETE", f"{path}?permanent=true")

    def expect(self, condition, problem):
        if not condition:
            self.problems.append(problem)

    def check_traffic(self, moved_bytes=0):
        """The nodes may send a few times what was pushed, and once what was moved and what a
        forwarded read got."""
        sent = received_bytes(ROUTER) - self._sent_before
        read = received_bytes(None) - self._read_before
        pushed = sum(each.job.pushed_bytes for each in self.traffic.requests)
        idle = IDLE_BYTES_PER_S * (time.monotonic() - self._began_at)
        allowed = COPIES_MAX * pushed + moved_bytes + read + idle
        figures = (
            f"the clients pushed {pushed / 1e6:.1f} MB and read {read / 1e6:.1f} MB, "
            f"and the nodes sent {sent / 1e6:.1f} MB of the allowed {allowed / 1e6:.1f} MB"
        )
        self.notes.append(figures)
        self.expect(sent <= allowed, "the nodes sent too much")

    def check_idle_traffic(self):
        """Measures right after a push, because a cluster that stays idle sends fewer heartbeats."""
        before = received_bytes(ROUTER)
        began_at = time.monotonic()
        time.sleep(3)
        rate = (received_bytes(ROUTER) - before) / (time.monotonic() - began_at)
        self.notes.append(f"without requests, the nodes sent {rate / 1e3:.0f} kB a second")
        self.expect(rate <= IDLE_BYTES_PER_S, "the idle nodes sent too much")

    def check_healthy_nodes_stayed_ready(self):
        for host in set(HOSTS) - {self.sick}:
            statuses = {status for _, status in self._probes[host]}
            self.expect(503 not in statuses, f"node-{host} failed its probe")

    def check_doctor(self, *findings):
        """``doctor`` must end in time, and name one of the findings if any are given."""
        try:
            ran = self.nodes.gitquorum("doctor", host=self.voters[0], ok=False, timeout_s=DOCTOR_S)
        except TimeoutExpired:
            self.problems.append(f"doctor did not end within {DOCTOR_S} s")
            return
        self.notes.append(f"doctor exited with {ran.code} after {ran.seconds:.0f} s")
        is_named = not findings or any(finding in ran.said for finding in findings)
        self.expect(is_named, f"doctor did not name the fault:\n{ran.said}")

    def _read_after_repair(self):
        self.nodes.wait_well()
        for host in HOSTS:
            self.send(host, Job("list"))
        self.send(self.outsiders[0], Job("clone"))
        self.nodes.ask(1, "DELETE", self.path)

    def _has_done(self, jobs, before):
        return {each.job for each in self.traffic.requests[before:]} >= set(jobs)

    def _is_wrong(self, request):
        if request.seconds > ANSWER_S:
            return True
        if request.ok or request in self.refusable:
            return False
        return not self.sick or request.route != route(self.sick) or self._was_ready(request)

    def _was_ready(self, request):
        """Whether the sick node passed its probes from just before the request to just after it."""
        return all(
            status == 200
            for at, status in self._probes[self.sick]
            if request.began_at - 1 <= at <= request.ended_at + 1
        )

    @contextmanager
    def _probing(self):
        stop = Event()

        def probe(host):
            while True:
                status = readiness(host)
                self._probes[host].append((time.monotonic(), status))
                if stop.wait(1):
                    return

        with ThreadPoolExecutor(len(HOSTS)) as pool:
            probes = pool.map(probe, HOSTS)
            try:
                yield
            finally:
                stop.set()
        list(probes)

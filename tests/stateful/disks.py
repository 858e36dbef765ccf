"""Extends the simulation of ``tests/longruns/accidents`` with the real journal, real git storage,
the web UI and push mirrors.

Simulated time must stand still while a node works. So every job for a thread or a worker process
runs on the event loop, and the loop waits for git's processes before it advances the time. A busy
machine therefore causes no timeout.
"""

import asyncio
import math
import subprocess
import time
from contextlib import ExitStack, contextmanager, suppress
from queue import Empty
from types import SimpleNamespace
from unittest.mock import patch

from api.app import create_app
from api.github.request import rest_workers
from api.web.app import Web
from node.cli.command.schedule.job import perform
from node.cli.deploy.local.home import Home
from node.common.ports.errors import StorageError
from node.runtime import serve
from node.service.workers import git, pool, worker
from node.service.workers.backups import BackupProcesses
from node.service.workers.budget import Budget
from node.service.workers.jobs import Limits
from node.storage import threads
from node.storage.access_stamp import AccessStampFile
from node.storage.git import memory
from node.storage.git.store import DiskObjects
from node.storage.hook_cursors import SqliteCursors
from node.storage.journal import group_commit
from node.storage.journal.journal import SqliteJournal
from node.storage.list_index import SqliteIndexFolder
from node.storage.uses import SqliteUses
from tests.longruns.accidents import machine as machines
from tests.longruns.accidents import simulation as simulations
from tests.longruns.accidents.machine import Machine, serving
from tests.longruns.accidents.simulation import SerialLoop, Simulation
from tests.stateful.other_host import OtherHost
from tests.support.fakes.fakes import LoopClock
from tests.support.in_process import runtime
from tests.support.in_process.runtime import InlineExecutor

GIT_S = 120.0
"""The real time after which a silent git process counts as hung."""

_real_sleep = time.sleep


class DiskSimulation(Simulation):
    """Nodes that keep everything in their data directories."""

    def __init__(self, home):
        super().__init__(home, DiskMachine, _GitLoop())
        self.clocks = {}
        """The clock of each machine. A wrong clock stays wrong when its node restarts."""
        self.other_host = OtherHost()
        self.backup_jobs = []
        """The scheduled backups that nodes have begun, each with its node's folder and result."""
        self.runs_backups = False
        """Whether those jobs run whenever the test sleeps. Otherwise they are merely slow."""

    @contextmanager
    def running(self):
        replacements = {
            time: {"time": self._wall_s},
            subprocess: {"time": SimpleNamespace(sleep=_real_sleep)},
            threads: {"ThreadPoolExecutor": InlineExecutor},
            group_commit: {"Thread": _JournalWriter},
            memory.MemoryWatch: {"add": lambda *_: None},
            machines: {"unused_edges": lambda: self.other_host.edges_of(serving.get())},
            simulations: {"create_app": _app_with_pages},
            pool.Workers: {"_run_in_process": _run_job},
        }
        with (
            patch.object(runtime, "SIMULATED_S_MAX", math.inf),
            super().running(),
            ExitStack() as stack,
        ):
            for owner, values in replacements.items():
                stack.enter_context(patch.multiple(owner, **values))
            stack.callback(
                lambda: self._stop([each.local_node for each in self.machines.values()], 0)
            )
            yield self

    def _wall_s(self):
        machine = serving.get(None)
        return 1_700_000_000 + self.loop.time() + (machine.clock.ahead_ms / 1000 if machine else 0)

    def _sleep(self, seconds):
        if asyncio._get_running_loop():  # a job for a thread is polling a process
            _real_sleep(0.0002)
        else:
            super()._sleep(seconds)
            self._run_backup_jobs()

    def _run_backup_jobs(self):
        while self.runs_backups and self.backup_jobs:
            job, folder, result = self.backup_jobs.pop(0)
            if result.cancelled():
                continue
            with patch.object(self, "runs_backups", False):
                outcome = perform(job, Home(folder))
            if not result.cancelled():
                result.set_result(outcome)


class DiskMachine(Machine):
    """One process of a node. Stopping it has the effect of SIGKILL: queued writes are lost."""

    def _mount(self):
        config = self.config
        self.clock = self._simulation.clocks.setdefault(self.node, LoopClock())
        self.journal = SqliteJournal.open(config.data_dir, node=config.me, cluster=config.cluster)
        self.store = DiskObjects(config.data_dir, serve.GitLimits(free_bytes_min=0, warm_max=0))
        self.cursors = SqliteCursors(config.data_dir)
        self.stamp = AccessStampFile(config.data_dir)
        self.uses = SqliteUses(config.data_dir)
        self.index_folder = SqliteIndexFolder(config.data_dir)
        self.backups = _QueuedBackups(self._simulation.backup_jobs, config)
        self.workers = rest_workers(self.store.git_environment)

    async def crash(self):
        stopping = self.release()
        self._simulation.network.down.add(self.node)
        self.journal.fail("killed")
        for replica in stopping.replication.replicas._loaded.values():
            # Otherwise ``stop`` would write pending changes to the repository.
            replica._applier._gave_up = True
        with suppress(StorageError):
            await stopping.stop()


class _QueuedBackups(BackupProcesses):
    """Leaves each job to the simulation instead of a child process."""

    def __init__(self, jobs, config):
        super().__init__(config.private_key.parent, config.data_dir)
        self._jobs = jobs

    async def run(self, job):
        if job.task == "trial":  # it makes no request to a node, so it may block the event loop
            return perform(job, Home(self._node_folder))
        return await super().run(job)

    async def _run(self, job, temporary):
        result = asyncio.get_running_loop().create_future()
        self._jobs.append((job, self._node_folder, result))
        return await result


class _GitLoop(SerialLoop):
    """Advances the time only while no git process has an open pipe."""

    def __init__(self):
        super().__init__()
        self._clock_resolution = 1e-5  # after simulated years, a float cannot hold nanoseconds
        selector = self._selector
        jump = self._selector.select

        def select(timeout):
            # The loop's own socket is always registered.
            if timeout == 0 or len(selector.get_map()) == 1:
                return jump(timeout)
            ready = super(type(selector), selector).select(GIT_S)
            if ready:
                return ready
            raise RuntimeError("a git process hangs")

        selector.select = select


class _JournalWriter:
    """Stands in for the thread of a ``GroupCommit``, and for the queue that wakes it."""

    def __init__(self, target, **_):
        self._commits = target.__self__
        self._loop = asyncio.get_running_loop()
        self._woken = False
        self._commits._wake = self

    def start(self):
        self._timer = self._loop.call_later(group_commit.LINGER_S, self._linger)

    def join(self):
        self._timer.cancel()
        self._commits._serve()

    def put(self, _):
        self._woken = True
        self._loop.call_soon(self._write)

    def get(self, block=True, timeout=None):
        woken = self._woken
        self._woken = False
        if not woken:
            raise Empty

    def _linger(self):
        self._write()
        self.start()

    def _write(self):
        commits = self._commits
        if not commits._closing and (self._woken or commits._writes or commits._deferred):
            commits._transaction(commits._gather())


def _app_with_pages(service, config, **parts):
    return create_app(service, config, web=Web(service, config, parts["rest_workers"]), **parts)


async def _run_job(workers, job, *_):
    with patch.object(
        git, "os", SimpleNamespace(**vars(git.os) | {"environ": workers._environment})
    ):
        return worker.run(job, Budget(Limits(GIT_S, GIT_S)))

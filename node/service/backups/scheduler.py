"""Runs the scheduled backups and verifications that are due. A node runs one of each at a time.

Every node looks at the schedules. They take turns to claim a run, beginning after the node on which
the last one has failed, so a fault of one machine delays a backup but does not prevent it. If the
node with the claim stops, another one records the interruption, and the run is due again.
"""

import asyncio
from collections.abc import Hashable
from contextlib import suppress

import structlog
from msgspec.structs import replace

from node.cluster.peers.choice import acting_order
from node.cluster.replica.parts import ClusterView, Environment
from node.common.crypto.keys import KeyRefused
from node.common.jobs import Periodic
from node.common.ports.errors import NodeError
from node.common.tasks import cancel_all
from node.protocol.model.ids import NodeId
from node.records.access.records import SYSTEM
from node.records.catalog.backup_schedules import (
    Plan,
    Results,
    Schedule,
    ScheduledRun,
    Task,
    due,
    ended,
    folder_key,
    is_backup_due,
)
from node.service.backups.runner import BackupJob, BackupResult, BackupRunner
from node.service.backups.schedules import BackupSchedules
from node.service.cluster.readiness import NodeReadiness

ROUND_S = 2.0
TURN_S = 10.0
"""Each node lets a due run wait this much longer than the node before it."""
ABSENT_S = 30.0
"""A node loses its claim if it is absent for this long. A short outage ends no run."""
TEXT_LENGTH_MAX = 600

log = structlog.get_logger()


class BackupScheduler:
    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        readiness: NodeReadiness,
        schedules: BackupSchedules,
        runner: BackupRunner,
    ) -> None:
        self._me = env.config.me
        self._clock = env.clock
        self._nodes = cluster.nodes
        self._peers = cluster.peers
        self._schedules = schedules
        self._runner = runner
        self._readiness = readiness
        self._folder_checked = False
        self._waiting: dict[str, tuple[Hashable, float]] = {}
        """For each schedule, what this node is waiting for, and since when."""
        self.job = Periodic(
            "backups",
            self._round,
            prepare=runner.remove_leftovers,
            first_s=0,
            every_s=ROUND_S,
            only_if=lambda: readiness.accepts_clients("read") and not readiness.stopping,
            on_error=lambda error: log.debug(
                "backup schedules are tried again in the next round", error=str(error)
            ),
        )

    async def _round(self) -> None:
        if not self._folder_checked:
            await self._check_folder()
        for key in self._schedules.current:
            await self._attend(key)

    async def _attend(self, key: str, *, may_verify: bool = True) -> None:
        schedule = self._schedules.current.get(key)
        if schedule is None or self._schedules.is_held(schedule):
            return
        claim = schedule.running
        task = due(schedule, self._clock.wall_ms())
        if task == "verification" and not may_verify:
            task = None
        if claim and claim.node == self._me:  # it is from before a restart
            await self._interrupt(key, claim)
        elif claim and claim.node not in self._present():
            if self._has_waited(key, claim, ABSENT_S):
                await self._interrupt(key, claim)
        elif task and schedule.plan.node in ("", self._me):
            if self._has_waited(key, (task, schedule.results(task)), self._turn_s(schedule, task)):
                await self._perform(key, task)
        else:
            self._waiting.pop(key, None)

    def _has_waited(self, key: str, cause: Hashable, wanted_s: float) -> bool:
        now = self._clock.now()
        if key not in self._waiting or self._waiting[key][0] != cause:
            self._waiting[key] = cause, now
        return now - self._waiting[key][1] >= wanted_s

    def _present(self) -> list[NodeId]:
        """Returns this node and the peers that work, those of the home region first."""
        nodes = self._nodes
        return acting_order(self._peers, lambda node: (nodes.region_of(node) != nodes.home, node))

    def _turn_s(self, schedule: Schedule, task: Task) -> float:
        if schedule.plan.node:
            return 0.0
        order = self._present()
        if self._readiness.degradation.cause:
            return TURN_S * len(order)
        failed = schedule.results(task).failed
        first = order.index(NodeId(failed.node)) + 1 if failed and failed.node in order else 0
        return TURN_S * ((order.index(self._me) - first) % len(order))

    async def _perform(self, key: str, task: Task) -> None:
        now_ms = self._clock.wall_ms()

        def claimed(found: Schedule | None) -> Schedule | None:
            if found is None or self._schedules.is_held(found) or due(found, now_ms) != task:
                return found
            return replace(found, running=ScheduledRun(task, self._me, found.revision, now_ms))

        await self._schedules.change(SYSTEM, key, claimed)
        self._waiting.pop(key, None)
        schedule = self._schedules.current.get(key)
        claim = schedule.running if schedule else None
        if schedule is None or claim is None or claim.node != self._me:
            return
        await self._execute(schedule, claim, claim)

    async def _execute(self, schedule: Schedule, claim: ScheduledRun, run: ScheduledRun) -> None:
        """Does the work of ``run`` while the claim holds, and records its result."""
        plan = schedule.plan
        log.info("scheduled backup started", task=run.task, destination=plan.destination)
        working = asyncio.create_task(self._work(schedule, run.task))
        try:
            while self._holds(plan.key, claim) and not working.done():
                await asyncio.wait([working], timeout=ROUND_S)
                if run.task == "verification" and not working.done():
                    await self._back_up_during(plan.key, claim)
        finally:
            await cancel_all([working])
        if not working.cancelled():
            await self._record(plan, claim, run, working.result())

    async def _back_up_during(self, key: str, verification: ScheduledRun) -> None:
        """Makes the due backups of all schedules, while this node verifies one of them."""
        schedule = self._schedules.current.get(key)
        now_ms = self._clock.wall_ms()
        if schedule and schedule.running == verification and is_backup_due(schedule, now_ms):
            run = ScheduledRun("backup", self._me, schedule.revision, now_ms)
            await self._execute(schedule, verification, run)
        for other in self._schedules.current:
            if other != key:
                with suppress(NodeError):  # the next round tries again
                    await self._attend(other, may_verify=False)

    def _holds(self, key: str, claim: ScheduledRun) -> bool:
        schedule = self._schedules.current.get(key)
        return schedule is not None and schedule.running == claim

    async def _work(self, schedule: Schedule, task: Task) -> BackupResult:
        """Tries the schedule's secrets in turn while they are refused, and keeps the first that add
        a backup. An outage says nothing about them, and must not cost the operator's key."""
        if task == "verification" or not schedule.fallbacks:
            return await self._run_job(schedule, task, schedule.secrets)
        failures: list[BackupResult] = []
        for box in schedule.all_secrets:
            result = await self._run_job(schedule, task, box)
            if result.number:
                await self._keep_secrets(schedule, box)
                return _after_fallback(result, failures[0]) if failures else result
            if not result.is_refused:
                return result
            failures.append(result)
        return failures[0]

    async def _keep_secrets(self, schedule: Schedule, box: str) -> None:
        def chosen(found: Schedule | None) -> Schedule | None:
            if found is None or found.all_secrets != schedule.all_secrets:
                return found
            return replace(found, secrets=box, fallbacks=())

        with suppress(NodeError):  # the next backup tries them again
            await self._schedules.change(SYSTEM, schedule.plan.key, chosen)

    async def _run_job(self, schedule: Schedule, task: Task, box: str) -> BackupResult:
        try:
            secrets = await self._schedules.decrypt(box)
        except KeyRefused as refused:
            return BackupResult(error=str(refused), is_refused=True)
        sources = sorted(self._present(), key=lambda node: node != self._me)
        # A folder's run cannot move to another node, but it can read from another one.
        first = schedule.backup.failures % len(sources) if schedule.plan.node else 0
        job = BackupJob(task, schedule.plan, secrets, sources[first:] + sources[:first])
        return await self._runner.run(job)

    async def _record(
        self, plan: Plan, claim: ScheduledRun, begun: ScheduledRun, result: BackupResult
    ) -> None:
        """Tries until the result is stored, or another node has withdrawn the claim."""
        run = replace(
            begun,
            ended_ms=self._clock.wall_ms(),
            number=result.number,
            error=result.error[:TEXT_LENGTH_MAX],
            warning=result.warning[:TEXT_LENGTH_MAX],
        )
        about = {"task": run.task, "destination": plan.destination}
        if run.error:
            log.warning("scheduled backup failed", **about, reason=run.error)
        else:
            log.info("scheduled backup completed", **about, number=run.number)
        while self._holds(plan.key, claim):
            try:
                await self._end(plan.key, claim, run)
            except NodeError:
                await asyncio.sleep(ROUND_S)
            else:
                return

    async def _interrupt(self, key: str, claim: ScheduledRun) -> None:
        error = "the node stopped, or was cut off"
        run = replace(claim, ended_ms=self._clock.wall_ms(), error=error, interrupted=True)
        await self._end(key, claim, run)

    async def _end(self, key: str, claim: ScheduledRun, run: ScheduledRun) -> None:
        await self._schedules.change(SYSTEM, key, lambda found: found and ended(found, claim, run))

    async def _check_folder(self) -> None:
        """Forgets the backups in a folder that is gone, as on a machine that replaces another."""
        key = folder_key(self._me)
        own = self._schedules.current.get(key)
        if own and not own.timer and not await self._runner.has_backups(own.plan.destination):
            await self._schedules.change(SYSTEM, key, lambda found: _emptied(found, own.plan))
        self._folder_checked = True


def _after_fallback(result: BackupResult, failure: BackupResult) -> BackupResult:
    warning = (
        f"the schedule now uses saved credentials, because the newer ones failed: {failure.error}"
    )
    return replace(result, warning="; ".join(filter(None, (warning, result.warning))))


def _emptied(schedule: Schedule | None, plan: Plan) -> Schedule | None:
    if schedule is None or schedule.plan != plan or schedule.backup.completed is None:
        return schedule
    error = "the machine no longer has the folder"
    lost = replace(schedule.backup.completed, number=0, warning="", error=error)
    return replace(schedule, backup=Results(failed=lost, failures=1), verification=Results())

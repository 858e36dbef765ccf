"""Tries a schedule's destination before the schedule is stored.

An operator's shell may have other CAs, proxies, roles and file permissions than a node. So the
trial runs as a scheduled backup does, in a child of this node. It says nothing about other nodes.
"""

import asyncio

from node.protocol.model.ids import NodeId
from node.records.catalog.backup_schedules import Plan
from node.service.backups.runner import BackupJob, BackupRunner

TRIAL_S_MAX = 200.0
"""The six timeouts of a silent bucket fit into it, and the command waits a little longer."""


class BackupTrials:
    def __init__(self, me: NodeId, runner: BackupRunner | None) -> None:
        self._me = me
        self._runner = runner
        self._one_at_a_time = asyncio.Lock()

    async def problem_with(
        self, plan: Plan, secrets: str, present: Plan | None = None, deletes: int = 0
    ) -> str:
        """Returns an empty string if this node has written to the destination and read from it, and
        if the change from the ``present`` plan deletes at most ``deletes`` backups."""
        if plan.node not in ("", self._me):
            return f"only {plan.node} can try its folder, so that node must be running"
        if self._runner is None:
            return f"{self._me} makes no backups"
        job = BackupJob("trial", plan, secrets, (), present, deletes)
        try:
            async with asyncio.timeout(TRIAL_S_MAX), self._one_at_a_time:
                result = await self._runner.run(job)
        except TimeoutError:
            return f"{self._me} could not write to {plan.destination} within {TRIAL_S_MAX:g} s"
        return f"{self._me} cannot use the destination: {result.error}" if result.error else ""

"""``/-/backup-schedules``, used by ``gitquorum schedule-backup``. It is not public, so the OpenAPI
document omits it.

Only operators may change a schedule, because a scheduled backup contains the cluster's shared keys.
No answer contains a schedule's secrets.
"""

from collections.abc import Awaitable

import msgspec
from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN, OPERATOR
from api.problems import problem
from api.rest.answers import answer
from api.rest.bodies import read_json
from api.rest.router import ServiceRoutes, route
from node.common.answers.backups import ScheduledBackups
from node.common.crypto.keys import KeyRefused
from node.protocol.model.names import check_node_id
from node.records.access.basis import BasisChanged
from node.records.access.records import RecordRefused
from node.records.catalog.backup_schedules import BUCKET_KEY, Plan, folder_key

BODY_BYTES_MAX = 128 * 1024
"""A restored schedule comes with up to five sets of secrets, and each may have a private CA."""


class _NewSchedule(msgspec.Struct, forbid_unknown_fields=True):
    plan: Plan
    secrets: str = ""
    restored: bool = False
    """Whether the schedule comes from a backup. Its secrets are then encrypted already."""
    fallbacks: tuple[str, ...] = ()
    """Further encrypted secrets of a restored schedule."""
    given: str = ""
    """The secrets with which the restore has read the destination."""
    is_empty: bool = False
    """Whether the destination holds no backup, so that earlier results no longer apply."""
    basis: str = ""
    """If it is not the ``basis_of_plan`` of the present schedule, the status is 412."""
    deletes: int = 0
    """If the change would delete more backups than this, the status is 409."""


class BackupRoutes(ServiceRoutes):
    """The parameter ``node`` selects that node's folder instead of the bucket."""

    @route("GET", "/-/backup-schedules", CLUSTER_ADMIN)
    async def show(self) -> Response:
        return await self._after(self._service.backups.refresh())

    @route("PUT", "/-/backup-schedules", OPERATOR)
    async def set(self, request: Request) -> Response:
        new = await read_json(request, _NewSchedule, self._config, BODY_BYTES_MAX)
        backups = self._service.backups
        actor = request.state.who.name
        if new.restored:
            saved = new.secrets, *new.fallbacks
            return await self._after(backups.restore(actor, new.plan, *saved, given=new.given))
        return await self._after(self._set_after_trial(actor, new))

    async def _set_after_trial(self, actor: str, new: _NewSchedule) -> None:
        backups = self._service.backups
        backups.check(new.plan)
        await backups.refresh()
        schedule = backups.current.get(new.plan.key)
        present = schedule.plan if schedule else None
        trials = self._service.backup_trials
        failure = await trials.problem_with(new.plan, new.secrets, present, new.deletes)
        if failure:
            raise problem("conflict", f"Nothing was changed: {failure}.")
        await backups.set(actor, new.plan, new.secrets, is_empty=new.is_empty, basis=new.basis)

    @route("DELETE", "/-/backup-schedules", OPERATOR)
    async def remove(self, request: Request, node: str = "") -> Response:
        return await self._after(self._service.backups.remove(request.state.who.name, _key(node)))

    @route("POST", "/-/backup-schedules/runs", OPERATOR)
    async def request_run(self, request: Request, node: str = "") -> Response:
        return await self._after(
            self._service.backups.request_run(request.state.who.name, _key(node))
        )

    async def _after(self, work: Awaitable[None]) -> Response:
        try:
            await work
        except BasisChanged:
            raise
        except (RecordRefused, KeyRefused) as error:
            raise problem("invalid-request", f"Nothing was changed: {error}.") from error
        backups = self._service.backups
        plans = [msgspec.to_builtins(each.plan) for each in backups.current.values()]
        found = ScheduledBackups(schedules=backups.reports(), plans=plans)
        location = await backups.bucket_location()
        if location is not None:
            found["bucket"] = location
        return answer(found)


def _key(node: str) -> str:
    return folder_key(check_node_id(node)) if node else BUCKET_KEY

"""Changes the cluster's backup schedules, and reports them as this node knows them."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

import msgspec
import structlog
from msgspec.structs import replace

from node.cluster.replica.parts import ClusterView, Environment
from node.common.answers.backups import BucketLocation, ScheduledBackup
from node.common.crypto.hook_keys import decrypt_secret, encrypt_secret, read_hook_keys
from node.common.crypto.keys import KeyRefused
from node.common.ports.journal import LevelStore
from node.records.access.basis import BasisChanged
from node.records.access.credentials.makers import made_with
from node.records.access.hooks.hooks import OPERATOR
from node.records.access.records import RecordRefused
from node.records.catalog.backup_schedules import (
    BUCKET_KEY,
    FALLBACKS_MAX,
    Plan,
    Schedule,
    basis_of_plan,
    encode,
    planned,
    schedules_in,
)
from node.records.catalog.repositories import Lists
from node.records.catalog.restoration import awaits_takeover
from node.service.backups.report import report
from node.service.records.writer import RecordWriter

Edit = Callable[[Schedule | None], Schedule | None]

log = structlog.get_logger()


class BackupSchedules:
    """The caller checks rights. Changes raise ``RecordRefused``, ``KeyRefused`` and
    ``NodeError``."""

    def __init__(
        self, env: Environment, levels: LevelStore, cluster: ClusterView, writer: RecordWriter
    ) -> None:
        self._env = env
        self._levels = levels
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._writer = writer

    @property
    def current(self) -> dict[str, Schedule]:
        return schedules_in(self._catalog.lists)

    def is_held(self, schedule: Schedule) -> bool:
        return schedule.restored and awaits_takeover(self._catalog.lists)

    def reports(self) -> list[ScheduledBackup]:
        """A node that is cut off knows fewer runs, so it never reports too recent a backup."""
        now_ms = self._env.clock.wall_ms()
        return [report(each, now_ms, held=self.is_held(each)) for each in self.current.values()]

    async def bucket_location(self) -> BucketLocation | None:
        """Decoding drops the fields that the type lacks, and with them every secret."""
        schedule = self.current.get(BUCKET_KEY)
        if schedule is None:
            return None
        try:
            return msgspec.json.decode(await self.decrypt(schedule.secrets), type=BucketLocation)
        except KeyRefused, msgspec.DecodeError:
            return None

    async def refresh(self) -> None:
        await self._catalog.refresh()

    async def set(
        self, actor: str, plan: Plan, secrets: str, *, is_empty: bool = False, basis: str = ""
    ) -> None:
        """Raises ``BasisChanged`` if ``basis`` is given, and is not that of the present plan."""
        self.check(plan)
        box = secrets and encrypt_secret(secrets, await self._keys())
        now_ms = self._env.clock.wall_ms()

        def edit(earlier: Schedule | None) -> Schedule:
            present = earlier.plan if earlier else None
            # An earlier attempt of this request may have stored the plan.
            if basis and basis != basis_of_plan(present) and present != plan:
                raise BasisChanged
            return self._set_by(actor, planned(earlier, plan, box, now_ms, is_empty=is_empty))

        await self.change(actor, plan.key, edit)
        log.info("backup scheduled", destination=plan.destination, account=actor)

    def _set_by(self, actor: str, schedule: Schedule) -> Schedule:
        maker = actor.partition("/")[0]
        origin = made_with(actor, self._levels.current.active)
        return replace(schedule, by="" if maker == OPERATOR else maker, made_with=origin)

    async def restore(self, actor: str, plan: Plan, *saved: str, given: str = "") -> None:
        """Adopts a schedule from a backup, unless this cluster has one in use. It will try the
        ``given`` secrets, and then those ``saved`` ones that this cluster can decrypt."""
        self.check(plan)
        boxes = {given: encrypt_secret(given, await self._keys())} if given else {}
        for box in saved:
            with suppress(KeyRefused):
                boxes.setdefault(await self.decrypt(box), box)
        if not boxes:
            raise KeyRefused("this cluster's hook.key cannot decrypt the schedule's secrets")

        first, *fallbacks = boxes.values()
        restored = Schedule(
            plan,
            self._env.clock.wall_ms(),
            secrets=first,
            fallbacks=tuple(fallbacks[:FALLBACKS_MAX]),
            restored=True,
        )
        restored = self._set_by(actor, restored)
        await self.change(
            actor, plan.key, lambda own: own if own and not self.is_held(own) else restored
        )

    async def request_run(self, actor: str, key: str) -> None:
        await self.change(
            actor, key, lambda found: found and replace(found, revision=found.revision + 1)
        )

    async def remove(self, actor: str, key: str) -> None:
        await self.change(actor, key, lambda _: None)
        log.info("backup schedule removed", schedule=key, account=actor)

    async def change(self, actor: str, key: str, edit: Edit) -> None:
        """Applies ``edit`` to the newest version of one schedule. ``None`` stands for none."""

        def records(lists: Lists) -> dict[str, bytes | None]:
            before = schedules_in(lists).get(key)
            after = edit(before)
            if after == before:
                return {}
            return {key: encode(after) if after else None}

        await self._writer.update(actor, records)

    async def decrypt(self, box: str) -> str:
        secrets = box and decrypt_secret(box, await self._keys())
        if secrets is None:
            raise KeyRefused(
                f"the hook.key of {self._env.config.me} cannot decrypt the schedule's secrets: "
                "put the old hook.key on every node, or run schedule-backup again"
            )
        return secrets

    async def _keys(self) -> tuple[bytes, ...]:
        return await asyncio.to_thread(read_hook_keys, self._env.config.hook_key)

    def check(self, plan: Plan) -> None:
        if plan.node and plan.node not in self._cluster.nodes.members:
            raise RecordRefused(f"{plan.node} is not a member of this cluster")
        if not plan.destination.startswith("/" if plan.node else "s3://"):
            raise RecordRefused("the destination must be a bucket, or a node's folder by its path")

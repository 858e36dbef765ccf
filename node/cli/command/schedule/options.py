"""The options that say when scheduled backups are made, and which of them are kept."""

import os
import re
import time
from collections.abc import Container
from dataclasses import dataclass
from typing import Annotated, cast, get_args

import typer
from msgspec.structs import replace

from node.cli.client.errors import CommandError, Exit
from node.cli.command.schedule.reach import with_same_reach
from node.common.text.wording import counted
from node.records.catalog.backup_schedules import Hours, Plan, offset_minutes

NIGHTLY_FOLDER = {"last": 30}
USUAL = {"hourly": 24, "daily": 30, "monthly": 12}


def _count(what: str) -> typer.models.OptionInfo:
    return cast("typer.models.OptionInfo", typer.Option(ge=0, metavar="N", description=what))


@dataclass(frozen=True, kw_only=True)
class PlanOptions:
    every: Annotated[
        int,
        typer.Option(
            metavar="HOURS", description="The interval: 1, 2, 3, 4, 6, 8, 12 or 24 hours."
        ),
    ] = 24
    at: Annotated[
        str,
        typer.Option(
            metavar="HH:MM",
            description=(
                "When the backup runs, by this machine's clock. With --every, the other runs are "
                "counted from this time."
            ),
        ),
    ] = "02:30"
    keep: Annotated[
        int | None,
        _count("Keep the last N backups. In a new schedule, this replaces the default counts."),
    ] = None
    keep_hourly: Annotated[int | None, _count("Keep one backup for each of the last N hours.")] = (
        None
    )
    keep_daily: Annotated[int | None, _count("Keep one backup for each of the last N days.")] = None
    keep_monthly: Annotated[
        int | None, _count("Keep one backup for each of the last N months.")
    ] = None
    keep_all: Annotated[
        bool,
        typer.Option(
            "--keep-all",
            description="Never remove a backup. Use this if the credentials cannot delete.",
        ),
    ] = False
    verify_every: Annotated[
        int,
        typer.Option(
            ge=0,
            le=366,
            metavar="DAYS",
            description="Days between verifications of the backups. 0 means never.",
        ),
    ] = 7

    def plan(self, destination: str, node: str) -> Plan:
        """Returns the plan of a new schedule. Raises ``CommandError``."""
        at_minute, zone = self._time_and_zone()
        return Plan(
            destination=destination,
            node=node,
            every_h=self._hours(),
            at_minute=at_minute,
            zone=zone,
            verify_days=self.verify_every,
            keep=self._kept(self._default_counts(node, self.every)),
        )

    def updated(self, present: Plan, given: Container[str]) -> Plan:
        """Changes only the options that were ``given``, and keeps the reach of the others.
        Raises ``CommandError``."""
        every_h = self._hours() if "every" in given else present.every_h
        keep = with_same_reach(present, every_h, self._counts())
        if self._counts() and not keep:
            keep = self._default_counts(present.node, every_h)
        plan = replace(present, every_h=every_h, keep=self._kept(keep))
        if "at" in given:
            at_minute, zone = self._time_and_zone()
            plan = replace(plan, at_minute=at_minute, zone=zone)
        if "verify_every" in given:
            plan = replace(plan, verify_days=self.verify_every)
        return plan

    def check(self) -> None:
        """Raises ``CommandError`` for what is wrong whatever the present schedule is."""
        self._hours()
        self._time_and_zone()
        if self._counts() and self.keep_all:
            raise CommandError("--keep-all contradicts the other --keep options", Exit.USAGE)

    def _hours(self) -> Hours:
        if self.every not in get_args(Hours):
            raise CommandError("--every must be 1, 2, 3, 4, 6, 8, 12 or 24 hours", Exit.USAGE)
        return cast("Hours", self.every)

    def _time_and_zone(self) -> tuple[int, str]:
        """If this machine's zone has no known name, the time is converted to UTC."""
        if not re.fullmatch(r"([01][0-9]|2[0-3]):[0-5][0-9]", self.at):
            raise CommandError("write --at like 02:30", Exit.USAGE)
        hour, minute = map(int, self.at.split(":"))
        at_minute = 60 * hour + minute
        now = time.time()
        offset = time.localtime(now).tm_gmtoff // 60
        zone = _own_zone()
        if offset_minutes(zone, int(now * 1000)) == offset:
            return at_minute, zone
        return (at_minute - offset) % (24 * 60), ""

    def _counts(self) -> dict[str, int]:
        counts = {
            "last": self.keep,
            "hourly": self.keep_hourly,
            "daily": self.keep_daily,
            "monthly": self.keep_monthly,
        }
        return {kind: count for kind, count in counts.items() if count is not None}

    def _default_counts(self, node: str, every_h: int) -> dict[str, int]:
        if self.keep:
            return {}
        return NIGHTLY_FOLDER if node and every_h == 24 else USUAL

    def _kept(self, others: dict[str, int]) -> dict[str, int]:
        """Returns the given counts, and ``others`` for the kinds that were not given."""
        if self.keep_all:
            return {}
        kept = {kind: count for kind, count in (others | self._counts()).items() if count}
        if self._counts() and not kept:
            raise CommandError("at least one --keep option must stay above 0", Exit.USAGE)
        return kept


def given_options(context: typer.Context) -> set[str]:
    """Returns the parameters that are on the command line, even with their default value."""
    sources = {name: context.get_parameter_source(name) for name in context.params}
    return {name for name, source in sources.items() if source and source.name == "COMMANDLINE"}


def _own_zone() -> str:
    """Returns the name of this machine's time zone, which may be invalid."""
    setting = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    if setting.startswith("/"):
        return os.path.realpath(setting).rpartition("/zoneinfo/")[2]
    return setting


def utc_time(plan: Plan) -> str:
    """Returns the time of one of today's runs."""
    return clock(plan.utc_minute(int(time.time() * 1000)))


def clock(minute_of_day: int) -> str:
    hour, minute = divmod(minute_of_day, 60)
    return f"{hour:02}:{minute:02}"


def when(every_h: int, utc_time: str) -> str:
    if every_h == 24:
        return f"every day at {utc_time} UTC"
    interval = "hour" if every_h == 1 else f"{every_h} hours"
    return f"every {interval}, counted from {utc_time} UTC"


def what_is_kept(keep: dict[str, int]) -> str:
    parts = [
        f"the last {counted(count, 'backup')}" if kind == "last" else f"{count} {kind}"
        for kind, count in keep.items()
    ]
    return ", ".join(parts) or "all backups"

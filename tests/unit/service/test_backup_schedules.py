"""The cluster stores a backup schedule, any healthy node runs it, and every node reports only what
was completed. The backups themselves are scripted."""

import asyncio
import json
from contextlib import asynccontextmanager
from datetime import datetime
from math import inf
from unittest.mock import patch

import pytest

from node.common.crypto.hook_keys import encrypt_secret, new_hook_key, write_hook_keys
from node.common.crypto.keys import KeyRefused
from node.records.access.basis import BasisChanged
from node.records.catalog import restoration
from node.records.catalog.backup_schedules import (
    BUCKET_KEY,
    DAY_MS,
    HOUR_MS,
    INCOMPLETE_TRIES,
    Plan,
    Results,
    Schedule,
    ScheduledRun,
    basis_of_plan,
    decode,
    due,
    folder_key,
)
from node.service.backups.report import report
from node.service.backups.runner import BackupResult
from node.service.backups.scheduler import ABSENT_S
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated
from tests.support.waiting import until

BUCKET = Plan("s3://company/git")
FOLDER = Plan("/backup/git", A)
MIDNIGHT_MS = 20_000 * DAY_MS


class Runner:
    """One node's backups. Each takes ``takes_s``, and fails with ``error`` if that is set."""

    def __init__(self, node, jobs):
        self.takes_s = 3
        self.verifies_s = 3
        self.error = ""
        self.damage = ""
        self.has_folder = True
        self.cancelled = 0
        self._node = node
        self._jobs = jobs

    async def run(self, job):
        self._jobs.append((self._node, job))
        number = len(self._jobs)
        try:
            await asyncio.sleep(self.verifies_s if job.task == "verification" else self.takes_s)
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        if job.task == "verification":
            return BackupResult(error=self.damage)
        if job.secrets == "revoked":
            return BackupResult(error="access is denied", is_refused=True)
        return BackupResult(error=self.error) if self.error else BackupResult(number)

    async def remove_leftovers(self):
        pass

    async def has_backups(self, folder):
        return self.has_folder


class Scheduled(InProcessCluster):
    def __init__(self, **settings):
        super().__init__(heartbeat_s=3, suspect_after_s=7, **settings)
        self.jobs = []
        for node, box in self.boxes.items():
            box.backups = Runner(node, self.jobs)

    @property
    def runners(self):
        return [node for node, _ in self.jobs]

    async def schedule(self, plan, secrets=""):
        await self[A].service.backups.set("operator", plan, secrets)

    def shown(self, node, task="backup"):
        reports = self[node].service.backups.reports()
        return reports[0][task] if reports else {"state": None}

    async def reaches(self, state, *nodes, task="backup"):
        def is_shown():
            return all(self.shown(node, task)["state"] == state for node in nodes or self.nodes)

        await until(is_shown, timeout_s=400, every_s=1)

    async def starts(self, count):
        await until(lambda: len(self.jobs) >= count, timeout_s=400, every_s=0.5)

    def metrics(self, node):
        readings = self[node].runtime.readings()
        return {each.name: each.value for each in readings if each.name.startswith("backup_")}


@asynccontextmanager
async def with_hook_key(folder):
    async def inline(function, *arguments):
        return function(*arguments)

    write_hook_keys(folder / "hook.key", [new_hook_key()])
    with patch("asyncio.to_thread", inline):
        async with Scheduled(hook_key=folder / "hook.key") as cluster:
            yield cluster


@simulated
async def test_one_node_makes_the_backup_and_all_report_it_only_when_it_is_complete():
    async with Scheduled() as cluster:
        assert cluster.metrics(B) == {}
        cluster[A].backups.takes_s = 60
        cluster[A].backups.verifies_s = 60
        await cluster.schedule(Plan(BUCKET.destination, verify_days=7))
        await asyncio.sleep(50)
        assert cluster.shown(C)["state"] == "pending"
        assert cluster.metrics(C) == {"backup_age_seconds": inf, "backup_overdue": False}

        await cluster.reaches("ok", task="verification")
        assert [job.task for _, job in cluster.jobs] == ["backup", "verification"]
        for node in cluster.nodes:
            assert cluster.shown(node)["detail"] == "backup 1 was completed just now, by node-1"
            assert 60 <= cluster.metrics(node)["backup_age_seconds"] < 90
            assert cluster.metrics(node)["backup_unverified"] == 0


@simulated
async def test_another_node_finishes_the_backup_of_a_node_that_was_killed():
    async with Scheduled() as cluster:
        cluster[A].backups.takes_s = 1000
        await cluster.schedule(BUCKET)
        await cluster.starts(1)
        await cluster[A].crash()
        await cluster.reaches("ok", B, C)
        assert cluster.runners == [A, B]
        assert cluster.jobs[1][1].sources == [B, C]


@simulated
async def test_a_short_outage_ends_no_run_but_a_long_one_does():
    async with Scheduled() as cluster:
        cluster[A].backups.takes_s = 1000
        await cluster.schedule(BUCKET)
        await cluster.starts(1)
        cuts = {frozenset((A, B)), frozenset((A, C))}
        cluster.network.cut = cuts
        await asyncio.sleep(ABSENT_S / 2)
        cluster.network.cut = set()
        await asyncio.sleep(2 * ABSENT_S)
        assert cluster.runners == [A]

        cluster.network.cut = cuts
        await cluster.reaches("ok", B, C)
        cluster.network.cut = set()
        await cluster.reaches("ok")
        await until(lambda: cluster[A].backups.cancelled == 1, timeout_s=10, every_s=1)


@simulated
async def test_a_failed_run_is_reported_and_repeated_on_the_next_node():
    async with Scheduled() as cluster:
        cluster[A].backups.error = "no route to the bucket"
        await cluster.schedule(BUCKET)
        await cluster.reaches("failed")
        assert cluster.shown(C)["detail"].endswith("failed on node-1: no route to the bucket")
        assert cluster.shown(C)["age_s"] is None
        await cluster.reaches("ok")
        assert cluster.runners == [A, B]


@simulated
async def test_a_folder_stays_with_its_node_and_the_others_know_that_it_is_overdue():
    async with Scheduled() as cluster:
        await cluster.schedule(FOLDER)
        await cluster.reaches("ok")
        await cluster[A].crash()
        for box in cluster.boxes.values():
            box.clock.ahead_ms = 27 * HOUR_MS
        await cluster.reaches("overdue", B, C)
        await asyncio.sleep(60)
        assert cluster.metrics(B)["backup_overdue"] == 1
        assert cluster.runners == [A]

        await cluster[A].start()
        await cluster.reaches("ok")
        assert cluster.runners == [A, A]


@simulated
async def test_a_run_that_a_restart_has_interrupted_is_repeated():
    async with Scheduled() as cluster:
        await cluster.schedule(FOLDER)
        await cluster.starts(1)
        await cluster[A].crash()
        await cluster[A].start()
        await cluster.reaches("ok")
        assert cluster.runners == [A, A]


@simulated
async def test_a_machine_that_has_lost_its_folder_does_not_claim_the_backups_in_it():
    async with Scheduled() as cluster:
        await cluster.schedule(FOLDER)
        await cluster.reaches("ok")
        await cluster[A].crash()
        cluster[A].backups.has_folder = False
        cluster[A].backups.error = "the folder is missing"
        await cluster[A].start()
        await cluster.reaches("failed")
        assert cluster.metrics(B)["backup_age_seconds"] == inf


@simulated
async def test_damage_is_reported_until_a_verification_passes():
    async with Scheduled() as cluster:
        cluster[A].backups.damage = "1 file is damaged"
        await cluster.schedule(Plan(FOLDER.destination, A, verify_days=7))
        await cluster.reaches("failed", task="verification")
        assert cluster.metrics(C)["backup_unverified"] == 1
        cluster[A].backups.damage = ""
        await cluster[B].service.backups.request_run("operator", FOLDER.key)
        await cluster.reaches("ok", task="verification")
        assert [job.task for _, job in cluster.jobs] == ["backup", "verification"] * 2


@simulated
async def test_a_long_verification_delays_no_backup_of_any_schedule():
    async with Scheduled() as cluster:
        cluster[A].backups.verifies_s = 90
        await cluster.schedule(Plan(BUCKET.destination, verify_days=7))
        await cluster.starts(2)
        await cluster[B].service.backups.request_run("operator", BUCKET_KEY)
        await cluster.starts(3)
        await cluster.schedule(FOLDER)
        await asyncio.sleep(20)
        bucket, folder = cluster[C].service.backups.reports()
        assert bucket["backup"]["revision"] == 2
        assert bucket["verification"]["state"] == "pending"
        assert folder["backup"]["state"] == "ok"

        await cluster.reaches("ok", task="verification")
        assert cluster.shown(C, "verification")["revision"] == 2
        assert [job.task for _, job in cluster.jobs] == [
            "backup",
            "verification",
            "backup",
            "backup",
        ]


@simulated
async def test_another_destination_starts_without_results_and_removal_ends_its_run():
    async with Scheduled() as cluster:
        await cluster.schedule(BUCKET)
        await cluster.reaches("ok")
        cluster[A].backups.takes_s = 1000
        await cluster.schedule(Plan("s3://company/other"))
        assert cluster.shown(A)["state"] == "pending"
        await cluster.starts(2)
        await cluster[C].service.backups.remove("operator", BUCKET_KEY)
        await until(lambda: cluster[A].backups.cancelled == 1, timeout_s=10, every_s=1)
        await asyncio.sleep(60)
        assert cluster.metrics(A) == {}
        assert len(cluster.jobs) == 2


@pytest.mark.parametrize(("is_empty", "state"), [(False, "ok"), (True, "pending")])
@simulated
async def test_a_destination_keeps_its_results_unless_it_is_empty(is_empty, state):
    plan = Plan(BUCKET.destination, verify_days=7)
    async with Scheduled() as cluster:
        await cluster.schedule(plan)
        await cluster.reaches("ok", task="verification")
        await cluster[A].service.backups.set("operator", plan, "", is_empty=is_empty)
        assert cluster.shown(A)["state"] == state
        assert cluster.shown(A, "verification")["state"] == state
        await cluster.reaches("ok", task="verification")
        assert [job.task for _, job in cluster.jobs].count("verification") == 1 + is_empty


@simulated
async def test_secrets_are_stored_encrypted_and_outlast_a_rotation_of_the_key(tmp_path):
    async with with_hook_key(tmp_path) as cluster:
        await cluster.schedule(BUCKET, "the password")
        await cluster.reaches("ok")
        assert b"password" not in cluster[B].runtime.cluster.catalog.lists.cluster[BUCKET_KEY]

        old = (tmp_path / "hook.key").read_bytes().strip()
        write_hook_keys(tmp_path / "hook.key", [new_hook_key([old])])
        await cluster[A].service.backups.request_run("operator", BUCKET_KEY)
        await cluster.starts(2)
        assert [job.secrets for _, job in cluster.jobs] == ["the password"] * 2

        write_hook_keys(tmp_path / "hook.key", [new_hook_key()])
        await cluster[A].service.backups.request_run("operator", BUCKET_KEY)
        await cluster.reaches("failed")
        assert "cannot decrypt the schedule's secrets" in cluster.shown(B)["detail"]


@simulated
async def test_a_node_tells_where_the_bucket_is_but_no_secret(tmp_path):
    location = {"endpoint": "https://s3.example.org", "region": "eu-1", "virtual_host": True}
    secrets = {"secret": "AGE", "access_key": "key", "secret_key": "secret"}
    async with with_hook_key(tmp_path) as cluster:
        backups = cluster[A].service.backups
        assert await backups.bucket_location() is None
        await cluster.schedule(BUCKET, json.dumps(location | secrets))
        assert await backups.bucket_location() == location
        write_hook_keys(tmp_path / "hook.key", [new_hook_key()])
        assert await backups.bucket_location() is None


@simulated
async def test_a_restored_schedule_waits_for_the_takeover(tmp_path):
    async with with_hook_key(tmp_path) as cluster:
        writer = cluster[A].runtime.admin.writer
        backups = cluster[A].service.backups
        await writer.update("ada", lambda each: restoration.begun(each, restoration.Restoration()))
        with pytest.raises(KeyRefused):
            await backups.restore("operator", BUCKET, encrypt_secret("x", [new_hook_key()]))
        own = (tmp_path / "hook.key").read_bytes().strip()
        await backups.restore("operator", BUCKET, encrypt_secret("x", [own]))
        await asyncio.sleep(90)
        assert cluster.shown(B)["state"] == "held"
        assert cluster.metrics(B) == {}
        assert not cluster.jobs

        await writer.update("ada", lambda each: restoration.taken_over(each, 1))
        await cluster.reaches("ok")


@pytest.mark.parametrize(("given", "kept"), [("given", "given"), ("revoked", "saved")])
@simulated
async def test_only_a_refusal_makes_a_restored_schedule_use_its_saved_key(tmp_path, given, kept):
    async with with_hook_key(tmp_path) as cluster:
        backups = cluster[A].service.backups
        cluster[A].backups.error = "there is no quorum"
        own = (tmp_path / "hook.key").read_bytes().strip()
        await backups.restore("operator", BUCKET, encrypt_secret("saved", [own]), given=given)
        await cluster.reaches("failed")
        await cluster.reaches("ok" if kept == given else "warning")
        assert {job.secrets for _, job in cluster.jobs} == {given, kept}
        (box,) = backups.current[BUCKET_KEY].all_secrets
        assert await backups.decrypt(box) == kept


@simulated
async def test_a_stored_timer_is_run_by_no_node_and_becomes_overdue():
    stored = b'{"plan":{"destination":"/backup/git","node":"%s"},"since_ms":1000,"timer":true}'
    async with Scheduled() as cluster:
        timer = decode(stored % A.encode())
        await cluster[A].service.backups.change("operator", folder_key(A), lambda _: timer)
        await cluster.reaches("overdue")
        await asyncio.sleep(60)
        assert not cluster.jobs
        assert "systemd timer" in cluster.shown(B)["detail"]

        await cluster.schedule(FOLDER)
        await cluster.reaches("ok")


def completed(at_ms, plan=BUCKET):
    return Schedule(plan, 0, backup=Results(ScheduledRun("backup", A, 1, at_ms, at_ms, 1)))


@pytest.mark.parametrize(
    ("every_h", "last_h", "now_h", "is_due"),
    [
        (24, 2.6, 26.4, False),
        (24, 2.6, 26.5, True),
        (24, 2.4, 2.5, True),
        (24, 2.6, 500, True),
        (1, 2.5, 3.4, False),
        (1, 2.5, 3.5, True),
        (6, 20.5, 26.4, False),
        (24, 9000, 3, True),
    ],
)
def test_a_backup_is_due_once_its_time_has_come(every_h, last_h, now_h, is_due):
    plan = Plan(BUCKET.destination, every_h=every_h, at_minute=150)
    schedule = completed(MIDNIGHT_MS + int(last_h * HOUR_MS), plan)
    assert (due(schedule, MIDNIGHT_MS + int(now_h * HOUR_MS)) == "backup") == is_due


@pytest.mark.parametrize(
    ("zone", "day", "utc_time"),
    [
        ("Europe/Berlin", "2027-01-15", "01:30"),
        ("Europe/Berlin", "2027-07-15", "00:30"),
        ("Asia/Tokyo", "2027-07-15", "17:30"),
        ("No/Such_Zone", "2027-07-15", "02:30"),
    ],
)
def test_the_time_of_a_backup_follows_summer_time(zone, day, utc_time):
    at_ms = int(datetime.fromisoformat(f"{day}T{utc_time}Z").timestamp() * 1000)
    plan = Plan(BUCKET.destination, at_minute=150, zone=zone)
    schedule = completed(at_ms - DAY_MS + 1000, plan)
    assert due(schedule, at_ms - 1000) is None
    assert due(schedule, at_ms) == "backup"
    assert report(schedule, at_ms, held=False)["at"] == utc_time


def test_a_backup_from_the_future_is_not_reported_as_recent():
    shown = report(completed(MIDNIGHT_MS + DAY_MS), MIDNIGHT_MS, held=False)["backup"]
    assert shown["state"] == "overdue"
    assert shown["age_s"] is None


@pytest.mark.parametrize(("number", "next_h"), [(0, 2), (7, 24)])
def test_incomplete_backups_are_not_repeated_until_they_displace_the_others(number, next_h):
    at_ms = MIDNIGHT_MS + HOUR_MS
    failed = ScheduledRun("backup", A, 1, at_ms, at_ms, number, "a large file is lost")
    schedule = Schedule(BUCKET, 0, backup=Results(None, failed, INCOMPLETE_TRIES))
    hours = (hour for hour in range(1, 30) if due(schedule, MIDNIGHT_MS + hour * HOUR_MS))
    assert next(hours) == next_h


@simulated
async def test_a_plan_that_was_computed_from_an_outdated_one_is_refused():
    longer = Plan(BUCKET.destination, keep={"monthly": 36})
    async with Scheduled() as cluster:
        backups = cluster[B].service.backups
        await cluster.schedule(BUCKET)
        with pytest.raises(BasisChanged):
            await backups.set("operator", longer, "", basis=basis_of_plan(None))
        await backups.set("operator", longer, "", basis=basis_of_plan(BUCKET))
        await backups.refresh()
        assert backups.current[BUCKET_KEY].plan == longer

"""Tests the building blocks of a nemesis run: pack generation, the reproducible fault plan, and
response parsing."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.longruns.nemesis.clients import (
    Client,
    Recorder,
    _of_rest,
    refusal_of,
    told_committed,
    told_refused,
)
from tests.longruns.nemesis.faults import BROKER_KINDS, KINDS
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.history import History, Outcome
from tests.longruns.nemesis.plan import Tally, chosen
from tests.longruns.nemesis.run import _is_ours
from tests.longruns.nemesis.slow_disks import SLOW_KINDS


@pytest.mark.parametrize(
    ("line", "ours"),
    [
        (
            (
                '{"event": "Task exception was never retrieved", "level": "error", "exception": '
                '"…", "logger": "asyncio"}'
            ),
            True,
        ),
        ('{"event": "handler of claim failed", "level": "error", "logger": "broker.amqp"}', True),
        ('{"event": "scrub failed", "level": "error"}', True),
        ('{"event": "alarm", "reason": "damaged: refs/heads/main", "level": "error"}', False),
        ('{"event": "journal refused a write", "error": "disk full", "level": "error"}', False),
    ],
)
def test_a_log_line_fails_a_run_only_if_it_indicates_a_bug(line: str, ours: bool) -> None:
    """Uncaught exceptions are logged by asyncio, and must count too."""
    assert _is_ours(line) is ours


def test_unsupported_faults_are_skipped_and_reported(tmp_path: Path) -> None:
    kinds, said = chosen(["all"], FaultyCluster(tmp_path, disks=False, compiler=False))
    assert {kind.needs for kind in kinds} == {""}
    assert {each.partition(":")[0] for each in said} == {
        kind.name for kind in (*KINDS, *SLOW_KINDS) if kind.needs
    }
    with pytest.raises(ValueError, match="no such fault: earthquake"):
        chosen(["earthquake"], FaultyCluster(tmp_path))


def test_a_run_without_a_broker_omits_only_the_faults_of_the_broker(tmp_path: Path) -> None:
    with_broker, _ = chosen(["all"], FaultyCluster(tmp_path, disks=True, compiler=True))
    direct = FaultyCluster(tmp_path, disks=True, compiler=True, broker=False)
    kinds, impossible = chosen(["all"], direct)
    assert set(with_broker) - set(kinds) == set(BROKER_KINDS)
    assert not impossible


def test_a_fault_kind_is_reported_if_it_never_fired() -> None:
    tally = Tally()
    tally.fired["kill"] = 1
    assert "kill" not in tally.silent(KINDS)
    assert "pause" in tally.silent(KINDS)


@pytest.mark.parametrize(
    ("reason", "outcome", "transaction"),
    [
        (
            "outcome unknown, transaction 20261126-ab.1; it is being settled, see http://x",
            Outcome.UNKNOWN,
            "20261126-ab.1",
        ),
        ("quorum not reached (1/2): node-2 no answer", Outcome.ABORTED, None),
        ("quorum not reachable (1/2): node-2 unreachable; nothing was sent", Outcome.ABORTED, None),
        ("fetch first", Outcome.REJECTED, None),
    ],
)
def test_a_refusal_is_mapped_to_the_right_outcome(
    reason: str, outcome: Outcome, transaction: str | None
) -> None:
    told = told_refused(reason)
    assert told.outcome == outcome
    assert told.transaction == transaction


def test_an_acknowledgement_contains_the_version_and_the_transaction_id() -> None:
    told = told_committed(
        "remote: gitquorum: version 42 committed on 2/3 (quorum 2) tx 20261126-ab\n"
    )
    assert told.outcome == Outcome.COMMITTED
    assert told.version == 42
    assert told.transaction == "20261126-ab"


@pytest.mark.parametrize(
    ("status", "document", "outcome"),
    [
        (503, {"type": "/problems/quorum-not-reached", "transaction_id": "t"}, Outcome.ABORTED),
        (503, {"type": "/problems/busy"}, Outcome.REJECTED),
        (503, {"type": "/problems/storage-failed"}, Outcome.UNKNOWN),
        (500, {"type": "/problems/internal-error"}, Outcome.UNKNOWN),
        (409, {"type": "/problems/repository-exists"}, Outcome.REJECTED),
    ],
)
def test_a_problem_document_is_mapped_to_the_right_outcome(
    status: int, document: dict[str, str], outcome: Outcome
) -> None:
    assert refusal_of(status, json.dumps(document).encode()).outcome is outcome


def test_status_202_is_mapped_to_an_unknown_outcome() -> None:
    told = _of_rest(202, {}, b'{"transaction_id": "t"}')
    assert told.outcome == Outcome.UNKNOWN
    assert told.transaction == "t"


async def test_a_broken_connection_is_not_retried_and_has_an_unknown_outcome() -> None:
    """By default aiohttp retries a DELETE. If the node has died, the retry is refused and the
    request wrongly looks unsent."""
    taken: list[bytes] = []

    async def break_off(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        taken.append(await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    server = await asyncio.start_server(break_off, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    client = Client("somebody", {1: f"http://127.0.0.1:{port}"}, Recorder(History()))
    assert (await client.delete(1, "o/r")).outcome is Outcome.UNKNOWN
    assert len(taken) == 1
    server.close()
    await server.wait_closed()
    assert (await client.delete(1, "o/r")).outcome is Outcome.UNSENT
    await client.close()

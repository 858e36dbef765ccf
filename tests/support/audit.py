"""Writes a recorded history to a journal, and audits it."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from node.cli.command.audit.writers import Json
from node.cli.command.output import Output
from node.cli.diagnose.audit.audit import AuditFilter, write
from node.cli.diagnose.audit.lines import Writer
from node.cli.diagnose.audit.proof import Proofs
from node.cli.diagnose.journals import reading
from node.config import Config
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import Oid
from node.storage.journal.journal import SqliteJournal
from tests.support.in_process.runtime import A

Capture = pytest.CaptureFixture[str]


@dataclass
class Recorded:
    """The signed history of a cluster, and the access records in its packs."""

    entries: list[HistoryEntry] = field(default_factory=list)
    blobs: Mapping[Oid, bytes] = field(default_factory=dict)
    config: Config = None  # type: ignore[assignment]


async def keep(entries: Iterable[HistoryEntry], folder: Path) -> None:
    journal = SqliteJournal.open(folder, node=A, cluster="test")
    for entry in entries:
        change = entry.change
        await journal.write(
            CommitOp(change.repository, change), at_ms=1, certificate=entry.certificate
        )
    await journal.close()


def run(recorded: Recorded, disk: Path, writer: Writer, **wanted: Any) -> int:
    """Runs the audit and returns the number of entries that fail verification."""
    with reading(disk) as journal:
        encryption = {"node": A, "encrypted": True}
        return write(
            journal,
            Proofs(recorded.config),
            lambda oids: recorded.blobs,
            AuditFilter(**wanted),
            writer,
            encryption,
            Output(),
        )


def lines(recorded: Recorded, disk: Path, capsys: Capture, **wanted: Any) -> list[dict[str, Any]]:
    run(recorded, disk, Json(), **wanted)
    changes: list[dict[str, Any]] = json.loads(capsys.readouterr().out)["changes"]
    return changes

"""Tests backup and restore against a node that has missing objects, a missing certificate or an
unreadable pack."""

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.sending import ref_batches
from node.cli.client.sending.push import PushOptions
from node.cli.client.sending.push_report import PushFailed
from node.common.ports.errors import PeerUnreachable, ReadUnavailable, StorageError
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.service.repositories.snapshots import NodeSnapshots
from tests.support.fakes.command_cluster import Recorder
from tests.support.values.backup import NODE, snapshot


def test_a_ref_push_is_retried_if_the_node_reports_missing_objects(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    missing = PushFailed("refs/tags/v1", "missing necessary objects")
    monkeypatch.setattr(ref_batches, "PAUSE_S", 0)
    monkeypatch.setattr(ref_batches, "push", Mock(side_effect=[missing, missing, None, missing]))
    assert (
        len(
            list(
                ref_batches.written(
                    "",
                    "acme/web",
                    {"refs/tags/v1": "1" * 40},
                    None,
                    Recorder(),
                    options=PushOptions({}),
                )
            )
        )
        == 1
    )
    with pytest.raises(CommandError, match="missing"):
        list(
            ref_batches.written(
                "",
                "acme/web",
                {"refs/tags/v1": "1" * 40},
                Path("too-small.pack"),
                Recorder(),
                options=PushOptions({}),
            )
        )


async def test_a_node_without_the_last_certificate_fetches_it_from_a_peer() -> None:
    made = snapshot()
    register = replace(
        made.register, voters=VoterSet.of([NODE, NodeId("node-2"), NodeId("node-3")])
    )
    parts: Any = Mock()
    parts.config.me = NODE
    parts.journal.history = AsyncMock(return_value=(replace(made.entry, certificate=None),))
    away = PeerUnreachable("away")
    other = Mock(entries=(snapshot(at_ms=1).entry,))
    parts.peers.request = AsyncMock(side_effect=[away, Mock(entries=(made.entry,)), away, other])
    is_rewritten = AsyncMock(return_value=False)
    snapshots = NodeSnapshots(parts, parts, parts, Mock(), Mock(), Mock(), is_rewritten, Mock())
    assert (await snapshots.proof(register)).entry == made.entry
    with pytest.raises(ReadUnavailable, match="certificate of version 1"):
        await snapshots.proof(register)


async def test_an_unreadable_pack_does_not_stop_the_backup_of_other_repositories() -> None:
    parts: Any = Mock()
    parts.store.inline.return_value = ()
    parts.journal.inline_pack = AsyncMock(return_value=None)
    parts.store.reader.open_pack = AsyncMock(side_effect=StorageError("EIO"))
    stream = await NodeSnapshots(
        parts, parts, parts, Mock(), Mock(get=AsyncMock(return_value=Mock())), *[Mock()] * 3
    ).pack(Mock(), "pack-1")
    assert stream is not None
    assert [chunk async for chunk in stream] == []
    parts.damage_signs.add.assert_called_once()

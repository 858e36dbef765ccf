"""A backup from cluster level 6 can be restored into a cluster at level 5."""

from unittest.mock import Mock

import pytest

from node.command.backup.backup import backup
from node.command.backup.restore import restore
from node.protocol.features import Feature
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

WEB = "acme/web"


def test_the_record_of_an_unfinished_restore_does_not_block_the_accounts(tmp_path, monkeypatch):
    first = tmp_path / "first"
    second = tmp_path / "second"
    with operated(tmp_path / "old") as old:
        old.do("PATCH", "/access", {"acme": {"kind": "group"}})
        old.do("POST", "/repos", {"repo_id": WEB})
        old.do("PATCH", "/access", {WEB: {"protect": {"HEAD": {"statuses": ["ci"]}}}})
        backup(old.url, first, None, Recorder())
        old.do("DELETE", f"/repos/{WEB}")
        with monkeypatch.context() as patch:
            patch.setattr(
                "node.backup.restore.rebuild.upload_all", Mock(side_effect=KeyboardInterrupt)
            )
            with pytest.raises(KeyboardInterrupt):
                restore(old.url, first, Recorder())
        assert "unfinished" in old.do("GET", "/access")["records"][WEB]
        backup(old.url, second, None, Recorder())

    monkeypatch.setattr(Feature.UNFINISHED_RUNS, "level", 1000)
    with operated(tmp_path / "new") as new:
        restore(new.url, second, Recorder())
        records = new.do("GET", "/access")["records"]
    assert "acme" in records
    assert records[WEB]["protect"] == {"HEAD": {"push": ["admin"]}}

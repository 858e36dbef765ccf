"""The latest release and the current code run side by side."""

import os
import sqlite3
from contextlib import closing

import pytest

from node.protocol.levels import FINAL
from node.storage.journal.journal import FILE_NAME, FOLDER_NAME
from node.storage.journal.levels import write_levels
from tests.compatibility import checkout
from tests.compatibility.fixtures import LATEST, extract
from tests.longruns.rolling_upgrade import SHORT, upgrade_from
from tests.support.cluster.harness import run
from tools.installer.switch import PROBE


@pytest.mark.long
def test_a_rollback_finds_out_whether_the_latest_release_can_open_the_journal(tmp_path):
    reason = checkout.why_unavailable(LATEST)
    if reason:
        pytest.skip(reason)
    python = checkout.extract(LATEST, tmp_path / "release") / ".venv/bin/python"
    extract(LATEST, "clean", tmp_path)
    node = tmp_path / ".gitquorum/node-1"

    def is_too_new():
        command = [str(python), "-Ic", PROBE.read_text(), str(node / "node.toml"), "--journal"]
        return run(command, os.environ, tmp_path).json()["journal_is_too_new"]

    assert not is_too_new()
    with closing(sqlite3.connect(node / "data" / FOLDER_NAME / FILE_NAME)) as db, db:
        write_levels(db, FINAL)
    assert is_too_new()


@pytest.mark.cluster
def test_a_cluster_is_upgraded_downgraded_and_finalized_under_load_without_losing_a_write(tmp_path):
    reason = checkout.why_unavailable(LATEST)
    if reason:
        pytest.skip(reason)
    results = list(upgrade_from(checkout.extract(LATEST, tmp_path / "release"), tmp_path, SHORT))
    assert [each["stage"] for each in results] == ["before", *SHORT.stages]
    assert all(
        each["acknowledged"] and each["statuses_and_releases"]["acknowledged"] for each in results
    ), results

"""A node whose key's folder is read-only records its cluster elsewhere, or needs a permit (I3)."""

import os

import pytest

from node.cluster.peers.founding import FoundingRecord
from node.storage.node_list import DiskFolder, make_state_folder
from node.storage.reset import request_reset, reset_if_requested

RECORD = FoundingRecord(("a journal",))


@pytest.fixture
def key(tmp_path, monkeypatch):
    """A key in a folder that is read-only, even for root."""
    for name in ("etc", "home", "data"):
        (tmp_path / name).mkdir()
    key = tmp_path / "etc/key.pem"
    key.write_text("a key")
    access = os.access
    monkeypatch.setattr(
        os, "access", lambda path, *rest, **more: path != key.parent and access(path, *rest, **more)
    )
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.delenv("XDG_STATE_HOME", raising=False)
    return key


def outside(data, key):
    make_state_folder(data, key)
    return DiskFolder.outside(data, key)


def test_the_record_is_in_the_users_state_folder_and_belongs_to_the_key(key, tmp_path):
    data = tmp_path / "data"
    outside(data, key).write_founding(RECORD)
    assert outside(data, key).founding_file.parent == tmp_path / "home/.local/state/gitquorum"
    assert outside(data, key).read() == (RECORD, None)
    key.write_text("the key of another cluster")
    assert outside(data, key).read() == (None, None)


def test_a_record_still_counts_after_the_keys_folder_has_become_writable(key, tmp_path):
    outside(tmp_path / "data", key).write_founding(RECORD)
    moved = tmp_path / "key.pem"
    key.rename(moved)
    assert outside(tmp_path / "data", moved).read() == (RECORD, None)


def test_a_record_still_counts_after_the_keys_folder_has_become_read_only(key, tmp_path):
    DiskFolder.of_key(key).write_founding(RECORD)
    assert outside(tmp_path / "data", key).read() == (RECORD, None)


@pytest.mark.parametrize("home", [".", "data", "missing"])
def test_a_home_that_could_vanish_with_the_data_is_not_used(key, tmp_path, monkeypatch, home):
    monkeypatch.setenv("HOME", str(tmp_path / home))
    assert not outside(tmp_path / "data", key).writable


def test_a_reset_removes_the_record_from_the_state_folder(key, tmp_path):
    data = tmp_path / "data"
    outside(data, key).write_founding(RECORD)
    request_reset(data, may_found=True)
    reset_if_requested(data, key)
    assert outside(data, key).read() == (None, None)


@pytest.mark.parametrize("may_found", [False, True])
def test_a_reset_can_permit_one_founding(key, tmp_path, monkeypatch, may_found):
    monkeypatch.setenv("HOME", str(tmp_path / "missing"))
    data = tmp_path / "data"
    request_reset(data, may_found=may_found)
    reset_if_requested(data, key)
    folder = DiskFolder.of_data(data)
    assert folder.may_found is may_found
    folder.write_founding(RECORD)
    assert not folder.may_found

"""Finds folders regardless of case, without scanning a large owner's folder each time."""

import os

import pytest

from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.storage.git import namesakes
from node.storage.git.repositories import Repositories


def make(repositories, name):
    voters = VoterSet.of([NodeId("node-1")])
    repositories.write_refs(Register(RepoId(name.lower()), voters, exists=True, name=name))


@pytest.fixture
def scans(monkeypatch):
    """The folders that have been scanned. One with more than three entries is large."""
    scanned = []
    listdir = os.listdir
    monkeypatch.setattr(namesakes, "SCANNED_MAX", 3)
    monkeypatch.setattr(os, "listdir", lambda path: scanned.append(path) or listdir(path))
    return scanned


def test_a_large_folder_is_scanned_once_and_follows_later_changes(tmp_path, scans):
    repositories = Repositories(tmp_path)
    find = repositories.locations.namesakes
    for name in ("acme/a", "acme/Web", "acme/c", "acme/d", "Bob/a", "carol/a", "dave/a"):
        make(repositories, name)
    assert find("acme/web") == ["acme/Web"]
    assert find("acme/a") == ["acme/a"]
    assert find("acme/absent") == []
    assert find("bob/a") == ["Bob/a"]

    for name in ("acme/WEB", "acme/web", "acme/New", "ACME/new"):
        make(repositories, name)
    repositories.trash("acme/Web")
    assert sorted(find("acme/web")) == ["acme/WEB", "acme/web"]
    assert sorted(find("acme/new")) == ["ACME/new", "acme/New"]
    assert scans.count(tmp_path) == 1
    assert scans.count(tmp_path / "acme") == 1


def test_a_folder_with_too_many_capitalized_names_is_scanned_each_time(
    tmp_path, scans, monkeypatch
):
    monkeypatch.setattr(namesakes, "NAMES_MAX", namesakes.FOLDER_NAMES + 3)
    repositories = Repositories(tmp_path)
    for name in "ABCD":
        make(repositories, f"acme/{name}")
    assert repositories.locations.namesakes("acme/a") == ["acme/A"]
    assert repositories.locations.namesakes("acme/d") == ["acme/D"]
    assert scans.count(tmp_path / "acme") == 2


def test_files_and_links_are_no_namesakes(tmp_path):
    (tmp_path / "real").mkdir()
    (tmp_path / "Web").symlink_to(tmp_path / "real")
    (tmp_path / "web").touch()
    assert namesakes.Namesakes().find(tmp_path, "web") == []

"""Serves files for which git lacks the memory. Git gets a lower limit here than in a worker, so
that the files can be smaller."""

import os
import shutil

import pytest

from node.service.workers import git as git_module
from node.service.workers import worker
from node.service.workers.budget import Budget
from node.service.workers.git import Git, TooMuch
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.html.job import PageJob
from node.service.workers.jobs import Limits
from node.service.workers.objects.calls import Call
from tests.support.in_process.git_node import git

MEMORY_BYTES = 16 * 1024**2
SIZES = {"added": 20 * 1024**2, "grown": 21 * 1024**2, "shortened": 2 * 1024**2, "deleted": 0}
"""The file's size in each commit, which has a tag of that name. The largest is the deltas' base."""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("huge")
    content = b"".join(b"%1023d\n" % row for row in range(max(SIZES.values()) // 1024))
    git("init", str(folder))
    for tag, size in SIZES.items():
        (folder / "note").write_text(f"The file was {tag}.\n")
        (folder / "data").write_bytes(content[:size]) if size else (folder / "data").unlink()
        git("add", "--all", cwd=folder)
        git("-c", "user.name=A", "-c", "user.email=a@b", "commit", "-m", tag, cwd=folder)
        git("tag", tag, cwd=folder)
    git("repack", "-ad", cwd=folder)
    git("config", "core.bigFileThreshold", "1m", cwd=folder)
    return folder / ".git"


@pytest.fixture(autouse=True)
def little_memory(folder, tmp_path, monkeypatch):
    limited = tmp_path / "git"
    limited.write_text(
        f'#!/bin/sh\nulimit -d {MEMORY_BYTES // 1024}\nexec {shutil.which("git")} "$@"\n'
    )
    limited.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    with pytest.raises(TooMuch):
        Git(str(folder)).blob(place(folder, "shortened:data")[3], 1)


def place(folder, revision):
    return str(folder), (), revision, git("rev-parse", revision, cwd=folder).decode().strip()


def run(job):
    result = worker.run(job, Budget(Limits(60, 60, signed_in=True)), None)
    assert (result.fault, result.unreadable, result.status) == ("", "", 200)
    return result


def page(folder, revision, kind, path="", **options):
    return run(PageJob(*place(folder, revision), path, kind=kind, repository="a/b", **options))


def raw(folder, revision, operation, path=""):
    where = place(folder, revision)
    return run(Call(*where, path, operation=operation, media="raw", api_url="", web_url=""))


@pytest.mark.parametrize("tag", ["added", "grown", "shortened"])
def test_a_file_has_a_page_and_can_be_downloaded(folder, tag, monkeypatch):
    monkeypatch.setattr(git_module, "SAMPLED_BYTES_MAX", MEMORY_BYTES)
    assert b"Download it with Raw" in page(folder, tag, "files", "data").html
    downloads = (
        page(folder, tag, "blob", "data"),
        raw(folder, tag, "contents", "data"),
        raw(folder, f"{tag}:data", "blob"),
    )
    oid = place(folder, f"{tag}:data")[3]
    assert {(each.oid, each.size_bytes) for each in downloads} == {(oid, SIZES[tag])}


@pytest.mark.parametrize("tag", SIZES)
def test_a_commit_has_a_page_and_so_has_each_of_its_files(folder, tag):
    listed = page(folder, tag, "commit").html
    assert b"data" in listed
    assert b"note" in listed
    assert b"data" in page(folder, tag, "commit", choices=Choices(file=1)).html
    assert b"The file was" in page(folder, tag, "commit", choices=Choices(file=2)).html

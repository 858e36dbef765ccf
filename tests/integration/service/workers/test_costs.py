"""Counts the git processes of a job, and the output that it reads."""

import gzip
import json
import os
import resource
import shutil
from contextlib import closing
from io import BytesIO
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from node.service.workers import git as git_module
from node.service.workers import processes, revision_search, worker
from node.service.workers.budget import Budget
from node.service.workers.git import Git, ObjectReader
from node.service.workers.git_output import Header
from node.service.workers.html import search_results
from node.service.workers.html.job import PageJob
from node.service.workers.jobs import Limits
from node.service.workers.objects.calls import Call, Search
from tests.support.in_process.git_node import git

MANY = 2000
TEXT = "a needle\n" * 12
LARGE = "x" * (git_module.READ_AHEAD_BYTES_MAX + 1)
FILES = {
    "top": ("644", "top"),
    "top\r": ("644", "with a carriage return"),
    "src/plain": ("644", "plain"),
    "src/plain/é": None,
    "src/empty": ("644", ""),
    "src/run": ("755", "run"),
    "src/link": ("120000", "plain"),
    "src/large": ("644", LARGE),
    "src/é @{1}/a b": ("644", "odd"),
    "src/module": None,
    "src/absent": None,
    "absent/plain": None,
    "src": None,
    "src/é @{1}": None,
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("costs")
    files = FILES | {f"many/{number:04}": ("644", TEXT) for number in range(MANY)}
    script = "commit refs/heads/main\ncommitter A <a@b> 1 +0000\ndata 0\n"
    script += f"M 160000 {'1' * 40} src/module\n"
    for path, file in files.items():
        if file:
            mode, text = file
            script += f"M {mode} inline {path}\ndata {len(text)}\n{text}\n"
    git("init", "--bare", str(folder))
    git("fast-import", cwd=folder, stdin=script.encode())
    return folder


@pytest.fixture
def place(folder):
    return str(folder), (), "main", git("rev-parse", "main", cwd=folder).decode().strip()


@pytest.fixture
def commands(monkeypatch):
    started = []
    start = Git._start

    def recorded(self, words):
        started.append(words[0])
        return start(self, words)

    monkeypatch.setattr(Git, "_start", recorded)
    return started


@pytest.fixture
def kept(monkeypatch):
    monkeypatch.setattr(processes, "USED_S_MAX", 60)
    with closing(processes.KeptProcesses()) as made:
        yield made


def run(job, kept=None):
    result = worker.run(job, Budget(Limits(60, 60, signed_in=True)), kept)
    assert (result.fault, result.unreadable) == ("", "")
    return result


def json_of(result):
    return json.loads(gzip.decompress(result.body) if result.compressed else result.body)


@pytest.mark.parametrize("path", FILES)
def test_a_path_is_located_as_ls_tree_lists_it(place, path):
    job = PageJob(*place, path, kind="blob", repository="a/b")
    reader = Git(job.folder)
    listed = reader.entries(job.oid, "--", path)
    if not listed:
        with pytest.raises(git_module.Absent):
            reader.locate(job)
        return
    assert reader.locate(job) == (job.oid, listed[0])
    if FILES[path]:
        assert reader.blob(listed[0].oid, len(LARGE)).decode() == FILES[path][1]


@pytest.mark.parametrize("path", ["", "src", "many", "src/é @{1}"])
@pytest.mark.parametrize("tree_bytes_max", [0, git_module.TREE_BYTES_MAX])
def test_a_folder_is_listed_as_ls_tree_lists_it(place, path, tree_bytes_max, monkeypatch):
    monkeypatch.setattr(git_module, "TREE_BYTES_MAX", tree_bytes_max)
    reader = Git(place[0])
    listed = reader.entries(place[3], *(("--", f"{path}/") if path else ()))
    assert reader.children(place[3], path) == (listed, True)


def test_one_process_reads_the_small_files_of_many_jobs(place, commands, kept):
    for path in "top", "src/plain", "src/empty":
        raw = run(PageJob(*place, path, kind="blob", repository="a/b"), kept)
        assert raw.content.decode() == FILES[path][1]
        run(PageJob(*place, path, kind="files", repository="a/b"), kept)
        run(Call(*place, path, operation="contents", api_url="", web_url=""), kept)
    assert commands == ["cat-file"]


def test_the_rest_of_a_large_file_is_not_taken_for_the_next_one(place, kept):
    run(PageJob(*place, "src/large", kind="blob", repository="a/b"), kept)
    raw = run(PageJob(*place, "top", kind="blob", repository="a/b"), kept)
    assert raw.content == b"top"


def test_a_kept_process_does_not_show_a_hidden_pack(folder, place, kept, tmp_path):
    copied = shutil.copytree(folder, tmp_path / "copy")
    git("repack", "-ad", cwd=copied)
    job = PageJob(str(copied), (), place[3], place[3], "top", kind="blob", repository="a/b")
    assert run(job, kept).content == b"top"
    (index,) = copied.glob("objects/pack/*.idx")
    index.rename(index.with_suffix(".replaced"))
    assert run(job, kept).status == 404


def test_a_pack_that_is_truncated_under_a_kept_process_is_damage(folder, place, kept, tmp_path):
    copied = shutil.copytree(folder, tmp_path / "copy")
    git("repack", "-ad", cwd=copied)
    job = PageJob(str(copied), (), place[3], place[3], "top", kind="blob", repository="a/b")
    assert run(job, kept).content == b"top"
    (pack,) = copied.glob("objects/pack/*.pack")
    pack.chmod(0o644)
    os.truncate(pack, 0)
    assert worker.run(job, Budget(Limits(60, 60, signed_in=True)), kept).unreadable


def test_the_size_of_a_large_file_is_known_without_its_content(tmp_path):
    """Git sends the header at once, but may lack the memory for the content of a large delta."""
    header = Header("1" * 40, "blob", 300 * 1024**2)
    with (tmp_path / "requests").open("wb") as requests:
        reader = ObjectReader(requests.fileno(), BytesIO("{} {} {}\n".format(*header).encode()))
        assert reader.object(header.oid, 1024) == (header, None)


def test_the_beginning_of_a_large_file_is_read(place):
    reader = Git(place[0])
    (entry,) = reader.entries(place[3], "--", "src/large")
    assert reader.blob(entry.oid, 5) == b"xxxxx"


def test_a_short_filtered_list_of_commits_walks_once(place, commands):
    assert run(Call(*place, "top", operation="log", api_url="", web_url="")).total == 1
    assert commands.count("rev-list") == 1


def test_a_kept_process_finds_a_new_pack(folder, place, commands, kept, tmp_path):
    copied = shutil.copytree(folder, tmp_path / "copy")
    job = PageJob(str(copied), (), "main", place[3], "src", kind="files", repository="a/b")
    run(job, kept)
    script = "commit refs/heads/new\ncommitter A <a@b> 2 +0000\ndata 0\n"
    script += "M 644 inline new\ndata 5\nfresh\n"
    git("-c", "fastimport.unpackLimit=0", "fast-import", cwd=copied, stdin=script.encode())
    assert list(copied.glob("objects/pack/*.idx"))
    new = git("rev-parse", "new", cwd=copied).decode().strip()
    commands.clear()
    assert run(replace(job, oid=new[:10], path="new", kind="blob"), kept).content == b"fresh"
    call = Call(str(copied), (), "new", new, operation="contents", api_url="", web_url="")
    assert [each["size"] for each in json_of(run(call, kept))] == [5]
    assert not commands


def test_a_process_ends_with_the_copy_or_after_long_use(place, commands, kept, monkeypatch):
    job = PageJob(*place, kind="archive", repository="a/b")
    run(job, kept)
    run(replace(job, copy=(1,)), kept)
    assert commands == ["cat-file"] * 2
    monkeypatch.setattr(processes, "USED_S_MAX", 0)
    run(replace(job, copy=(1,)), kept)
    assert not kept


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")
def test_a_kept_process_loses_the_limits_of_a_walk(place, kept):
    run(PageJob(*place, "src", kind="files", repository="a/b"), kept)
    with closing(kept.take(("cat-file", "--batch"))) as process:
        for kind in resource.RLIMIT_DATA, resource.RLIMIT_CPU:
            assert resource.prlimit(process.pid, kind) == resource.getrlimit(kind)


def test_a_large_raw_file_is_left_to_the_node(place):
    raw = run(PageJob(*place, "src/large", kind="blob", repository="a/b"))
    assert (raw.content, raw.size_bytes) == (None, len(LARGE))


def test_a_search_reads_no_further_than_the_first_match_that_it_does_not_show(place, monkeypatch):
    read = Mock(side_effect=revision_search.searchable)
    monkeypatch.setattr(revision_search, "searchable", read)
    page = run(PageJob(*place, kind="find", repository="a/b", query="needle"))
    assert page.html.count(b"All matching lines") == search_results.FILES_MAX
    assert b'rel="next"' in page.html
    assert not page.hurried
    assert read.call_count == search_results.FILES_MAX + 1

    read.reset_mock()
    job = Search(*place, query="needle", regex=False, ignore_case=True, matches_max=5)
    found = json_of(run(job))
    assert (len(found["matches"]), found["complete"]) == (5, False)
    assert read.call_count == 1


def test_a_search_counts_a_file_that_is_too_large_and_goes_on(place, monkeypatch):
    monkeypatch.setattr(revision_search, "FILE_BYTES_MAX", len(LARGE) - 1)
    job = Search(*place, query="^(plain|run|x+)$", regex=True, ignore_case=False, matches_max=9)
    found = json_of(run(job))
    assert [each["path"] for each in found["matches"]] == ["src/plain", "src/run"]
    assert found["skipped"]["too_large"] == 1
    assert not found["complete"]


def test_a_search_that_runs_out_of_time_offers_the_next_page(place, monkeypatch):
    monkeypatch.setattr(Budget, "for_walk", lambda budget, anonymous_s: -1)
    page = run(PageJob(*place, kind="find", repository="a/b", query="needle", start=7))
    assert b"The next page continues the search" in page.html
    assert b"start=7" in page.html
    assert page.hurried


def test_a_slow_search_shows_the_matching_names_first(place):
    budget = Budget(Limits())
    worker.run(PageJob(*place, kind="find", repository="a/b", query="plain"), budget)
    preview = budget.preview().html
    assert b"src/plain" in preview
    assert b"<mark>" not in preview


def test_a_tree_that_arrives_in_pieces_is_listed_whole(place, monkeypatch):
    monkeypatch.setattr(git_module, "READ_BYTES", 101)
    result = run(Call(*place, operation="tree", api_url="", web_url="", recursive=True))
    listed = json_of(result)
    entries = Git(place[0]).entries("-r", "-t", place[3])
    assert result.compressed
    assert not listed["truncated"]
    assert [
        (each["mode"], each["sha"], each.get("size", 0), each["path"]) for each in listed["tree"]
    ] == [(each.mode, each.oid, each.size, each.path) for each in entries]

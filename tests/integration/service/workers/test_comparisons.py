"""The API's comparison of two commits agrees with git, although it computes only what it shows."""

import gzip
import json
from itertools import product

import pytest

from node.service.workers import worker
from node.service.workers.budget import Budget
from node.service.workers.jobs import Limits
from node.service.workers.objects import history
from node.service.workers.objects.calls import Call
from tests.support.in_process.git_node import git

PARENTS = {1: [], 2: [1], 3: [1], 4: [2, 3], 5: [3, 2], 6: [4], 7: [6], 8: [5]}
"""Commits 7 and 8 have two merge bases."""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("comparisons")
    script = ""
    for mark, parents in PARENTS.items():
        script += (
            f"commit refs/heads/c{mark}\nmark :{mark}\ncommitter A <a@b> {mark} +0000\ndata 0\n"
        )
        for word, parent in zip(("from", "merge"), parents, strict=False):
            script += f"{word} :{parent}\n"
        script += f"M 644 inline file{mark}\ndata 2\n{mark}\n"
        if mark == 7:
            script += "R file1 a renamed file\n"
    git("init", "--bare", str(folder))
    git("fast-import", cwd=folder, stdin=script.encode())
    return folder


def words(folder, *command):
    return git(*command, cwd=folder).decode().split()


def compared(folder, base, head, **paging):
    base_oid, oid = words(folder, "rev-parse", base, head)
    call = Call(
        str(folder),
        (),
        head,
        oid,
        operation="compare",
        api_url="",
        web_url="",
        base=base,
        base_oid=base_oid,
        **paging,
    )
    result = worker.run(call, Budget(Limits()))
    return json.loads(gzip.decompress(result.body) if result.compressed else result.body)


@pytest.mark.parametrize(("base", "head"), list(product(("c1", "c7", "c8"), ("c1", "c7"))))
def test_the_counts_and_the_merge_base_are_those_of_git(folder, base, head):
    answer = compared(folder, base, head)
    counts = words(folder, "rev-list", "--left-right", "--count", f"{base}...{head}")
    assert [answer["behind_by"], answer["ahead_by"]] == list(map(int, counts))
    assert [answer["merge_base_commit"]["sha"]] == words(folder, "merge-base", base, head)


@pytest.mark.parametrize(
    ("page", "part"), [(0, slice(-3, None)), (1, slice(3)), (2, slice(3, 6)), (3, slice(0))]
)
def test_a_page_has_its_part_of_the_commits_oldest_first(folder, page, part):
    ahead = words(folder, "rev-list", "--reverse", "--date-order", "c1..c7")
    answer = compared(folder, "c1", "c7", page=page, per_page=3)
    assert [commit["sha"] for commit in answer["commits"]] == ahead[part]


def test_the_first_files_of_a_long_diff_are_shown_as_in_a_short_one(folder, monkeypatch):
    files = compared(folder, "c1", "c7")["files"]
    assert files[0]["previous_filename"] == "file1"
    monkeypatch.setattr(history, "FILES_MAX", 2)
    assert compared(folder, "c1", "c7")["files"] == files[:2]

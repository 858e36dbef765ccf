"""The last commit found for each folder entry must match ``git log -1``, even if the search is
interrupted."""

import random
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from node.service.workers.git import Git
from node.service.workers.html import last_commits as module
from node.service.workers.html.job import PageJob
from tests.support.in_process.git_node import git

FOLDERS = ("", "sub/", "rare/")
NAMES = {"", *(f"f{n}" for n in range(25))}


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    """A repository with many merges. Few of its commits change the folder ``rare``."""
    folder = tmp_path_factory.mktemp("history")
    chance = random.Random(1)
    trees = [{f"{at}f{n}": 0 for at in FOLDERS for n in range(25)}]
    script = ""
    for mark in range(1, 80):
        parents = chance.sample(range(max(1, mark - 4), mark), min(mark - 1, chance.choice((1, 2))))
        tree = {path: trees[chance.choice(parents or [0])][path] for path in trees[0]}
        paths = [path for path in sorted(tree) if mark % 9 == 0 or not path.startswith("rare/")]
        trees.append(tree | dict.fromkeys(chance.sample(paths, 4), mark))
        script += (
            f"commit refs/heads/main\nmark :{mark}\n"
            f"committer A <a@b> {mark + chance.randrange(9)} +0000\ndata 0\n"
        )
        script += "".join(
            f"{word} :{parent}\n" for word, parent in zip(("from", "merge"), parents, strict=False)
        )
        script += "".join(
            f"M 644 inline {path}\ndata 2\n{value:02}\n" for path, value in trees[-1].items()
        )
    git("init", "--bare", str(folder))
    git("fast-import", cwd=folder, stdin=script.encode())
    git("commit-graph", "write", "--reachable", "--split", "--changed-paths", cwd=folder)
    return folder


def job_for(history, folder, copy):
    """Jobs with different values of ``copy`` do not share their progress."""
    tip = git("rev-parse", "main", cwd=history).decode().strip()
    return PageJob(str(history), (copy,), tip, tip, folder, kind="files", repository="a/b")


def by_git_log(history, folder):
    paths = {name: f"{folder}/{name}".strip("/") or "." for name in NAMES}
    words = ("log", "-1", "--format=%H", "main", "--")
    return {name: git(*words, path, cwd=history).decode().strip() for name, path in paths.items()}


@pytest.mark.parametrize("folder", ["", "sub"])
def test_each_folder_entry_shows_the_same_last_commit_as_git_log(history, monkeypatch, folder):
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=count(step=0.12).__next__))
    job = job_for(history, folder, 0)
    rounds = [module.last_commits(Git(job.folder), job, job.oid, NAMES) for _ in range(12)]
    assert rounds[0].keys() < rounds[-1].keys() == NAMES
    assert {name: each.oid for name, each in rounds[-1].items()} == by_git_log(history, folder)


@pytest.mark.parametrize(
    ("folder", "limit", "option"),
    [
        ("rare", "SKIP_AFTER", "--first-parent"),
        ("sub", "SKIP_AFTER", "--first-parent"),
        ("", "SINGLY_AFTER", "-n1"),
        ("rare", "SINGLY_AFTER", "-n1"),
    ],
)
def test_the_results_are_the_same_if_git_takes_over_a_long_walk(
    history, monkeypatch, folder, limit, option
):
    monkeypatch.setattr(module, limit, 1)
    job = job_for(history, folder, hash(limit))
    runner = Git(job.folder)
    with patch.object(runner, "limited_output", wraps=runner.limited_output) as ran:
        found = runner.with_graph(lambda: module.last_commits(runner, job, job.oid, NAMES))
    assert ("rev-list", option) in [call.args[:2] for call in ran.call_args_list]
    assert {name: each.oid for name, each in found.items()} == by_git_log(history, folder)

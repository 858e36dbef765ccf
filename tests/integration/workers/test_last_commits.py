"""The last commit found for each folder entry must match ``git log -1``, even if the search is
interrupted."""

import random
from itertools import count
from types import SimpleNamespace

import pytest

from node.workers.git import Git
from node.workers.html import last_commits as module
from node.workers.html.job import PageJob
from tests.support.in_process.git_node import git


@pytest.mark.parametrize("folder", ["", "sub"])
def test_each_folder_entry_shows_the_same_last_commit_as_git_log(tmp_path, monkeypatch, folder):
    chance = random.Random(1)
    trees = [{f"{at}f{n}": 0 for at in ("", "sub/") for n in range(25)}]
    script = ""
    for mark in range(1, 80):
        parents = chance.sample(range(max(1, mark - 4), mark), min(mark - 1, chance.choice((1, 2))))
        tree = {path: trees[chance.choice(parents or [0])][path] for path in trees[0]}
        trees.append(tree | dict.fromkeys(chance.sample(sorted(tree), 4), mark))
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
    git("init", "--bare", str(tmp_path))
    git("fast-import", cwd=tmp_path, stdin=script.encode())
    tip = git("rev-parse", "main", cwd=tmp_path).decode().strip()
    names = {"", *(f"f{n}" for n in range(25))}
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=count(step=0.12).__next__))
    job = PageJob(str(tmp_path), (), tip, tip, folder, kind="files", repository="a/b")
    rounds = [module.last_commits(Git(job.folder), job, tip, names) for _ in range(12)]
    assert rounds[0].keys() < rounds[-1].keys() == names
    for name, commit in rounds[-1].items():
        path = f"{folder}/{name}".strip("/") or "."
        assert (
            commit.oid
            == git("log", "-1", "--format=%H", tip, "--", path, cwd=tmp_path).decode().strip()
        ), name

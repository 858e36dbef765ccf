"""The diff of a single file has that file's lines, and hides no difference between two lines."""

import pytest

from node.records.pulls.commits import Place
from node.service.workers.git import Git
from node.service.workers.html.diffs import reading, rendering
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.pulls import lines
from node.service.workers.pulls.jobs import PullJob
from node.service.workers.pulls.pushes import forced
from tests.support.in_process.git_node import git

STEPS = "".join(f"step {number}\n" for number in range(30))


def commits_of(folder, *trees):
    script = ""
    for tree in trees:
        script += "commit refs/heads/main\ncommitter A <a@b> 1 +0000\ndata 0\ndeleteall\n"
        for path, text in tree.items():
            script += f"M 644 inline {path}\ndata {len(text.encode())}\n{text}\n"
    git("init", "--quiet", "--bare", str(folder))
    git("fast-import", "--quiet", cwd=folder, stdin=script.encode())
    return git("rev-parse", "main~", "main", cwd=folder).decode().split()


def shown(folder, commits, file=0):
    return reading.between(Git(str(folder)), Choices(file=file), *commits).shown


@pytest.mark.parametrize(
    "trees",
    [
        ({"deploy/steps": STEPS}, {"steps": STEPS, "deploy": STEPS + "new\n"}),
        ({"steps": STEPS, "deploy": STEPS + "old\n"}, {"deploy/steps": STEPS}),
        ({"a": STEPS, "b/c": STEPS + "c\n"}, {"b": STEPS + "b\n", "d": STEPS + "c\n"}),
    ],
    ids=["added", "deleted", "renamed"],
)
def test_a_file_that_swaps_names_with_a_folder_has_its_own_lines(tmp_path, trees):
    commits = commits_of(tmp_path, *trees)
    (file,) = (each for each in shown(tmp_path, commits) if each.rows)
    (alone,) = shown(tmp_path, commits, file.number)
    assert alone.rows == file.rows

    last = file.rows[-1]
    place = Place(file.path, position=sum(row.sign != "@" for row in file.rows))
    (anchor,) = lines.anchors(Git(str(tmp_path)), *commits, [place])
    assert anchor.hunk.endswith(f"\n{last.sign}{last.text}")


def test_a_new_byte_order_mark_is_visible(tmp_path):
    commits = commits_of(tmp_path, {"run": "#!/bin/sh\n"}, {"run": "\ufeff#!/bin/sh\n"})
    (file,) = rendering.between(Git(str(tmp_path)), Choices(), *commits).shown
    assert "\\ufeff" in file.lines[-1].html


def test_a_push_whose_old_commit_was_collected_was_forced(tmp_path):
    first, second = commits_of(tmp_path, {"a": "1\n"}, {"a": "2\n"})
    gone = "1" * 40
    pushes = (first, second), (second, first), (gone, second), (first, gone)
    job = PullJob(str(tmp_path), (0, 0), "HEAD", "", operation="forced", base="", pushes=pushes)
    assert forced(Git(str(tmp_path)), job).forced == (False, True, True, None)

"""A diff shows the same lines as moved as ``git diff --color-moved`` does."""

import random
import re

import pytest

from node.service.workers.git import Git
from node.service.workers.html.diffs import rendering
from node.service.workers.html.diffs.choices import Choices
from tests.support.cluster.people import History
from tests.support.in_process.git_node import git

COLOURS = {"old": "red", "new": "green", "oldMoved": "magenta", "newMoved": "cyan"}
MOVED_BY_GIT = {"31": False, "32": False, "35": True, "36": True}


def versions(chance):
    def line():
        return chance.choice(
            ("}\n", "\n", f"x{chance.randrange(99)}\n", f"call({chance.random()})\n")
        )

    old = {name: [line() for _ in range(40)] for name in "abc"}
    new = {name: list(lines) for name, lines in old.items()}
    for _ in range(6):
        source, target = (new[name] for name in chance.choices("abc", k=2))
        at = chance.randrange(len(source))
        block = source[at : at + chance.randint(1, 6)]
        source[at : at + len(block)] = [line() for _ in range(chance.randrange(2))]
        at = chance.randrange(len(target))
        target[at:at] = block
    return old, new


@pytest.mark.parametrize("seed", range(10))
def test_the_same_lines_have_moved_as_in_git_and_each_block_names_its_other_end(tmp_path, seed):
    history = History()
    sides = versions(random.Random(seed))
    for files in sides:
        history.commit("Work", {name: "".join(lines) for name, lines in files.items()})
    folder = history.write(tmp_path / "source")
    shown = rendering.between(Git(str(folder)), Choices(), "main~", "main").shown
    changed = [line for file in shown for line in file.lines if line.sign in "-+"]

    options = [
        word for each in COLOURS.items() for word in ("-c", "color.diff.{}={}".format(*each))
    ]
    patch = git(*options, "diff", "--color", "--color-moved=blocks", "main~", "main", cwd=folder)
    expected = [
        MOVED_BY_GIT[code] for code in re.findall(r"(?m)^\x1b\[(3[1256])m[-+]", patch.decode())
    ]
    assert [line.is_moved for line in changed] == expected
    assert any(expected)

    for line in (each for each in changed if each.moved_with):
        file, number = line.moved_with
        other_side = sides[line.sign == "-"]
        assert other_side[shown[file - 1].path][number - 1] == f"{line.html}\n"

"""The web UI's diffs match git's, even for files that look like diffs, change type or have unusual
names."""

import random
from pathlib import Path

import pytest

from node.service.workers.html.diffs import reading
from tests.integration.service.workers.pairs import compare
from tests.support.in_process.git_node import git

NAMES = [
    b"a.py",
    b"b c.md",
    b'"\\303\\244"',
    b'"t\\tab\\n"',
    b"d/e",
    b"d/f",
    b'"\\377"',
    b"diff --git a",
]
LINES = [
    b"diff --git a/x b/x",
    b"@@ -1 +1 @@",
    b"index " + b"1" * 40 + b".." + b"2" * 40,
    b"",
    b" ",
    b"a b",
    b"a  b\r",
    b"<&>",
    "äöüß".encode() + b"\xff",
    b"\\ x",
]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    chance = random.Random(1)
    script = []
    for _ in range(60):
        script.append(b"commit refs/heads/main\ncommitter A <a@b> 1 +0000\ndata 0\n")
        for name in chance.sample(NAMES, 3):
            text = b"\n".join(chance.choices(LINES, k=chance.randrange(1, 30))) + chance.choice(
                (b"\n", b"x", b"\n", b"\0")
            )
            mode = chance.choice((b"644", b"644", b"755", b"120000", b""))
            script.append(
                b"M %b inline %b\ndata %d\n%b\n" % (mode, name, len(text), text)
                if mode
                else b"D %b\n" % name
            )
    git("init", "--quiet", "--bare", str(tmp_path))
    git("fast-import", "--quiet", cwd=tmp_path, stdin=b"".join(script))
    return tmp_path


@pytest.mark.long
def test_each_line_has_the_same_sign_and_line_numbers_as_in_git(folder: Path) -> None:
    seen = compare(folder, 40, seed=1)
    assert seen["equal"] == 40
    assert seen["lines"] > 800


def test_the_files_that_are_loaded_singly_match_git(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "BATCH_LINES", 0)
    assert compare(folder, 8, seed=2)["equal"] == 8

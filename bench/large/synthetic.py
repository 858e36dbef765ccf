"""Writes a repository with a linear history, as squash merges leave it.

The first commit adds all files, in 40 folders of 50 folders. Each later commit changes one line.
Some files change often, and many never do. Every 500th commit has a tag.
"""

import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from random import Random

LINES = 30
TAG_EVERY = 500
BEGINS_AT = 1_450_000_000
SPAN_S = 300_000_000


def write(folder: Path, commits: int, files: int) -> None:
    subprocess.run(["git", "init", "--quiet", "--bare", "-b", "main", folder], check=True)
    command = ["git", "-C", str(folder), "fast-import", "--quiet"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as git:
        assert git.stdin is not None
        git.stdin.writelines(_script(commits, files))
    assert git.returncode == 0


def _script(commits: int, files: int) -> Iterator[str]:
    random = Random(1)
    values = defaultdict[int, dict[int, int]](dict)
    for number in range(commits):
        at = BEGINS_AT + number * SPAN_S // commits
        yield f"commit refs/heads/main\ncommitter T <t@example.org> {at} +0000\n"
        yield _data(f"Change {number}")
        for file in [int(files * random.random() ** 2)] if number else range(files):
            values[file][random.randrange(LINES)] = number
            lines = (
                f"value_{file}_{line} = {values[file].get(line, 0)}\n" for line in range(LINES)
            )
            yield f"M 644 inline team{file % 40}/service{file // 40 % 50}/module{file // 2000}.py\n"
            yield _data("".join(lines))
        if number % TAG_EVERY == 0:
            yield f"reset refs/tags/v{number // TAG_EVERY}\nfrom refs/heads/main\n"


def _data(text: str) -> str:
    return f"data {len(text)}\n{text}\n"

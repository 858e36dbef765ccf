"""Compares the web UI's diffs with ``git diff``, on random pairs of commits.

    python -m tests.integration.service.workers.pairs [FOLDER.git] [--count 1000] [--seed 1]

The rendered HTML must show the same lines as git, in the same order and with the same signs and
line numbers.
"""

import argparse
import random
import re
import sys
import tempfile
from collections import Counter
from html import unescape
from pathlib import Path

from node.service.workers.charsets import text_of, visible
from node.service.workers.git import Git, TooMuch
from node.service.workers.html.commits import diff_page
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.html.formatting import render
from node.service.workers.html.job import PageJob
from tests.support.in_process.git_node import git
from tests.support.values.history import long_history

Line = tuple[str, int, int, str]

_ROW = re.compile(r'<(ins|del|span) data-o="(\d*)" data-n="(\d*)"[^>]*>([^\n]*)\n</\1>')
_TAG = re.compile("<[^>]*>")
_SIGNS = {"ins": "+", "del": "-", "span": " "}


def of_the_page(folder: Path, old: str, new: str, spaces: bool) -> list[Line]:
    """Returns the diff lines shown on the page, and on those of its further batches."""
    sections: dict[int, str] = {}
    start = 0
    while start is not None:
        choices = Choices(ignore_spaces=spaces, start=start)
        job = PageJob(
            str(folder), (0, 0), new, new, kind="commit", repository="a/b", choices=choices
        )
        diff = diff_page(Git(str(folder)), job, old, new)
        if diff.changes.has_next_page or any(file.excess for file in diff.changes.shown):
            raise TooMuch
        _, *parts = render("diff.html", job, diff=diff).decode().split("<section ")
        files = diff.changes.shown
        pairs = zip(files, parts, strict=True)
        sections |= {file.number: html for file, html in pairs if not file.is_deferred}
        start = next((file.number for file in files if file.number not in sections), None)
    rows = _ROW.findall("".join(sections[number] for number in sorted(sections)))
    return [
        (_SIGNS[tag], int(was or 0), int(now or 0), unescape(_TAG.sub("", text)))
        for tag, was, now, text in rows
    ]


def of_git(folder: Path, old: str, new: str, spaces: bool) -> list[Line]:
    """Returns the lines of ``git diff``.
    Like ``patch``, uses the counts in each hunk header to find the hunk's end."""
    lines = iter(
        text_of(git("diff", "-M", *(["-w"] if spaces else []), old, new, cwd=folder)).split("\n")
    )
    found = []
    for head in lines:
        if hunk := re.match(r"@@ -(\d+)(?:,(\d+))? \+(\d+)(?:,(\d+))? @@", head):
            before = int(hunk[1])
            after = int(hunk[3])
            end = before + int(hunk[2] or 1), after + int(hunk[4] or 1)
            while (before, after) != end:
                line = next(lines)
                sign = line[0]
                text = visible(re.sub("\r$", "CR", line[1:]))
                if sign != "\\":
                    found.append(
                        (sign, 0 if sign == "+" else before, 0 if sign == "-" else after, text)
                    )
                    before = before + (sign != "+")
                    after = after + (sign != "-")
    return found


def compare(folder: Path, count: int, seed: int) -> Counter[str]:
    """Compares ``count`` random pairs of commits.
    Most pairs are close together in history, as in real use."""
    chance = random.Random(seed)
    commits = git("rev-list", "--all", cwd=folder).decode().split()
    seen = Counter[str]()
    for _ in range(count):
        at = chance.randrange(len(commits))
        old = commits[(at + int(chance.paretovariate(0.8))) % len(commits)]
        new = commits[at]
        spaces = chance.random() < 0.2
        try:
            shown = of_the_page(folder, old, new, spaces)
        except TooMuch:
            seen["too much for a page"] += 1
            continue
        assert shown == of_git(folder, old, new, spaces), f"{old} {new}, ignoring spaces: {spaces}"
        seen.update(equal=1, lines=len(shown))
    return seen


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "folder",
        type=Path,
        nargs="?",
        help="by default, GITQUORUM_TEST_BUNDLE or a generated history",
    )
    parser.add_argument("--count", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        folder = options.folder or long_history(Path(temporary) / "history.git")
        sys.stdout.write(f"{dict(compare(folder.absolute(), options.count, options.seed))}\n")

"""A synthetic repository for ``bench.pages``: 20,000 commits and 5,000 files, the same each time."""

import random
from collections.abc import Sequence

from tests.support.cluster.people import History

COMMITS, FILES, BRANCHES = 20_000, 5_000, 200
LONG_FILE, LONG_LINES, LINES = "part-0/long.py", 2_000, 60
WIDE_EVERY = 50
"""Every 50th commit changes ten files, and every 100th commit also includes the long file."""

WORDS = [f"{first}_{second}" for first in ("read", "pack", "vote", "next", "old") for second in ("size", "name", "line", "ref")]
README = "# A large repository\n" + "\n## A part\nIt has `code`, a [link](part-0/long.py) and **some** more words.\n" * 40


def history(commits: int = COMMITS, branches: int = BRANCHES) -> History:
    """Builds the history. Branch ``topic-N`` has three commits, and forks from ``main`` N commits before its tip."""
    chance, made = random.Random(1), History()
    paths = [f"part-{number // 250}/unit-{number // 25 % 10}/file_{number}.py" for number in range(FILES - 2)]
    files = {path: [_line(chance, at) for at in range(LINES)] for path in paths}
    files[LONG_FILE] = [_line(chance, at) for at in range(LONG_LINES)]

    def change(message: str, chosen: Sequence[str], branch: str = "main", onto: int = 0) -> None:
        for path in chosen:
            for at in chance.sample(range(len(files[path])), 3):
                files[path][at] = _line(chance, at)
        contents = {path: "".join(files[path]) for path in chosen}
        made.commit(message, contents, at=1_700_000_000 + 3600 * made.count, branch=branch, onto=onto)

    made.commit("Begin", {"README.md": README, **{path: "".join(lines) for path, lines in files.items()}})
    for number in range(2, commits + 1):
        if number % WIDE_EVERY:
            change(f"Change {chance.choice(WORDS)}", chance.sample(paths, 1))
        else:
            change("Change ten files", [*chance.sample(paths, 9), chance.choice(paths) if number % 100 else LONG_FILE])
        if number % 500 == 0:
            made.tag(f"v{number // 500}")
    for number in range(branches):
        for onto in (commits - number, 0, 0):
            change("Try something", chance.sample(paths, 3), f"topic-{number}", onto)
    return made


def _line(chance: random.Random, at: int) -> str:
    one, other = chance.choices(WORDS, k=2)
    forms = (
        f"def {one}_{chance.randrange(10**5)}({other}: int) -> str:",
        f"    # The {one} depends on {other}.",
        f"    if {one} is not None and {other} > {chance.randrange(999)}:",
        f'        raise ValueError("{one} is too large")',
        f"    return str({one}({other}, {chance.randrange(999)}))",
    )
    return forms[at % len(forms)] + "\n"

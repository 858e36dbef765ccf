"""Fills in the table of levels in ``run/upgrading.md`` from ``node/protocol/features.py``. A test runs it with ``--check``."""

import sys
from collections.abc import Iterator
from pathlib import Path

from broker.codec import VERSIONS
from node.protocol.features import Feature
from node.storage.journal.levels import FORMATS

PAGE = Path(__file__).parent / "run/upgrading.md"
MARKS = "<!-- generated: levels -->\n", "<!-- end: levels -->"
RELEASES = {1: "bc91165", 2: "0.3.0", 3: "0.4.0", 4: "0.5.0"}


def rows() -> Iterator[str]:
    yield "| Level | Since | Journal format | Envelope | Backup format | Adds |"
    yield "|---|---|---|---|---|---|"
    for level, envelope in VERSIONS.items():
        journal = max(number for number, step in FORMATS.items() if step.level == level)
        adds = "; ".join(feature.description for feature in Feature if feature.level == level)
        yield f"| {level} | {RELEASES[level]} | {journal} | {envelope} | {level} | {adds[:1].upper()}{adds[1:]} |"


def main() -> int:
    text = PAGE.read_text()
    before, rest = text.split(MARKS[0])
    filled = before + MARKS[0] + "\n".join(rows()) + "\n" + MARKS[1] + rest.split(MARKS[1])[1]
    if "--check" in sys.argv:
        return int(filled != text)
    PAGE.write_text(filled)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())

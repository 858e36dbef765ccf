"""Fills in the table of levels in ``run/upgrading.md`` from ``node/protocol/features.py``. A test runs it with ``--check``."""

from collections.abc import Iterator
from pathlib import Path

from broker.codec import VERSIONS
from node.command.backup.folder import format_at
from node.protocol.features import Feature
from node.storage.journal.levels import FORMATS
from tools.generated import filled, write_or_check

PAGE = Path(__file__).parent / "run/upgrading.md"
RELEASES = {1: "bc91165", 2: "0.3.0", 3: "0.4.0", 4: "0.5.0", 5: "0.6.0"}


def rows() -> Iterator[str]:
    yield "| Level | Since | Journal format | Envelope | Backup format | Adds |"
    yield "|---|---|---|---|---|---|"
    for level, envelope in VERSIONS.items():
        journal = max(number for number, step in FORMATS.items() if step.level == level)
        adds = "; ".join(feature.description for feature in Feature if feature.level == level)
        yield f"| {level} | {RELEASES[level]} | {journal} | {envelope} | {format_at(level)} | {adds[:1].upper()}{adds[1:]} |"


def main() -> int:
    return write_or_check(PAGE, filled(PAGE, {"levels": "\n".join(rows()) + "\n"}))


if __name__ == "__main__":
    raise SystemExit(main())

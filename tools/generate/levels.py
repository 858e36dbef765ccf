"""Fills in the levels in ``run/upgrading.md``, with the newest one's features.
A test runs it with ``--check``."""

from collections.abc import Iterator

from broker.codec import VERSIONS
from node.backup.folder.backup_set import format_at
from node.protocol.features import Feature
from node.protocol.levels import HIGHEST
from node.storage.journal.levels import FORMATS
from tools.generate.pages import DOCS, filled, write_or_check

PAGE = DOCS / "run/upgrading.md"
RELEASES = {
    1: ("bc91165", ""),
    2: ("0.3.0", "Adding nodes, regions, renames, the trash"),
    3: ("0.4.0", "SHA-256, statuses, releases"),
    4: ("0.5.0", "Any number of accounts and settings, owners' rules"),
    5: ("0.6.0", "Tolerating slow disks"),
    6: ("0.7.0", "Push mirrors, scheduled backups in a bucket"),
    7: ("0.8.0", "Long histories"),
    8: ("0.9.0", "Pull requests"),
    9: ("0.10.0", "Pull requests that keep their commits"),
}
"""For each level, the release that introduced it and its main features."""


def lines() -> Iterator[str]:
    yield "| Level | Since | Journal format | Envelope | Backup format | Main features |"
    yield "|---|---|---|---|---|---|"
    for level, envelope in VERSIONS.items():
        journal = max(number for number, step in FORMATS.items() if step.level == level)
        release, features = RELEASES[level]
        yield f"| {level} | {release} | {journal} | {envelope} | {format_at(level)} | {features} |"
    yield f"\nLevel {HIGHEST} adds:"
    yield from (f"- {feature.description}" for feature in Feature if feature.level == HIGHEST)


def main() -> int:
    return write_or_check(PAGE, filled(PAGE, {"levels": "\n".join(lines()) + "\n"}))


if __name__ == "__main__":
    raise SystemExit(main())

"""Recognizes the exemption that an import of release 0.10.0 left in a rule when it was killed."""

from collections.abc import Iterator

from node.cli.importing.baseline import is_as_written
from node.cli.importing.protection.rule import spelled_out
from node.common.answers.records import ShownRecord
from node.records.access.protection.fields import ALLOWING
from node.records.access.records import ROLES


def left_exempt(record: ShownRecord) -> Iterator[tuple[str, list[str]]]:
    """Yields the pattern of each such rule with the exempt accounts.
    A rule that names imported people has another kind of digest (``copier.py``)."""
    for pattern, stored in record.get("protect", {}).items():
        rule = spelled_out(stored)
        accounts = sorted(
            {who for name in ALLOWING for who in rule.get(name, ())}.difference(ROLES)
        )
        if accounts and is_as_written(record, pattern, rule):
            yield pattern, accounts

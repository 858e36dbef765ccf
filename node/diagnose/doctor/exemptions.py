"""Finds the exemptions that an import of release 0.10.0 has left in a rule when it was killed."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from node.access.records import ROLES
from node.answers.access import AccessPage
from node.answers.records import ShownRecord
from node.checks.check import Check
from node.client.errors import CommandError
from node.client.rest import NodeSilent, get_pages
from node.diagnose.doctor.statuses import Statuses
from node.importing.baseline import is_as_written
from node.importing.protection.rule import spelled_out

PAGES_MAX = 10
_LISTS = ("push", "force", "bypass", "skip_review")


def left_by_imports(statuses: Statuses, *, every: bool) -> list[Check]:
    url = next((node.url for node, state in statuses.items() if state["ready"]), "")
    if not url:
        return []
    found = list[Check]()
    # Other checks report a node that does not answer.
    with suppress(NodeSilent, CommandError):
        pages = get_pages(url, "/access?limit=1000&entries=0", "", AccessPage)
        for page in islice(pages, None if every else PAGES_MAX):
            for name, record in page["records"].items():
                found += _checks(name, record)
    return found


def _checks(name: str, record: ShownRecord) -> Iterator[Check]:
    """A rule that an import has written names only roles, except during such an exemption."""
    for pattern, stored in record.get("protect", {}).items():
        rule = spelled_out(stored)
        exempt = sorted({who for field in _LISTS for who in rule[field]}.difference(ROLES))
        if exempt and is_as_written(record, pattern, rule):
            detail = (
                f"an interrupted import has left {', '.join(exempt)} exempt "
                f"from the rule {pattern} of {name}"
            )
            fix = (
                f"run that import again with --update, or edit the rule: "
                f"gitquorum repo protect {name}"
            )
            yield Check("protection rules", "problem", detail, fix)

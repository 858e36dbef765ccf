"""Finds the exemptions that an import of release 0.10.0 has left in a rule when it was killed."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent, get_pages
from node.cli.diagnose.doctor.statuses import Statuses, ready_url
from node.common.answers.access import AccessPage
from node.common.answers.records import ShownRecord
from node.service.checks.check import Check
lazy from node.cli.importing import left_exempt

PAGES_MAX = 10


def left_by_imports(statuses: Statuses, *, every: bool) -> list[Check]:
    url = ready_url(statuses)
    if not url:
        return []
    found = list[Check]()
    # Other checks report a node that does not answer.
    with suppress(NodeSilent, CommandError):
        pages = get_pages(url, "/access?limit=1000&entries=0", "", AccessPage)
        for page in islice(pages, None if every else PAGES_MAX):
            for name, record in page["records"].items():
                if record.get("protect"):  # otherwise the importer need not be loaded
                    found += _checks(name, record)
    return found


def _checks(name: str, record: ShownRecord) -> Iterator[Check]:
    for pattern, accounts in left_exempt(record):
        detail = (
            f"an interrupted import has left {', '.join(accounts)} exempt "
            f"from the rule {pattern} of {name}"
        )
        fix = f"run that import again with --update, or edit it: gitquorum repo protect {name}"
        yield Check("protection rules", "problem", detail, fix)

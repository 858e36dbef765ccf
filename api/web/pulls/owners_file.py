"""Names what cannot be used of the ``CODEOWNERS`` that a pull request brings, or is judged by."""

from contextlib import suppress
from typing import NamedTuple

from api.shared.code_owners import outline_of
from api.shared.jobs import jobs_of
from api.shared.pulls import commits_of
from api.web.page_request import PageRequest
from node.common.ports.errors import Busy, EditRefused
from node.records.pulls.owners.ownership import Outline
from node.records.pulls.records import Pull


class Flaws(NamedTuple):
    """Templates show it with ``pull_owners_file.html``."""

    outline: Outline
    commit: str
    is_proposed: bool


async def flaws_of(req: PageRequest, pull: Pull) -> Flaws | None:
    """The page is worth showing without them."""
    if req.service.pulls.reader.has_branches(req.register, pull):
        with suppress(Busy, EditRefused):
            found = await _examined(req, pull)
            return found if found.outline.problems or found.outline.ignored else None
    return None


async def _examined(req: PageRequest, pull: Pull) -> Flaws:
    fork = await commits_of(req).fork(req.register, pull.base_oid, pull.head_oid)
    proposed = await outline_of(req, jobs_of(req), pull.head_oid, since=fork)
    rules = req.service.pulls.reader.rules(req.register, pull)
    is_required = any(rule.protection.code_owners for rule in rules)
    # A guest does not learn what the rules require.
    if proposed == Outline() and is_required and req.has_role(req.register.repository):
        present = await outline_of(req, jobs_of(req), pull.base_oid)
        return Flaws(present, pull.base_oid, is_proposed=False)
    return Flaws(proposed, pull.head_oid, is_proposed=True)

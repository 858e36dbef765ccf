"""Lets the numbers of new pull requests continue above the source's, so that "#12" in an imported
commit never comes to mean a later request."""

import re

from node.cli.client.errors import CommandError
from node.cli.client.records import record
from node.cli.client.repositories import path_of
from node.cli.client.writes import write
from node.protocol.model.names import RepositoryName

_REQUEST_REF = re.compile(r"\trefs/(?:pull|merge-requests)/([0-9]{1,8})/")


def last_in(listing: str) -> int:
    """Returns the highest number among the refs of requests in ``git ls-remote``, or 0."""
    return max(map(int, _REQUEST_REF.findall(listing)), default=0)


def continue_above(url: str, repository: RepositoryName, last: int) -> list[str]:
    """Returns the warnings. The imported data is complete either way, so a refusal is no error."""
    path = f"/api/v3{path_of(repository)}/pulls/last_number"
    again = "the same command and --update"
    try:
        answer = write(url, "PUT", path, {"number": last}, check_with=again)
        # An archived repository gets no new pull requests.
        is_archived = answer.status == 403 and record(url, repository.key).get("archived")
        problem = "" if answer.status == 200 or is_archived else answer.reason
    except CommandError as error:
        problem = str(error)
    if not problem:
        return []
    return [
        f"new pull requests may reuse the source's numbers up to {last}, until an admin repeats "
        f"the import with --update: {problem}"
    ]

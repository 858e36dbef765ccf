"""Asks the source for the number of its newest issue. On GitHub and Gitea, issues and pull requests
share their numbers. Git lists only those of requests."""

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import GITEA, GITHUB, Host
from node.cli.importing.hosts.plan import Move

_QUERIES = {
    GITHUB: "state=all&per_page=10",
    GITEA: "state=all&limit=10",
}
"""The newest by date come first. A transferred issue keeps its date, so several are read."""


class _Issue(Struct):
    number: int = 0
    iid: int = 0
    """GitLab's name for the number."""


def last_issue(api: SourceApi, host: Host, move: Move) -> int:
    """Returns 0 if the source has no issues. If it does not tell, the move gets a note."""
    if move.wiki_of or move.hosted.issues_access_level == "disabled":
        return 0
    query = _QUERIES.get(host.product, "per_page=10")
    try:
        found = api.get(f"{host.api_url(move.hosted.path)}/issues?{query}")
        if found.status in (404, 410):
            return 0
        issues = found.require(list[_Issue], "a list of issues")
    except CommandError as error:
        move.notes.append(f"new pull requests may reuse the numbers of its issues: {error}")
        return 0
    return max((each.number or each.iid for each in issues), default=0)

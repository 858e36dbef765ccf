"""Counts the issues and pull requests of a repository, open and closed. They have no place here, so
a failure to count them fails no import. A kind that is switched off at the source counts as 0."""

import re
from urllib.parse import quote

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.client.repositories import next_page
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import GITEA, GITLAB, Host
from node.cli.importing.hosts.plan import Move


class _Search(Struct):
    total_count: int
    incomplete_results: bool = False


def count(api: SourceApi, host: Host, move: Move) -> None:
    hosted = move.hosted
    url = host.api_url(move.hosted.path)
    issues: int | None = 0
    pulls: int | None = 0
    if host.product == GITLAB:
        if hosted.issues_access_level != "disabled":
            issues = _total(api, f"{url}/issues?per_page=1")
        if hosted.merge_requests_access_level != "disabled" and not hosted.is_code_off:
            pulls = _total(api, f"{url}/merge_requests?per_page=1")
    elif host.product == GITEA:
        if hosted.has_issues is not False and not hosted.external_tracker:
            issues = _total(api, f"{url}/issues?state=all&type=issues&limit=1")
        if hosted.has_pull_requests is not False and not (hosted.empty or hosted.mirror):
            pulls = _total(api, f"{url}/pulls?state=all&limit=1")
    else:
        if hosted.has_pull_requests is not False:
            pulls = _total(api, f"{url}/pulls?state=all&per_page=1")
        if hosted.has_issues is not False:
            # GitHub lists pull requests among the issues.
            both = _total(api, f"{url}/issues?state=all&per_page=1")
            issues = (
                _searched(api, host, move)
                if both is None or pulls is None
                else max(both - pulls, 0)
            )
    move.left_behind |= {"issues": issues, "pull_requests": pulls}
    if hosted.release_counter and (hosted.is_code_off or hosted.has_releases is False):
        move.left_behind["releases"] = hosted.release_counter


def _total(api: SourceApi, url: str) -> int | None:
    """Returns the length of a list that has one item per page. GitLab omits the total above 10,000,
    and GitHub names no last page of a list that uses cursors."""
    try:
        found = api.get(url)
        if found.status != 200:
            return None
        links = found.headers.get("Link", "")
        total = found.headers.get("X-Total-Count") or found.headers.get("X-Total") or ""
        if total.isdecimal():
            return int(total)
        if last := re.search(r'[?&]page=(\d{1,12})[^>]*>;\s*rel="last"', links):
            return int(last[1])
        return None if next_page(links) else len(found.decoded(list[object], "a list"))
    except CommandError:
        return None


def _searched(api: SourceApi, host: Host, move: Move) -> int | None:
    try:
        found = api.get(
            f"{host.api}/search/issues?per_page=1&q={quote(f'repo:{move.hosted.path} is:issue')}"
        )
        result = found.decoded(_Search, "a search result")
    except CommandError:
        return None
    return None if result.incomplete_results else result.total_count

"""Counts the issues and pull requests of a repository, open and closed. A failure to count
them fails no import. A kind that is switched off at the source counts as 0."""

import re
from urllib.parse import quote

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.client.repositories import next_page
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITEA, GITLAB, Host
from node.cli.importing.hosts.plan import Move
from node.records.pulls.records import NUMBER_MAX


class _Search(Struct):
    total_count: int
    incomplete_results: bool = False


def count(api: SourceApi, host: Host, move: Move) -> None:
    """An import of the pull requests has already counted those that it has left."""
    hosted = move.hosted
    pulls = pull_requests(api, host, hosted)
    move.left_behind["issues"] = _issues(api, host, move, pulls)
    move.left_behind.setdefault("pull_requests", pulls)
    if hosted.release_counter and (hosted.is_code_off or hosted.has_releases is False):
        move.left_behind["releases"] = hosted.release_counter


def pull_requests(api: SourceApi, host: Host, hosted: HostedRepository) -> int | None:
    url = host.api_url(hosted.path)
    if host.product == GITLAB:
        is_off = hosted.merge_requests_access_level == "disabled" or hosted.is_code_off
        return 0 if is_off else _total(api, f"{url}/merge_requests?per_page=1")
    if hosted.has_pull_requests is False:
        return 0
    if host.product == GITEA:
        # Gitea counts them even for a page that is empty, and so cannot fail to show one.
        beyond = f"{url}/pulls?state=all&limit=1&page={NUMBER_MAX}"
        return 0 if hosted.empty or hosted.mirror else _total(api, beyond)
    return _total(api, f"{url}/pulls?state=all&per_page=1")


def _issues(api: SourceApi, host: Host, move: Move, pulls: int | None) -> int | None:
    hosted = move.hosted
    url = host.api_url(hosted.path)
    if hosted.has_issues is False or hosted.issues_access_level == "disabled":
        return 0
    if host.product == GITLAB:
        return _total(api, f"{url}/issues?per_page=1")
    if host.product == GITEA:
        own = f"{url}/issues?state=all&type=issues&limit=1"
        return 0 if hosted.external_tracker else _total(api, own)
    # GitHub lists pull requests among the issues.
    both = _total(api, f"{url}/issues?state=all&per_page=1")
    return _searched(api, host, move) if both is None or pulls is None else max(both - pulls, 0)


def _total(api: SourceApi, url: str) -> int | None:
    """Returns the length of a list that has one item per page. GitLab omits the total above 10,000,
    and GitHub names no last page of a list that uses cursors."""
    try:
        found = api.get(url)
        if found.status != 200:
            return None
        links = found.headers.get("Link", "")
        if found.total is not None:
            return found.total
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

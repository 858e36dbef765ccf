"""Checks of Git LFS: files that were never uploaded, and the upload limit of a proxy."""

import time
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import batched
from math import inf
from zlib import crc32

from node.cli.client.errors import CommandError
from node.cli.client.repositories import (
    UPLOAD_ADVICE,
    each_listed,
    list_repos,
    path_of,
    repository_name,
)
from node.cli.client.rest import TIMEOUT_S, Connection, NodeSilent, at_once, get
from node.cli.deploy.local.home import Cluster, Home
from node.cli.deploy.public_url import public_url_of
from node.cli.deploy.remote_home import RemoteHome
from node.cli.diagnose.doctor.statuses import Statuses, ready_url
from node.common.answers.repositories import Listed, MissingFilePage
from node.common.text.wording import counted
from node.service.checks.check import Check

SEARCHED_MAX = 200
SEARCH_S = 3.0
"""Without ``--all``, the search for missing files ends at these limits.
Nodes cache results for the next run."""
REQUEST_S = 3.0
"""The time limit for a single request. ``--all`` instead waits for a node that is busy."""
REPOSITORIES_SHOWN = 50


def never_uploaded(statuses: Statuses, *, every: bool = False) -> list[Check]:
    """Reports repositories whose commits point to large files that were never uploaded (L4). If any
    node is not ready, the search is skipped, because it would delay the recovery advice and add
    load to the other nodes."""
    url = ready_url(statuses)
    if not url or not all(state["ready"] or state.get("seen_by") for state in statuses.values()):
        return []
    # Only cluster admins see a node's ID in its report, so these nodes accept the credential.
    urls = [
        node.url
        for node, state in statuses.items()
        if state["ready"] and "node_id" in (state["health"] or {})
    ]
    try:
        lacking, is_complete = _search(urls or [url], every=every)
    except NodeSilent, CommandError:  # the other checks report a node that cannot answer
        return []
    lacking.sort(key=lambda each: not each["undeliverable"])
    checks = [_never_uploaded(each) for each in lacking[:REPOSITORIES_SHOWN]]
    if hidden := len(lacking[REPOSITORIES_SHOWN:]):
        detail = f"{counted(hidden, 'more repository lacks', 'more repositories lack')} large files"
        checks.append(Check("large files", "note", detail, "gitquorum lfs missing"))
    if not is_complete:
        checks.append(
            Check(
                "large files",
                "note",
                "not every repository was searched for missing files",
                "gitquorum lfs missing",
            )
        )
    return checks


def _search(urls: Sequence[str], *, every: bool) -> tuple[list[MissingFilePage], bool]:
    """Returns the repositories that lack files, and whether all were searched."""
    url = urls[0]
    listed: Iterable[Listed]
    listed, more = (each_listed(url), False) if every else list_repos(url, SEARCHED_MAX)
    ask = partial(_missing_in, urls, inf if every else time.monotonic() + SEARCH_S)
    lacking = []
    is_complete = not more
    for page in batched(listed, SEARCHED_MAX, strict=False):
        for answer in at_once(ask, [each["repo_id"] for each in page]):
            is_complete &= answer if isinstance(answer, bool) else answer["complete"]
            if not isinstance(answer, bool) and answer["count"]:
                lacking.append(answer)
    return lacking, is_complete


def _missing_in(urls: Sequence[str], deadline_at: float, name: str) -> MissingFilePage | bool:
    """Without a page, returns whether the repository was deleted.
    The nodes share the work by name, so that the next run finds the result in a node's cache."""
    if time.monotonic() >= deadline_at:
        return False
    url = urls[crc32(name.encode()) % len(urls)]
    path = f"{path_of(repository_name(name))}/missing-files?limit=1"
    is_sample = deadline_at < inf
    ask = partial(get, url, path, REQUEST_S if is_sample else TIMEOUT_S)
    with suppress(NodeSilent):
        # Asking a majority costs more than the search, so a sample does so only for a finding.
        answer = ask(local=is_sample)
        if is_sample and (not answer.ok or answer.body_as(MissingFilePage)["count"]):
            answer = ask()
        return answer.body_as(MissingFilePage) if answer.ok else answer.status == 404
    return False


def _never_uploaded(found: MissingFilePage) -> Check:
    """Reports missing uploads as a mere note, because any client with push access can cause them.
    They also keep appearing if a repository stores its large files on another server, even after an
    operator has accepted the loss."""
    name = repository_name(found["repo_id"])
    if lost := found["undeliverable"]:
        detail = f"{name} has lost {counted(lost, 'large file')}"
        return Check(
            "large files", "problem", detail, UPLOAD_ADVICE, (f"gitquorum lfs missing {name}",)
        )
    detail = f"{name} lacks {counted(found['count'], 'large file')} that its commits point to"
    if found["obstacle"]:
        return Check("large files", "note", detail, f"{UPLOAD_ADVICE}; {found['obstacle']}")
    fix = f"{UPLOAD_ADVICE}; only if they are lost for good, accept the loss"
    return Check("large files", "note", detail, fix, (f"gitquorum lfs missing {name} --accept",))


def large_bodies(home: Home, cluster: Cluster) -> list[Check]:
    """Detects a proxy that refuses large requests, as nginx does above 1 MB. The probe looks for
    status 413."""
    urls: set[str | None] = {home.url} if isinstance(home, RemoteHome) else set()
    for node in cluster.nodes:
        with suppress(ValueError, OSError):  # the configuration check reports these errors
            urls.add(public_url_of(node.config, node.url))
    fix = "raise the proxy's limit; see: gitquorum manual run/deploy#behind-a-proxy"
    return [
        Check("proxy", "problem", f"{url} refuses an upload of 2 MiB", fix)
        for url in sorted(filter(None, urls))
        if _cuts(url)
    ]


def _cuts(url: str) -> bool:
    with (
        closing(Connection(url, 3.0)) as connection,
        suppress(NodeSilent),
        connection.request(
            "PUT", "/doctor/doctor.git/info/lfs/probe", {}, bytes(2 * 1024**2)
        ) as response,
    ):
        return response.status == 413
    return False

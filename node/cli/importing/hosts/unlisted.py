"""Finds the repositories that were imported from this owner but are no longer listed, and asks the
source why.

A renamed or transferred repository redirects to its new name. A deleted one looks like one that the
token may no longer see, so neither is deleted here. An update makes it private, because its source
may have become private.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import product

from node.cli.client.repositories import each_listed, repository_name
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITLAB, Host
from node.cli.importing.hosts.plan import Move, Naming
from node.cli.importing.resumption import came_from
from node.cli.importing.settings import set_settings, visibility_of
from node.protocol.model.names import BadRepositoryName, RepositoryName
from node.records.catalog.wiki_edits import WIKI_SUFFIX

HYPHENS_MAX = 8
"""Each hyphen in a name may stand for the slash of a GitLab subgroup.
Only this many are considered."""


def find(url: str, naming: Naming, moves: Sequence[Move]) -> list[Move]:
    found = []
    known = {move.name.lower() for move in moves}
    excluded = {
        move.name.lower() + WIKI_SUFFIX for move in moves if move.result == "excluded" or move.code
    }
    for name in (each["repo_id"] for each in each_listed(url, owner=naming.owner.lower())):
        if name.lower() not in known and name.lower() not in excluded:
            paths = {
                naming.host.clone_url(path): path
                for path in _paths(naming.host, name.partition("/")[2])
            }
            source = came_from(url, repository_name(name), paths)
            if source:
                found.append(naming.move(HostedRepository(paths[source])))
    return found


def explain(url: str, host: Host, api: SourceApi, move: Move, *, restricts: bool) -> None:
    """``restricts`` allows making the repository private."""
    if move.result == "excluded":
        return
    path = move.hosted.path.removesuffix(WIKI_SUFFIX)
    move.result = "unlisted"
    found = api.get_moved(host.api_url(path))
    now = found.decoded(HostedRepository, "a repository") if found.status == 200 else None
    if found.status in (404, 410):
        reason = "it was deleted at the source, or the token can no longer see it"
    elif now is None:
        move.fail(
            f"it is no longer listed, and {found.refusal()}; to leave it as it is, "
            f"add {move.exclusion}"
        )
        return
    elif now.is_being_deleted:
        reason = "it is marked for deletion at the source"
    elif now.path.lower() != path.lower():
        verb = "renamed" if now.path.lower().startswith(f"{host.owner.lower()}/") else "transferred"
        reason = f"the source has {verb} {path} to {now.path}"
    elif path != move.hosted.path:
        reason = "the wiki was deleted or switched off at the source"
    else:
        move.fail(
            "it exists at the source, but the list lacks it; run the command again, "
            f"or add {move.exclusion}",
            "differs",
        )
        return
    move.notes.append(
        f"{reason}; this copy is no longer updated, and you can delete it: "
        f"gitquorum repo delete {move.name}"
    )
    if restricts:
        _restrict(
            url,
            api,
            move,
            host.clone_url(now.path + move.hosted.path.removeprefix(path)) if now else None,
        )


def restrict_skipped(url: str, api: SourceApi, move: Move) -> None:
    """Makes an earlier import private if its source is now skipped, and no longer public."""
    with suppress(BadRepositoryName):
        if came_from(url, RepositoryName.new(move.name), [move.source]):
            _restrict(url, api, move, move.source)


def _restrict(url: str, api: SourceApi, move: Move, source: str | None) -> None:
    if visibility_of(url, move.name) != "private" and not (
        source and api.allows_anonymous_clone(source)
    ):
        set_settings(url, move.name, {"public": False})
        move.notes.append(
            f"it is now private; to keep it visible, change it back and add {move.exclusion}"
        )


def _paths(host: Host, name: str) -> list[str]:
    """Returns the paths at the source that get this name."""
    first, *parts = name.split("-", HYPHENS_MAX if host.product == GITLAB else 0)
    joints = product("-/", repeat=len(parts))
    return [
        f"{host.owner}/{first}{''.join(map(str.__add__, each, parts, strict=True))}"
        for each in joints
    ]

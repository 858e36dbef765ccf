"""The releases that a client may see and change, their tags, and the download of their assets.

Drafts are visible only with write access. A release whose tag is missing counts as a draft.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from starlette.types import ASGIApp

from api.git.exchange import take_txn
from api.problems import problem
from api.shared.downloads import download, is_lost
from api.shared.pushes import as_problems, chunks, explained
from api.shared.request import ClientRequest
from node.common.text.asset_name import NAME_LENGTH_MAX, asset_name
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.names import RepositoryName, check_writable_ref
from node.records.access.protection import protect
from node.records.access.rules import Right
from node.service.metadata.releases import Asset, Release, read_releases
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.lfs_pointers import OPTION as MISSING_FILES_OPTION

NOTES_LENGTH_MAX = 125_000
TAG_POLL_S = 0.25
TAG_POLLS = 20
"""How many times a release looks for its tag.
A tag that was pushed to an outpost reaches the home region later."""


async def visible_releases(req: ClientRequest) -> list[Release]:
    sees_drafts = req.may(Right.WRITE, req.register.repository)
    return [
        each
        for each in await read_releases(req.service.metadata, req.register)
        if sees_drafts or not each.draft
    ]


async def download_asset(req: ClientRequest, asset: Asset) -> ASGIApp:
    """Serves the asset as an attachment, whatever type its uploader has declared."""
    listed = req.register.files.get(asset.sha256)
    if not listed or await is_lost(req, listed.file):
        raise problem(
            "content-absent", "The asset's file is lost. Delete the asset, and upload it again."
        )
    return await download(req, listed.file, "application/octet-stream", asset.name)


def file_name(given: str) -> str:
    name = asset_name(given)
    if not 0 < len(name.encode()) <= NAME_LENGTH_MAX:
        raise problem(
            "invalid-request",
            f"Invalid asset name: must have a letter, and at most {NAME_LENGTH_MAX} bytes.",
        )
    return name


def tag_ref(release: Release) -> RefName:
    return check_writable_ref(f"refs/tags/{release.tag}")


def check_right(req: ClientRequest, *releases: Release) -> None:
    """A client may change a release only if it could create the release's tag."""
    access = req.service.access
    register = req.register
    creations = [
        RefUpdate(ref, ZERO_OID, register.object_format.empty_tree)
        for ref in set(map(tag_ref, releases))
    ]
    if access.open:
        return
    refused = protect.refused(access.state, req.who, register.repository, register.head, creations)
    for ref, reason in refused[0].items():
        tag = ref.removeprefix("refs/tags/")
        raise problem("forbidden", f"The tag {tag} is refused ({reason}).")


async def has_tag(
    req: ClientRequest, release: Release, read_again: Callable[[], Awaitable[None]]
) -> bool:
    """Whether the release's tag exists. If not, the release may create it. That is refused in a
    repository with outposts, one of which may already have a different tag of that name."""
    ref = tag_ref(release)
    if not req.service.outposts.of(req.register.repository):
        return ref in req.register.refs
    for _ in range(TAG_POLLS):
        if ref in req.register.refs:
            return True
        await asyncio.sleep(TAG_POLL_S)
        await read_again()
    raise problem(
        "conflict",
        f"The tag {release.tag} has not reached the home region. Push the tag, and try again.",
    )


async def push_release(
    req: ClientRequest, name: RepositoryName, commands: Sequence[Command], pack: bytes
) -> Outcome:
    """Atomically pushes a new tag and the hidden refs that store its release.
    See ``NewTag.push``."""
    output = HookOutput()
    txn = take_txn(req.request.scope)
    request = PushRequest(name, commands, chunks(pack), atomic=True, say=output.add, txn=txn)
    # The node has built the pack, so a client's size limit does not apply, and another release's
    # lost file is no obstacle.
    request = replace(request, source_bytes=len(pack), options=(MISSING_FILES_OPTION,))
    with as_problems():
        outcome = await req.service.pushes.push_release(request, req.by)
    if outcome.kind is OutcomeKind.REJECTED:
        return replace(outcome, reason=explained(outcome, output).rstrip("."))
    return outcome

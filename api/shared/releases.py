"""The releases that a client may see, and the download of their assets.

Drafts are visible only with write access. A release whose tag is missing counts as a draft.
"""

from starlette.types import ASGIApp

from api.problems import problem
from api.shared.downloads import download, is_lost
from api.shared.request import ClientRequest
from node.records.access.rules import Right
from node.service.metadata.releases import Asset, Release, read_releases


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

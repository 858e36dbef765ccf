"""Tells whether a repository that has had large files keeps those of Git LFS on this cluster (L4).

Release assets are large files too, and the list of files does not say which is which. So a
repository with releases is examined before one of its pushes is refused.
"""

import re

from node.protocol.model.metadata_refs import RELEASES_REF
from node.protocol.model.register import Register
from node.service.metadata.releases import read_releases
from node.service.metadata.store import MetadataStore
from node.service.read.contents import RepositoryContents
from node.service.read.paths import content_of, file_at

CONFIG_BYTES_MAX = 64 * 1024
_URL = re.compile(r'^[ \t]*(?:lfs)?(?:push)?url[ \t]*=[ \t]*"?([^\s"]+)', re.I | re.M)


class LfsUsage:
    """Methods raise ``NodeError``."""

    def __init__(self, metadata: MetadataStore, contents: RepositoryContents) -> None:
        self._metadata = metadata
        self._contents = contents

    async def keeps_files_here(self, register: Register) -> bool:
        if RELEASES_REF not in register.refs:
            return True
        if await self._has_only_assets(register):
            return False
        # A deleted asset stays in the list until a garbage collection.
        return not await self._names_other_server(register)

    async def _has_only_assets(self, register: Register) -> bool:
        releases = await read_releases(self._metadata, register)
        assets = {asset.sha256 for release in releases for asset in release.assets}
        return all(name in assets for name in register.files)

    async def _names_other_server(self, register: Register) -> bool:
        """Reads ``.lfsconfig`` on the default branch."""
        head = register.refs.get(register.head)
        blob = head and await file_at(self._contents, register, head.oid, ".lfsconfig")
        if not blob or blob.size_bytes > CONFIG_BYTES_MAX:
            return False
        text = (await content_of(self._contents, register, blob)).decode(errors="replace")
        # A node does not know all of the cluster's host names, so only the path is compared.
        own = re.compile(rf"[/:]{re.escape(register.name)}(\.git)?(/info/lfs)?/?$", re.I)
        return any(not own.search(url) for url in _URL.findall(text))

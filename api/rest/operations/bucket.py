"""``/-/bucket/unneeded``, used by ``gitquorum lfs prune``.
It is not public, so the OpenAPI document omits it."""

import re

from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN
from api.problems import problem
from api.rest.answers import answer
from api.rest.router import ServiceRoutes, route
from node.common.answers.recovery import UnneededFile, UnneededFiles
from node.common.ports.errors import BucketFailed, FileRefused


class BucketRoutes(ServiceRoutes):
    @route("GET", "/-/bucket/unneeded/{prefix}", CLUSTER_ADMIN)
    @route("DELETE", "/-/bucket/unneeded/{prefix}", CLUSTER_ADMIN)
    async def unneeded(self, request: Request, prefix: str) -> Response:
        """Lists or deletes the bucket's unused files.
        Only file names starting with ``prefix`` (two hex digits) are checked."""
        if not re.fullmatch("[0-9a-f]{2}", prefix):
            raise problem("no-such-path")
        try:
            files = await self._service.bucket.prune(prefix, delete=request.method == "DELETE")
        except (FileRefused, BucketFailed) as error:
            raise problem(
                "invalid-request" if isinstance(error, FileRefused) else "storage-failed",
                str(error),
            ) from error
        shown = [
            UnneededFile(sha256=each.sha256, size_bytes=each.size_bytes, upload=each.upload)
            for each in files
        ]
        return answer(UnneededFiles(files=shown))

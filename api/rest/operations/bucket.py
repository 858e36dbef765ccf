"""``/-/bucket/unneeded``, used by ``gitquorum lfs prune``.
It is not public, so the OpenAPI document omits it."""

import re

from fastapi import APIRouter, Depends, Request, Response

from api.problems import problem
from api.rest.answers import answer
from api.rest.parameters import only
from node.common.answers.recovery import UnneededFile, UnneededFiles
from node.common.ports.errors import BucketFailed, FileRefused
from node.service.facade import Service


class BucketRoutes:
    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = APIRouter(include_in_schema=False)
        for method in ("GET", "DELETE"):
            self.router.add_api_route(
                "/-/bucket/unneeded/{prefix}",
                self.unneeded,
                methods=[method],
                dependencies=[Depends(only())],
            )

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

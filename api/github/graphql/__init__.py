"""The part of GitHub's GraphQL API that gh needs, answered through the REST routes."""

import asyncio
from importlib import import_module

from starlette.responses import Response

from api.github.request import ApiRequest

PATH = "/api/graphql"


async def answer(req: ApiRequest) -> Response:
    """Answers a query. A thread imports graphql-core lazily, so that the import blocks neither
    startup nor the event loop."""
    execution = await asyncio.to_thread(import_module, f"{__name__}.execution")
    response: Response = await execution.run(req)
    return response

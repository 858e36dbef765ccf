"""Lists the templates of a description for GraphQL. GitHub has no such route."""

from starlette.responses import Response

from api.github.request import ApiRequest
from api.shared.pulls import templates_of


async def index(req: ApiRequest) -> Response:
    return req.answer(
        [{"filename": each.name, "body": each.body} for each in await templates_of(req)]
    )

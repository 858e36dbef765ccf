"""Lets the numbers of pull requests continue above those of an import's source.
GitHub has no such route."""

from starlette.responses import Response

from api.github.pulls.calls import Body, written
from api.github.request import ApiRequest


class _Last(Body):
    number: int


async def skip(req: ApiRequest) -> Response:
    number = req.decode_body(_Last).number
    requests = req.service.pulls.requests
    return req.answer({"number": await written(req, lambda by: requests.skip_to(by, number))})

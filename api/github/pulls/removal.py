"""Removes a proposal for good. GitHub has no such route."""

from starlette.responses import Response

from api.github.pulls import shapes
from api.github.pulls.calls import number_in, written
from api.github.request import ApiRequest


async def remove(req: ApiRequest) -> Response:
    removals = req.service.pulls.removals
    edited = await written(req, lambda by: removals.remove(by, number_in(req)))
    return req.answer(shapes.of(req).summary(edited.pull))

"""Releases a proposal's commit for building, and keeps it from CI until then."""

from starlette.responses import Response

from api.github.pulls import shapes
from api.github.pulls.calls import Body, number_in, written
from api.github.request import ApiRequest
from node.protocol.model.names import check_oid
from node.records.access.rules import AccessRefused, Decision, Ruling
from node.records.pulls.records import Pull


class _Release(Body):
    sha: str


async def create(req: ApiRequest) -> Response:
    commit = check_oid(req.decode_body(_Release).sha.lower())
    releases = req.service.pulls.build_releases
    pull = (await written(req, lambda by: releases.release(by, number_in(req), commit))).pull
    return req.answer(shapes.of(req).summary(pull))


def check_not_hidden(req: ApiRequest, pull: Pull) -> None:
    """A job that hears of one commit may ask for the head later, and build what it finds then."""
    if pull.is_open and req.service.pulls.reader.hidden_from(req.register, req.by)(pull):
        why = (
            f"#{pull.number} is a proposal that no writer has released for building, so CI cannot "
            "get it. Review it in the browser, or with the unlimited token of an account that no "
            "rule names as a reporter"
        )
        raise AccessRefused(Decision(Ruling.FORBIDDEN, req.who, why))

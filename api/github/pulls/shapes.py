"""Connects a request of the API to GitHub's JSON for pull requests."""

from collections.abc import Sequence

from api.github import repositories
from api.github.request import ApiRequest
from node.records.pulls.records import Pull
from node.service.github.pulls import PullShapes
from node.service.github.values import Json


def of(req: ApiRequest) -> PullShapes:
    """Call it once for a list."""
    repository = repositories.summary(req, req.register)
    config = repositories.site_config(req)
    key = req.register.repository
    for_guest = req.service.access.is_guest(req.by, key)
    return PullShapes(config, req.access_state, key, repository, for_guest)


async def summaries(req: ApiRequest, pulls: Sequence[Pull]) -> list[Json]:
    dated = await req.service.pulls.reader.with_push_times(req.register, pulls)
    return list(map(of(req).summary, dated))

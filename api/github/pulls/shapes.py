"""Connects a request of the API to GitHub's JSON for pull requests."""

from api.github import repositories
from api.github.request import ApiRequest
from node.github.pulls import PullShapes


def of(req: ApiRequest) -> PullShapes:
    """Call it once for a list."""
    repository = repositories.summary(req, req.register)
    config = repositories.site_config(req)
    key = req.register.repository
    for_guest = req.service.access.is_guest(req.by, key)
    return PullShapes(config, req.access_state, key, repository, for_guest)

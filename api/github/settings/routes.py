"""The routes for settings, and the rights that each route requires.
Team handlers do their own permission checks."""

from collections.abc import Awaitable, Callable
from functools import partial

from starlette.responses import Response

from api.authorization import ADMIN, ANYBODY, CLUSTER_ADMIN, FETCH, Needs
from api.github.request import ApiRequest
from api.github.settings import (
    autolinks,
    collaborators,
    fixed,
    hooks,
    keys,
    owners,
    protection,
    repository,
    teams,
)
from node.common.tasks import side_by_side
from node.records.access.records import Group, User

Handler = Callable[[ApiRequest], Awaitable[object]]
"""A handler returns the response's content, a complete response, or ``None`` for an empty
response."""


async def serve(handler: Handler, req: ApiRequest) -> Response:
    """Refreshes the access records from a majority first, because a stale 404 would make Terraform
    recreate a resource."""
    if req.found is None and "repo" in req.parts:
        await side_by_side(req.read_repository(), _refresh(req))
    else:
        await _refresh(req)
    content = await handler(req)
    if isinstance(content, Response):
        return content
    if content is None:
        return req.answer(None, 204)
    return req.answer(content, 201 if req.request.method == "POST" else 200)


async def _refresh(req: ApiRequest) -> None:
    access = req.service.access
    if not access.open:
        is_write = req.signed_in and not req.reads
        await (access.refresh_for_write() if is_write else access.refresh())


async def _constant(content: object, req: ApiRequest) -> object:
    return content


async def _unsupported(feature: str, req: ApiRequest) -> None:
    raise fixed.invalid(f"gitquorum does not support {feature}, and has changed nothing.")


_ONE = "/repos/{owner}/{repo}"
_RULE = _ONE + "/branches/{ref:path}/protection"

_OF_TEAM = (
    ("GET", "", ANYBODY, teams.show),
    ("PATCH", "", ANYBODY, teams.update),
    ("DELETE", "", ANYBODY, teams.delete),
    ("GET", "/members", ANYBODY, teams.members),
    ("GET", "/memberships/{account}", ANYBODY, teams.member),
    ("PUT", "/memberships/{account}", ANYBODY, teams.set_member),
    ("DELETE", "/memberships/{account}", ANYBODY, teams.remove_member),
    ("GET", "/repos", ANYBODY, teams.repositories),
    ("GET", _ONE, ADMIN, teams.repository),
    ("PUT", _ONE, ADMIN, teams.add_repository),
    ("DELETE", _ONE, ADMIN, teams.remove_repository),
)

ROUTES: tuple[tuple[str, str, Needs, Handler], ...] = (
    ("PATCH", _ONE, ADMIN, repository.update),
    ("GET", _ONE + "/topics", FETCH, repository.topics),
    ("PUT", _ONE + "/topics", ADMIN, repository.replace_topics),
    ("PUT", _ONE + "/vulnerability-alerts", ADMIN, partial(_unsupported, "vulnerability alerts")),
    ("DELETE", _ONE + "/vulnerability-alerts", ADMIN, partial(_constant, None)),
    ("GET", _ONE + "/autolinks", ADMIN, autolinks.index),
    ("POST", _ONE + "/autolinks", ADMIN, autolinks.create),
    ("GET", _ONE + "/autolinks/{autolink}", ADMIN, autolinks.show),
    ("DELETE", _ONE + "/autolinks/{autolink}", ADMIN, autolinks.delete),
    ("GET", _ONE + "/keys", ADMIN, keys.index),
    ("POST", _ONE + "/keys", ADMIN, keys.create),
    ("GET", _ONE + "/keys/{key}", ADMIN, keys.show),
    ("DELETE", _ONE + "/keys/{key}", ADMIN, keys.delete),
    ("GET", _ONE + "/hooks", ADMIN, hooks.index),
    ("POST", _ONE + "/hooks", ADMIN, hooks.create),
    ("GET", _ONE + "/hooks/{hook}", ADMIN, hooks.show),
    ("PATCH", _ONE + "/hooks/{hook}", ADMIN, hooks.update),
    ("DELETE", _ONE + "/hooks/{hook}", ADMIN, hooks.delete),
    ("POST", _ONE + "/hooks/{hook}/pings", ADMIN, hooks.ping),
    ("GET", _ONE + "/collaborators", ADMIN, collaborators.index),
    ("GET", _ONE + "/collaborators/{account}", ADMIN, collaborators.check),
    ("PUT", _ONE + "/collaborators/{account}", ADMIN, collaborators.add),
    ("DELETE", _ONE + "/collaborators/{account}", ADMIN, collaborators.remove),
    ("GET", _ONE + "/collaborators/{account}/permission", ADMIN, collaborators.permission),
    ("GET", _ONE + "/invitations", ADMIN, partial(_constant, [])),
    ("GET", _ONE + "/teams", ADMIN, teams.of_repository),
    ("GET", _RULE, FETCH, protection.show),
    ("PUT", _RULE, ADMIN, protection.update),
    ("DELETE", _RULE, ADMIN, protection.delete),
    ("GET", _RULE + "/enforce_admins", ADMIN, partial(protection.part, "enforce_admins")),
    ("GET", _RULE + "/required_status_checks", ADMIN, protection.checks),
    ("PATCH", _RULE + "/required_status_checks", ADMIN, protection.update_checks),
    ("DELETE", _RULE + "/required_status_checks", ADMIN, protection.delete_checks),
    *(
        (method, _RULE + "/required_status_checks/contexts", ADMIN, protection.contexts)
        for method in ("GET", "POST", "PUT", "DELETE")
    ),
    ("GET", _RULE + "/restrictions", ADMIN, partial(protection.part, "restrictions")),
    ("GET", _RULE + "/restrictions/{kind}", ADMIN, partial(protection.part, "restrictions")),
    ("GET", _RULE + "/required_signatures", ADMIN, partial(protection.part, "required_signatures")),
    ("POST", _RULE + "/required_signatures", ADMIN, partial(_unsupported, "required signatures")),
    ("DELETE", _RULE + "/required_signatures", ADMIN, partial(_constant, None)),
    ("GET", _RULE + "/required_pull_request_reviews", ADMIN, protection.show_reviews),
    ("PATCH", _RULE + "/required_pull_request_reviews", ADMIN, protection.update_reviews),
    ("DELETE", _RULE + "/required_pull_request_reviews", ADMIN, protection.delete_reviews),
    ("PATCH", "/admin/users/{owner}", CLUSTER_ADMIN, partial(owners.rename, User)),
    ("PATCH", "/admin/organizations/{owner}", CLUSTER_ADMIN, partial(owners.rename, Group)),
    ("PATCH", "/orgs/{owner}", ANYBODY, owners.update),
    ("GET", "/orgs/{org}/teams", ANYBODY, teams.index),
    ("POST", "/orgs/{org}/teams", ANYBODY, teams.create),
    *(
        (method, team + path, needs, answer)
        for team in ("/orgs/{org}/teams/{team}", "/organizations/{org_id}/team/{team_id}")
        for method, path, needs, answer in _OF_TEAM
    ),
)

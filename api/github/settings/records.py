"""Reads and edits access records on behalf of a request. ``AccessEdits`` authorizes, validates and audits every edit."""

from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

from starlette.responses import Response

from api.github.pushes import require_committed
from api.github.request import ApiRequest
from api.github.settings.fixed import invalid, require_access_control
from api.problems import Problem, problem
from node.access.records import Role
from node.access.rules import Right
from node.access.snapshot import Snapshot
from node.protocol.consensus.outcome import Outcome
from node.workers.objects.shapes import Json

Item = TypeVar("Item")

PERMISSIONS: Mapping[Role, str] = {"read": "pull", "write": "push", "admin": "admin"}
"""GitHub's name for each role."""


async def current(req: ApiRequest) -> Snapshot:
    """Returns records that a majority has confirmed. After a stale 404, Terraform would create the resource a second time."""
    if req.found is None and "repo" in req.parts:
        await req.read_repository()
    if not req.service.access.open:
        await req.service.access.refresh()
    return req.service.access.snapshot


async def edit(req: ApiRequest, name: str, patch: object, expect: Callable[[Snapshot], None] | None = None) -> Snapshot:
    """Applies a merge patch to one record, and returns records that include the change."""
    require_access_control(req)
    return await committed(req, await req.service.edits.edit(req.by, {name: patch}, expect))


async def edit_repository(req: ApiRequest, patch: Json, expect: Callable[[Snapshot], None] | None = None) -> Snapshot:
    return await edit(req, record_name(req), patch, expect)


async def committed(req: ApiRequest, outcome: Outcome | None) -> Snapshot:
    """Raises unless an edit is committed. The version headers still describe the repository, and not the access records."""
    headers = dict(req.headers)
    require_committed(req, outcome)
    req.headers = headers
    await req.service.access.try_refresh()
    return req.service.access.snapshot


def record_name(req: ApiRequest) -> str:
    return req.full_name(req.register).lower()


def account_in_path(req: ApiRequest, access: Snapshot) -> str:
    if access.user(account := req.parts["account"].lower()) is None:
        raise not_found("Not Found: there is no such account.")
    return account


def role_of(permission: str) -> Role:
    """Translates GitHub's permission. ``triage`` and ``maintain`` are refused, because no role grants exactly their rights."""
    for role, name in PERMISSIONS.items():
        if permission in (role, name):
            return role
    raise invalid("Invalid permission: must be pull, push or admin. gitquorum has no triage, maintain or custom roles.")


def permissions(right: Right) -> Json:
    needed = {"pull": Right.FETCH, "triage": Right.WRITE, "push": Right.WRITE, "maintain": Right.ADMIN, "admin": Right.ADMIN}
    role = str(min(right, Right.ADMIN))
    return {"role_name": role, "permissions": {name: right >= least for name, least in needed.items()}}


def page(req: ApiRequest, items: Sequence[Item]) -> Sequence[Item]:
    paging = req.paging()
    req.link(paging, len(items))
    return items[paging.window]


def not_found(message: str = "Not Found") -> Problem:
    return problem("content-absent", message)


async def constant(content: object, req: ApiRequest) -> Response:
    """Answers a request about a feature that is always off or empty. The status is 204 if ``content`` is ``None``."""
    await current(req)
    return req.answer(content, 204 if content is None else 200)


async def unsupported(feature: str, req: ApiRequest) -> Response:
    raise invalid(f"gitquorum does not support {feature}, and has changed nothing.")

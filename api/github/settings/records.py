"""Edits access records on behalf of a request.
``AccessEdits`` authorizes, validates and audits every edit."""

from collections.abc import Callable

from msgspec import Struct

from api.github.pushes import NOTES_HEADER, require_committed
from api.github.request import ApiRequest
from api.github.settings import fixed
from api.problems import Problem, problem
from node.protocol.consensus.outcome import Outcome
from node.records.access.records import Record
from node.service.github.values import Json
from node.service.records.access_edits import Check

PERMISSIONS = {"read": "pull", "write": "push", "admin": "admin"}
"""GitHub's name for each role."""
NOT_A_GROUP = (
    "Not Found: the organization is not a group. A cluster admin can run gitquorum group add."
)


class _Grant(Struct):
    permission: str | None = None


async def edit(
    req: ApiRequest,
    patch: Json | Callable[[Record | None], Json] | None,
    expect: Check | None = None,
    *,
    of: str = "",
) -> None:
    """Applies a merge patch to the record named by ``of``, which defaults to the repository's
    record."""
    fixed.require_access_control(req)
    await committed(
        req, await req.service.edits.edit(req.by, {of or record_name(req): patch}, expect)
    )


async def grant(req: ApiRequest, holder: str, default: str) -> None:
    """Grants the requested permission. Without one, an existing grant stays as it is.
    ``triage`` and ``maintain`` are refused, because no gitquorum role matches them."""
    asked = fixed.decode(req, _Grant, {}).permission
    permission = asked or default
    roles = [role for role, name in PERMISSIONS.items() if permission in (role, name)]
    if not roles:
        raise fixed.invalid(
            "Invalid permission: must be pull, push or admin. There are no triage, "
            "maintain or custom roles."
        )

    def patch_of(record: Record | None) -> Json:
        present = req.access_state.role_among(getattr(record, "grants", {}), holder)
        return {"grants": {holder: present if present and not asked else roles[0]}}

    await edit(req, patch_of)


async def committed(req: ApiRequest, outcome: Outcome | None) -> None:
    """Like ``require_saved``, and then loads the edited records."""
    require_saved(req, outcome)
    await req.service.access.try_refresh()


def require_saved(req: ApiRequest, outcome: Outcome | None) -> None:
    """Raises unless the edit was committed.
    Leaves the version headers unchanged, because they refer to the repository."""
    headers = dict(req.headers)
    require_committed(req, outcome)
    req.headers = headers | {
        name: value for name, value in req.headers.items() if name == NOTES_HEADER
    }


def record_name(req: ApiRequest) -> str:
    return req.full_name(req.register).lower()


def account_in_path(req: ApiRequest) -> str:
    account = req.access_state.present_owner(req.parts["account"].lower())
    if req.access_state.user(account) is None:
        raise not_found("Not Found: there is no such account.")
    return account


def not_found(message: str = "Not Found") -> Problem:
    return problem("content-absent", message)

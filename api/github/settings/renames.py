"""Renames accounts and groups through the admin routes of GitHub Enterprise Server."""

from msgspec import Struct
from starlette.responses import Response

from api.github.request import PREFIX, ApiRequest
from api.github.settings import fixed, records
from api.problems import problem
from node.access.records import Group, User
from node.protocol.model.names import check_owner


class _Rename(Struct):
    login: str


async def rename(kind: type[User | Group], req: ApiRequest) -> Response:
    """The status is 202 although the rename is complete, because clients expect that status."""
    old, new = check_owner(req.parts["owner"].lower()), check_owner(fixed.decode(req, _Rename, {}).login.lower())
    if not isinstance(req.access_state.record(req.access_state.present_owner(old)), kind):
        raise records.not_found()
    if not (await req.service.owners.rename(old, new, by=req.by)).finished:
        raise problem("busy", f"The name is now {new}, but repositories or records still use {old}. Repeat the request.")
    url = f"{req.site_url}{PREFIX}/{'users' if kind is User else 'orgs'}/{new}"
    return req.answer({"message": f"Renamed {old} to {new}.", "url": url}, 202)

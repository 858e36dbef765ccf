"""Changes a repository's name, default branch, description, visibility and archived flag."""

from dataclasses import replace

from msgspec import UNSET
from starlette.responses import Response

from api.github import repositories
from api.github.pushes import branch_ref, require_committed
from api.github.request import ApiRequest
from api.github.settings import fixed, records
from node.catalog.repository_edits import NameTaken
from node.protocol.model.names import RepositoryName
from node.workers.objects.shapes import Json


async def update(req: ApiRequest) -> Response:
    """Validates the whole request first. The name, the default branch and the other settings are then three separate writes."""
    asked = fixed.repository_settings(req)
    await records.current(req)
    patch, head = _patch(req, asked), branch_ref(asked.default_branch) or req.register.head
    if head != req.register.head and head not in req.register.refs:
        raise fixed.invalid(f"Cannot change the default branch: the branch {asked.default_branch} does not exist.")
    if asked.name is not None and asked.name != req.name.name:
        req = await _renamed(req, RepositoryName.new(f"{req.name.owner}/{asked.name}"))
    if head != req.register.head:
        require_committed(req, await req.service.writes.set_head(await req.target(), head, by=req.by))
        await req.read_repository()
    if patch:
        await records.edit_repository(req, patch)
    return await repositories.show(req)


async def replace_topics(req: ApiRequest) -> Response:
    if fixed.fields(req).get("names") != []:
        return await records.unsupported("topics", req)
    return await records.constant({"names": []}, req)


def _patch(req: ApiRequest, asked: fixed.Settings) -> Json:
    """Returns the changes to the repository's record."""
    public = {asked.visibility == "public"} if asked.visibility else set()
    public |= set() if asked.private is None else {not asked.private}
    if len(public) > 1:
        raise fixed.invalid("The fields private and visibility contradict each other.")
    about = None if asked.description is UNSET else asked.description or ""
    wanted, settings = (
        {"about": about, "public": next(iter(public), None), "archived": asked.archived},
        req.settings(req.register),
    )
    patch = {name: value for name, value in wanted.items() if value not in (None, getattr(settings, name))}
    if patch:
        fixed.require_access_control(req)
    return patch


async def _renamed(req: ApiRequest, name: RepositoryName) -> ApiRequest:
    """Renames the repository, and returns a copy of the request that refers to the new name."""
    try:
        await records.committed(req, await req.service.names.rename(await req.target(), name, by=req.by))
    except NameTaken as taken:
        raise fixed.invalid(f"Cannot rename the repository: {taken}.") from taken
    req = replace(req, created=req.service.access.snapshot.lists.named(req.register))
    await req.read_repository()
    return req

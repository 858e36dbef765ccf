"""Changes a repository's name, default branch, description, visibility, archived flag, merge
settings and topics."""

from dataclasses import replace

from msgspec import UNSET, Struct
from starlette.responses import Response

from api.github import repositories
from api.github.pushes import branch_ref, require_committed
from api.github.request import ApiRequest, from_terraform
from api.github.settings import fixed, merging, records
from node.protocol.model.names import RepositoryName
from node.records.access.visibility import Visibility, patch_for
from node.records.catalog.repository_edits import NameTaken
from node.service.github.values import Json


class _Topics(Struct):
    names: list[str]


async def update(req: ApiRequest) -> Response:
    """Validates the whole request, then writes the name, the default branch and the other settings
    in three separate steps."""
    asked = fixed.repository_settings(req)
    settings = req.settings(req.register)
    visibility = _visibility(asked, settings.visibility)
    changes_merging = merging.changes_repository(req, asked)
    head = branch_ref(asked.default_branch) or req.register.head
    if head != req.register.head and head not in req.register.refs:
        raise fixed.invalid(
            f"Cannot change the default branch: the branch {asked.default_branch} does not exist."
        )
    if asked.name is not None and asked.name != req.name.name:
        req = await _renamed(req, RepositoryName.new(f"{req.name.owner}/{asked.name}"))
    if head != req.register.head:
        require_committed(
            req, await req.service.pushes.set_head(await req.target(), head, by=req.by)
        )
        await req.read_repository()
    about = None if asked.description is UNSET else asked.description or ""
    wanted = {"about": about, "archived": asked.archived}
    if from_terraform(req.request.headers):
        wanted["terraform_auto_merge"] = asked.allow_auto_merge
    patch = {
        name: value
        for name, value in wanted.items()
        if value not in (None, getattr(settings, name))
    }
    if visibility != settings.visibility:
        patch |= patch_for(visibility)
    if changes_merging:
        await records.edit(req, lambda record: patch | asked.patch_for(record))
    elif patch:
        await records.edit(req, patch)
    return await repositories.show(req)


def _visibility(asked: fixed.Settings, present: Visibility) -> Visibility:
    """Returns the requested visibility.
    Beside ``internal``, clients send either value of ``private``."""
    if (asked.visibility, asked.private) in (("public", True), ("private", False)):
        raise fixed.invalid("The fields private and visibility contradict each other.")
    if asked.visibility:
        return asked.visibility
    if asked.private is None:
        return present
    return "private" if asked.private else "public"


async def topics(req: ApiRequest) -> Json:
    return {"names": req.settings(req.register).topics}


async def replace_topics(req: ApiRequest) -> Json:
    names = tuple(sorted({name.lower() for name in fixed.decode(req, _Topics, {}).names}))
    if names != req.settings(req.register).topics:
        await records.edit(req, {"topics": names})
    return {"names": names}


async def _renamed(req: ApiRequest, name: RepositoryName) -> ApiRequest:
    """Renames the repository, and returns a copy of the request that refers to the new name."""
    # ``routes.serve`` has read the repository, and the access records unless the cluster is open.
    confirmed = not req.is_open
    try:
        outcome = await req.service.names.rename(
            await req.target(), name, by=req.by, confirmed=confirmed, reuse_name=req.reuses_name
        )
    except NameTaken as taken:
        raise fixed.invalid(f"Cannot rename the repository: {taken}.") from taken
    records.require_saved(req, outcome)
    req = replace(req, created=req.name)
    await req.read_after(outcome)
    return req

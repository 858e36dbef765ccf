"""Accounts and repositories."""

from base64 import b64encode
from contextlib import suppress
from dataclasses import replace
from typing import Annotated

import msgspec
from msgspec import Meta, Struct
from starlette.responses import Response

from api.authorization import visitor
from api.github import contents
from api.github.pushes import require_committed
from api.github.request import PREFIX, ApiRequest
from api.problems import problem
from api.rest.parameters import PAGE_MAX
from node.access.rules import CLUSTER, Right
from node.config import Config
from node.hooks import github
from node.ports.errors import HistorySkipped
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.names import RepositoryName, check_owner
from node.protocol.model.register import Register
from node.workers.objects.shapes import Json, timestamp

_PERMISSIONS = {"admin": Right.ADMIN, "maintain": Right.ADMIN, "push": Right.WRITE, "triage": Right.WRITE, "pull": Right.FETCH}
_PROFILE = {
    **dict.fromkeys(("public_repos", "public_gists", "followers", "following"), 0),
    **dict.fromkeys(("created_at", "updated_at"), timestamp(0)),
}


class _NewRepository(Struct):
    name: str
    description: Annotated[str, Meta(max_length=160)] | None = None
    private: bool | None = None
    visibility: str | None = None
    auto_init: bool | None = False


class _NewFork(Struct):
    organization: str | None = None
    name: str | None = None


async def user(req: ApiRequest) -> Response:
    """Returns a user for every valid name, because any name can own repositories. This also hides which accounts exist."""
    named = "owner" in req.parts
    login = check_owner(req.parts["owner"].lower()) if named else req.login
    unknown = dict.fromkeys(("company", "blog", "location", "email", "hireable", "bio"))
    admin = not named and req.may(Right.ADMIN, CLUSTER)
    return req.answer(github.user(_config(req), login) | _PROFILE | unknown | {"site_admin": admin})


async def organization(req: ApiRequest) -> Response:
    login = check_owner(req.parts["owner"].lower())
    url = f"{req.site_url}{PREFIX}/orgs/{login}"
    shown = {
        **github.user(_config(req), login),
        **_PROFILE,
        **{f"{name}_url": f"{url}/{name}" for name in ("repos", "events", "hooks", "issues", "members", "public_members")},
        **dict.fromkeys(("has_organization_projects", "has_repository_projects"), False),
        **dict.fromkeys(("description", "archived_at")),
    }
    return req.answer(shown | {"url": url, "type": "Organization"})


async def index(req: ApiRequest) -> Response:
    """Lists repositories. Pages are numbered, so each request scans all names on the earlier pages too."""
    req.who = await visitor(req.service.access, req.by)
    after = prefix = f"{req.parts['owner'].lower()}/" if "owner" in req.parts else ""
    paging, count, more, shown = req.paging(), 0, True, list[Register]()
    while more and count <= paging.window.stop:
        found = await req.backend.readable(req.who, after, PAGE_MAX)
        found = [each for each in found if req.full_name(each).lower().startswith(prefix)]
        shown += found[max(paging.window.start - count, 0) : paging.window.stop - count]
        count += len(found)
        if more := len(found) == PAGE_MAX:
            after = req.full_name(found[-1]).lower()
    req.link(paging, None if more else count)
    return req.answer([_shown(req, each) for each in shown])


async def show(req: ApiRequest, status: int = 200) -> Response:
    register, name = req.register, await req.target()
    shown = _shown(req, register)
    for since, fields in (
        (register.deleted_at_version, ["created_at"]),
        (register.position.version - 1, ["updated_at", "pushed_at"]),
    ):
        shown |= dict.fromkeys(fields, timestamp(0))
        with suppress(HistorySkipped):
            for entry in await req.service.inspector.history(name, since, 1):
                request = entry.change.requests[0]
                shown |= dict.fromkeys(fields, timestamp(request.at_ms // 1000))
                shown["fork"] |= bool(request.parent)
    return req.answer(shown, status)


async def create(req: ApiRequest) -> Response:
    """Creates a repository. Unlike on GitHub, the repository is private by default."""
    asked = req.decode_body(_NewRepository)
    name = RepositoryName.new(f"{req.parts.get('owner') or _own_name(req)}/{asked.name}")
    new = _created(req, name, await req.service.names.create(name, by=req.by, head=None, key=None))
    public = asked.visibility == "public" if asked.visibility else asked.private is False
    if (public or asked.description) and not req.service.access.open:
        patch = {str(name).lower(): {"public": public, "about": asked.description or ""}}
        require_committed(req, await req.service.edits.edit(req.by, patch))
        await req.service.access.try_refresh()
    if asked.auto_init:
        body = msgspec.json.encode({"message": "Initial commit", "content": b64encode(f"# {name.name}\n".encode()).decode()})
        await contents.write_file("put_file", replace(new, parts={**new.parts, "path": "README.md"}, body=body))
    await new.read_repository()
    return await show(new, 201)


async def fork(req: ApiRequest) -> Response:
    """Forks a repository. The status is 202 even though the fork is complete, because clients expect that status."""
    asked = req.decode_body(_NewFork | None) or _NewFork()  # type: ignore[arg-type]
    owner = asked.organization or req.query("organization") or req.query("org")
    name = RepositoryName.new(f"{owner or _own_name(req)}/{asked.name or req.parts['repo']}")
    new = _created(req, name, (await req.service.forks.fork(await req.target(), name, by=req.by, key=None)).outcome)
    await new.read_repository()
    return await show(new, 202)


async def delete(req: ApiRequest) -> Response:
    outcome = await req.service.names.delete(await req.target(), by=req.by, key=None)
    if outcome.kind is OutcomeKind.REJECTED:
        raise problem("repository-absent")
    require_committed(req, outcome)
    return req.answer(None, 204)


def _own_name(req: ApiRequest) -> str:
    if not req.service.access.snapshot.user(req.who.holder):
        raise problem("invalid-request", "The caller is not an account, so an organization must be specified as the owner.")
    return req.who.holder


def _created(req: ApiRequest, name: RepositoryName, outcome: Outcome) -> ApiRequest:
    """Checks that the creation is committed, and returns a copy of the request that refers to the new repository."""
    if outcome.kind is OutcomeKind.REJECTED:
        error = {"resource": "Repository", "code": "custom", "field": "name", "message": "name already exists on this account"}
        raise problem("invalid-request", f"Repository creation failed: {outcome.reason}.", errors=[error])
    require_committed(req, outcome)
    return replace(req, parts={"owner": name.owner, "repo": name.name}, created=req.service.access.snapshot.lists.resolve(name))


def _shown(req: ApiRequest, register: Register) -> Json:
    permissions = {name: req.may(right, register.repository) for name, right in _PERMISSIONS.items()}
    name = req.full_name(register)
    return github.repository(_config(req), register.repository, name, register.head, req.settings(register), 0) | {
        "url": f"{req.site_url}{PREFIX}/repos/{name}",
        "permissions": permissions,
        "disabled": False,
        "size": sum(each.pack.size_bytes for each in register.packs.values()) // 1024,
        **dict.fromkeys(("subscribers_count", "network_count"), 0),
        **dict.fromkeys(("created_at", "updated_at", "pushed_at")),
    }


def _config(req: ApiRequest) -> Config:
    """Returns the configuration with this request's site URL, for the JSON builders that are shared with webhooks."""
    return req.config.model_copy(update={"public_url": req.site_url})

"""Accounts and repositories."""

from base64 import b64encode
from contextlib import suppress
from dataclasses import replace
from typing import Annotated

import msgspec
from msgspec import Meta, Struct
from starlette.responses import Response

from api.github import contents, listing
from api.github.internal import call
from api.github.pushes import require_committed
from api.github.request import PREFIX, ApiRequest, from_terraform
from api.github.settings import fixed, merging
from api.problems import Problem, problem
from api.shared.forks import forks_among
from node.common.ports.errors import QuotaExceeded
from node.config import Config
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import OwnerId, number_of
from node.protocol.model.names import RepositoryName, check_owner
from node.protocol.model.register import Register
from node.records.access.merge_settings import settings_in
from node.records.access.records import Group, RecordRefused
from node.records.access.rules import CLUSTER, AccessRefused, Right
from node.records.access.terms import Term
from node.records.access.visibility import Visibility, patch_for
from node.service.github import repositories as shapes
from node.service.github.values import Json, timestamp

PERMISSIONS = {
    "pull": Right.FETCH,
    "triage": Right.WRITE,
    "push": Right.WRITE,
    "maintain": Right.ADMIN,
    "admin": Right.ADMIN,
}
README_BYTES = 2048
"""An upper bound on the pack and the index that ``auto_init`` writes."""
_PROFILE = {
    **dict.fromkeys(("public_repos", "public_gists", "followers", "following"), 0),
    **dict.fromkeys(("created_at", "updated_at"), timestamp(0)),
}
_UNSUPPORTED = (
    "license_template",
    "gitignore_template",
    "homepage",
    "team_id",
    "is_template",
    "custom_properties",
)
"""Unsupported fields of a new repository. Only gh gets an error for them.
For other clients they are ignored."""


class _NewRepository(merging.MergeFields):
    name: str
    description: Annotated[str, Meta(max_length=350)] | None = None
    private: bool | None = None
    visibility: str | None = None
    auto_init: bool | None = False


class _NewFork(Struct):
    organization: str | None = None
    name: str | None = None
    default_branch_only: bool | None = False


async def user(req: ApiRequest) -> Response:
    """Describes an owner. Answers for every valid name, as any name can own repositories.
    Hides accounts from guests."""
    named = "owner" in req.parts
    access = req.service.access
    await req.identify()
    login = owner_in_path(req) if named else req.login
    if req.signed_in and login != req.login and login not in access.state.records:
        await access.try_refresh()  # another node may just have created the account

    shown = owner_of(req, login)
    reveals_kind = req.signed_in or isinstance(access.state.records.get(login), Group)
    if login == req.login or not reveals_kind:
        shown = shapes.user(site_config(req), login)
    unknown = dict.fromkeys(("company", "blog", "location", "email", "hireable", "bio"))
    is_site_admin = not named and req.may(Right.ADMIN, CLUSTER)
    return req.answer(shown | _PROFILE | unknown | {"site_admin": is_site_admin})


async def organization(req: ApiRequest) -> Response:
    with suppress(AccessRefused):  # an invalid token gets the same answer as none
        await req.identify()
    return req.answer(organization_in_detail(req, owner_in_path(req)))


async def organizations(req: ApiRequest) -> Response:
    """Lists the groups that the caller is a member of, except teams."""
    access = req.access_state
    groups = [
        each
        for each in access.groups_of(req.who.holder)
        if not getattr(access.records[each], "team", None)
    ]
    return req.answer([organization_of(req, each) for each in req.page_of(groups)])


async def public_organizations(req: ApiRequest) -> Response:
    """Lists a user's public memberships.
    The list is always empty, because every membership is private in gitquorum."""
    check_owner(req.parts["owner"].lower())
    return req.answer([])


async def index(req: ApiRequest) -> Response:
    await req.identify()
    paging = req.paging()
    owner = req.parts.get("owner", "").lower()
    found, total, cursor = await listing.select(
        req, owner, listing.filter_of(req), paging.window, req.query("after")
    )
    is_exact = total < paging.window.stop + listing.COUNTED_MAX
    req.link(paging, total if is_exact else None, cursor)
    forks = await forks_among(req, [RepositoryName.parse(each.repository) for each in found])
    return req.answer([summary(req, each) | {"fork": each.repository in forks} for each in found])


async def by_id(req: ApiRequest) -> Response:
    """Like ``show``, but finds the repository by its numeric ID."""
    await req.identify()
    if req.signed_in:
        await req.service.access.try_refresh()  # another node may just have created the repository
    name = await listing.name_of(req, req.parts["id"])
    if not name:
        raise problem("repository-absent" if req.signed_in else "unauthenticated")
    answer = await call(req, "GET", f"/repos/{name}")
    return answer if answer.status_code != 200 else req.answer(msgspec.Raw(bytes(answer.body)))


async def show(req: ApiRequest, status: int = 200) -> Response:
    register = req.register
    name = await req.target()
    first = await req.service.inspector.stamp_after(name, register.deleted_at_version)
    last = await req.service.inspector.stamp_after(name, register.position.version - 1)
    created = timestamp(first.at_ms // 1000 if first else 0)
    changed = timestamp(last.at_ms // 1000 if last else 0)
    history = {
        "created_at": created,
        "updated_at": changed,
        "pushed_at": changed,
        "fork": bool(first and first.is_fork),
    }
    return req.answer(summary(req, register) | history, status)


async def create(req: ApiRequest) -> Response:
    """Creates a repository. Unlike on GitHub, the repository is private by default."""
    # Check only Terraform, because gh requests issues and a wiki by default.
    if from_terraform(req.request.headers):
        # Fail early: Terraform deletes a new repository if its follow-up update fails.
        fixed.repository_settings(req)
    elif req.request.headers.get("user-agent", "").startswith("GitHub CLI"):
        given = fixed.fields(req)
        unsupported = {key: value for key, value in given.items() if value and key in _UNSUPPORTED}
        fixed.check(unsupported, {})

    asked = req.decode_body(_NewRepository)
    name = RepositoryName.new(f"{req.parts.get('owner') or _own_name(req)}/{asked.name}")
    if asked.auto_init:
        await req.service.names.admit_creation(req.by, name)
        await req.service.quotas.check(name.owner_id, README_BYTES)

    outcome = await req.service.names.create(
        name, by=req.by, head=None, key=None, reuse_name=req.reuses_name
    )
    new = _created(req, name, outcome)
    try:
        await _initialize(new, name, asked)
    except (Problem, QuotaExceeded, RecordRefused) as error:
        await new.read_repository()
        is_refused = not isinstance(error, Problem) or error.kind.status < 500
        if is_refused and not new.register.refs:  # a refused request must leave no repository
            await req.service.names.delete(await new.target(), by=req.by, key=None)
        raise
    await new.read_after(None if asked.auto_init else outcome)
    return await show(new, 201)


async def _initialize(new: ApiRequest, name: RepositoryName, asked: _NewRepository) -> None:
    """Writes the settings and the README of a new repository."""
    visibility = _visibility(asked)
    has_settings = visibility != "private" or asked.description or asked.differs_from_defaults
    if has_settings and not new.service.access.open:
        settings = {**patch_for(visibility), "about": asked.description or ""}
        patch = {str(name).lower(): settings | asked.patch_for(None)}
        outcome = await new.service.edits.edit(new.by, patch)
        require_committed(new, outcome)
        await new.service.access.try_refresh()

    if asked.auto_init:
        readme = b64encode(f"# {name.name}\n".encode()).decode()
        body = msgspec.json.encode({"message": "Initial commit", "content": readme})
        put = replace(new, parts={**new.parts, "path": "README.md"}, body=body)
        await contents.write_file("put_file", put)


def _visibility(asked: _NewRepository) -> Visibility:
    if asked.visibility == "internal":
        return "internal"
    if asked.visibility:
        return "public" if asked.visibility == "public" else "private"
    return "public" if asked.private is False else "private"


async def fork(req: ApiRequest) -> Response:
    """Forks a repository.
    The status is 202 even though the fork is complete, because clients expect that status."""
    asked = req.decode_body(_NewFork | None) or _NewFork()  # type: ignore[arg-type]
    if asked.default_branch_only:
        raise problem(
            "invalid-request",
            "default_branch_only is not supported: a fork has all branches of its parent.",
        )
    owner = asked.organization or req.query("organization") or req.query("org")
    name = RepositoryName.new(f"{owner or _own_name(req)}/{asked.name or req.parts['repo']}")

    parent = await req.target()
    forked = await req.service.forks.fork(
        parent, name, by=req.by, key=None, reuse_name=req.reuses_name
    )
    new = _created(req, name, forked.outcome)
    await new.read_repository()
    return await show(new, 202)


async def delete(req: ApiRequest) -> Response:
    outcome = await req.service.names.delete(await req.target(), by=req.by, key=None)
    if outcome.kind is OutcomeKind.REJECTED:
        raise problem("repository-absent")
    require_committed(req, outcome)
    return req.answer(None, 204)


def owner_in_path(req: ApiRequest) -> OwnerId:
    """Returns the present name of the owner in the path. A guest learns a new name only if the
    owner has a public repository. The caller must be identified first."""
    access = req.access_state
    asked = check_owner(req.parts["owner"].lower())
    present = OwnerId(access.present_owner(asked))
    if req.signed_in or present == asked:
        return present
    return present if any(access.names(Term.PUBLIC, start=f"{present}/")) else asked


def _own_name(req: ApiRequest) -> str:
    if not req.service.access.state.user(req.who.holder):
        raise problem(
            "invalid-request",
            "Specify an organization as the owner, because the caller is not an account.",
        )
    return req.who.holder


def _created(req: ApiRequest, name: RepositoryName, outcome: Outcome) -> ApiRequest:
    """Checks that the creation is committed, and returns a copy of the request that refers to the
    new repository."""
    if outcome.kind is OutcomeKind.REJECTED:
        error = {
            "resource": "Repository",
            "code": "custom",
            "field": "name",
            "message": "name already exists on this account",
        }
        raise problem(
            "invalid-request", f"Repository creation failed: {outcome.reason}.", errors=[error]
        )
    require_committed(req, outcome)
    return replace(
        req,
        parts={"owner": name.owner, "repo": name.name},
        created=req.service.access.state.lists.resolve(name),
    )


def owner_of(req: ApiRequest, login: str) -> Json:
    return shapes.owner(site_config(req), login, req.service.access.state)


def role_of(right: Right) -> Json:
    return {
        "role_name": str(right),
        "permissions": {name: right >= least for name, least in PERMISSIONS.items()},
    }


def organization_of(req: ApiRequest, login: str) -> Json:
    url = f"{req.site_url}{PREFIX}/orgs/{login}"
    return {
        **shapes.organization(site_config(req), login),
        **_PROFILE,
        **{f"{name}_url": f"{url}/{name}" for name in ("repos", "events", "hooks", "issues")},
        **{f"{name}_url": f"{url}/{name}{{/member}}" for name in ("members", "public_members")},
        **dict.fromkeys(("has_organization_projects", "has_repository_projects"), False),
        **dict.fromkeys(("description", "archived_at")),
        "url": url,
    }


def organization_in_detail(req: ApiRequest, login: OwnerId) -> Json:
    """Adds a group's settings, if the caller has a role in it."""
    shown = organization_of(req, login)
    record = req.access_state.records.get(login)
    if isinstance(record, Group) and req.may(Right.READ, login):
        shown["members_can_create_repositories"] = record.writers_create
        shown |= merging.fields_of(settings_in(record))
    return shown


def summary(req: ApiRequest, register: Register) -> Json:
    """Describes a repository.
    Its dates are omitted, because they would have to be read from history."""
    permissions = {name: req.may(right, register.repository) for name, right in PERMISSIONS.items()}
    name = req.full_name(register)
    req.backend.numbers[str(number_of(register.repository))] = register.repository
    access = req.service.access.state
    shown = shapes.repository(site_config(req), register.repository, name, register.head, access, 0)
    return shown | {
        "url": f"{req.site_url}{PREFIX}/repos/{name}",
        "permissions": permissions,
        **fixed.REPOSITORY,
        **merging.of_repository(req, register.repository),
        "allow_auto_merge": fixed.allows_auto_merge(req, register.repository),
        "disabled": False,
        "size": sum(each.pack.size_bytes for each in register.packs.values()) // 1024,
        **dict.fromkeys(("subscribers_count", "network_count"), 0),
        **dict.fromkeys(("created_at", "updated_at", "pushed_at")),
    }


def user_of(req: ApiRequest, login: str) -> Json:
    return shapes.user(site_config(req), login)


def site_config(req: ApiRequest) -> Config:
    """Returns the configuration with this request's site URL, for the JSON builders that are shared
    with webhooks."""
    return req.config.model_copy(update={"public_url": req.site_url})

"""Translates between GitHub's branch protection and gitquorum's protection rule for a single branch.

    restrictions          ``push`` lists the accounts and teams instead of the role ``write``
    lock_branch           ``push`` lists no account or team
    allow_force_pushes    ``force`` has the role ``write``, which also allows deletions
    enforce_admins        if false, ``push`` and ``force`` also have the role ``admin``

Status checks, reviews, signatures and a linear history cannot be enforced, so they are refused.
"""

from dataclasses import replace

from msgspec import Struct
from starlette.responses import Response

from api.github import refs
from api.github.repositories import owner_of
from api.github.request import ApiRequest
from api.github.settings import fixed, records, teams
from node.access.protect import ALWAYS
from node.access.records import ROLES, Protection
from node.access.ref_patterns import lookup
from node.access.rules import Right
from node.workers.objects.shapes import Json, escaped

_LACKING = "required_linear_history required_conversation_resolution required_signatures allow_fork_syncing"
_FIXED = dict.fromkeys(_LACKING.split(), False)
_WRITERS = frozenset({"read", "write"})


class _Restrictions(Struct, forbid_unknown_fields=True):
    users: list[str] | None = None
    teams: list[str] | None = None
    apps: list[str] | None = None


class _Rule(Struct):
    required_status_checks: object = None
    required_pull_request_reviews: object = None
    enforce_admins: bool | None = None
    restrictions: _Restrictions | None = None
    allow_force_pushes: bool | None = None
    allow_deletions: bool | None = None
    lock_branch: bool | None = None
    block_creations: bool | None = None
    """Both true and false are accepted, because push restrictions always cover the creation of the branch."""


async def show(req: ApiRequest) -> Json | Response:
    """Shows a branch's protection, which needs admin rights. If a branch ``…/protection`` exists, shows that branch instead."""
    if f"{_ref(req)}/protection" in req.register.refs:
        return await refs.branch(replace(req, parts={**req.parts, "ref": f"{req.parts['ref']}/protection"}))
    await req.service.access.require(req.by, Right.ADMIN, await req.target())
    return _shown(req, _rule(req))


async def update(req: ApiRequest) -> Json:
    asked = fixed.decode(req, _Rule, _FIXED)
    if asked.required_status_checks is not None or asked.required_pull_request_reviews is not None:
        raise fixed.invalid("gitquorum does not support required_status_checks or required_pull_request_reviews.")
    if bool(asked.allow_force_pushes) != bool(asked.allow_deletions):
        raise fixed.invalid("allow_force_pushes and allow_deletions must be equal, because one rule controls both.")
    if _ref(req) not in req.register.refs:
        raise records.not_found("Branch not found")
    if asked.allow_force_pushes and (pattern := _forbids_force(req)):
        raise fixed.invalid(f"Cannot allow force pushes: the rule for {pattern} forbids them. See gitquorum repo protect.")
    exempt = () if asked.enforce_admins else ("admin",)
    pushers = ["write"] if asked.restrictions is None else await _listed(req, asked.restrictions)
    push, force = [] if asked.lock_branch else pushers, ["write"] if asked.allow_force_pushes else []
    rule = Protection((*push, *(() if push == ["write"] else exempt)), (*force, *exempt))
    await records.edit(req, {"protect": {_ref(req): {"push": rule.push, "force": rule.force}}})
    return _shown(req, rule)


async def delete(req: ApiRequest) -> None:
    _rule(req)
    await records.edit(req, {"protect": {_ref(req): None}})


async def part(name: str, req: ApiRequest) -> object:
    """Returns one section of a protection rule. This route exists because the full rule contains a link to each section."""
    shown, kind = _shown(req, _rule(req)).get(name), req.parts.get("kind")
    if shown is None or kind not in (None, "users", "teams", "apps"):
        raise records.not_found("Not Found" if shown else "Push restrictions not enabled")
    return shown[kind] if kind else shown


async def _listed(req: ApiRequest, asked: _Restrictions) -> list[str]:
    fixed.check({"restrictions.apps": asked.apps}, {})
    users = [name.lower() for name in asked.users or ()]
    if not all(map(req.snapshot.user, users)):
        raise fixed.invalid("Invalid users: each entry must be the name of an account.")
    return sorted({*users, *await teams.groups_of(req, asked.teams or [])})


def _ref(req: ApiRequest) -> str:
    return f"refs/heads/{req.parts['ref']}"


def _rule(req: ApiRequest) -> Protection:
    if rule := req.settings(req.register).protect.get(_ref(req)):
        return rule
    if patterns := _other_rules(req):
        raise records.not_found(f"The branch has no rule of its own, but is protected by the rule for {min(patterns)}.")
    raise records.not_found("Branch not protected" if _ref(req) in req.register.refs else "Branch not found")


def _other_rules(req: ApiRequest) -> dict[str, Protection]:
    """Returns the pattern rules and default-branch rules that also cover this branch. A push must satisfy all of them."""
    ref, head = _ref(req), req.register.head
    rules = {} if req.service.access.open else {**ALWAYS, **req.settings(req.register).protect}
    return {each: rules[each] for each in rules if each != ref and lookup({head if each == "HEAD" else each: "yes"})(ref)}


def _forbids_force(req: ApiRequest) -> str:
    return next((pattern for pattern, rule in _other_rules(req).items() if _WRITERS.isdisjoint(rule.force)), "")


def _shown(req: ApiRequest, rule: Protection) -> Json:
    url, names = f"{req.api_url}/branches/{escaped(req.parts['ref'])}/protection", sorted(set(rule.push).difference(ROLES))
    restricted, forced = _WRITERS.isdisjoint(rule.push), not _WRITERS.isdisjoint(rule.force) and not _forbids_force(req)
    flags = {**_FIXED, "allow_force_pushes": forced, "allow_deletions": forced}
    flags |= {"lock_branch": restricted and not names, "block_creations": restricted}
    shown: Json = {"url": url, **{name: {"enabled": enabled} for name, enabled in flags.items()}}
    shown["enforce_admins"] = {"url": f"{url}/enforce_admins", "enabled": "admin" not in (*rule.push, *rule.force)}
    shown["required_signatures"]["url"] = f"{url}/required_signatures"
    if restricted:
        shown["restrictions"] = {
            "url": f"{url}/restrictions",
            **{f"{kind}_url": f"{url}/restrictions/{kind}" for kind in ("users", "teams", "apps")},
            "users": [owner_of(req, name) for name in names if req.snapshot.user(name)],
            "teams": [teams.shown(req, team) for team in teams.granted(req, names)],
            "apps": [],
        }
    return shown

"""Translates between GitHub's branch protection and gitquorum's protection rule for a single
branch.

    restrictions          ``push`` lists the accounts and teams instead of the role ``write``
    lock_branch           ``push`` lists no account or team
    allow_force_pushes    ``force`` has the role ``write``, which also allows deletions
    enforce_admins        if false, ``push``, ``force`` and ``bypass`` also have the role ``admin``

``status_checks.py`` translates ``required_status_checks``, and ``reviews.py`` translates
``required_pull_request_reviews``, from which ``enforce_admins`` exempts nobody.
Signatures and a linear history cannot be enforced, so they are refused.
"""

from dataclasses import replace

from msgspec import Struct, structs
from starlette.responses import Response

from api.github import refs
from api.github.pushes import NOTES_HEADER
from api.github.request import ApiRequest
from api.github.settings import fixed, people, records, reviews, status_checks
from api.github.settings.people import People
from api.github.settings.reviews import Reviews
from api.github.settings.status_checks import StatusChecks
from api.problems import problem
from node.records.access.protection.fields import Aspect, Protection, defaults_of
from node.records.access.protection.protect import Rule
from node.records.access.protection.rule_patches import adds_approvals
from node.records.access.rules import Right
from node.records.access.state import AccessState
from node.service.github.values import Json, escaped

_LACKING = (
    "required_linear_history required_conversation_resolution required_signatures "
    "allow_fork_syncing"
)
_FIXED = dict.fromkeys(_LACKING.split(), False)
_UNCHECKED = defaults_of(Aspect.STATUSES)
_APPROVALS_KEPT = (
    "The rule still requires pull requests. To stop that, "
    "send DELETE to its required_pull_request_reviews"
)
_UNTESTED = (
    "The statuses now apply to a pull request's head. Because strict is false, a merge can land "
    "files that they have not tested"
)
_NEEDS_STRICT = (
    "With required reviews, the status checks apply to a pull request's head, so a merge could "
    "land files that they have not tested. Set strict to true. To accept such merges, set it to "
    "false afterwards."
)
_WRITERS = frozenset({"read", "write"})


class _Contexts(Struct):
    contexts: list[str]


class _Rule(Struct):
    required_status_checks: StatusChecks | None = None
    required_pull_request_reviews: Reviews | None = None
    """Unlike on GitHub, null keeps the approvals. A script that was written without them sends
    null, and must not remove them. Terraform removes them with a DELETE."""
    enforce_admins: bool | None = None
    restrictions: People | None = None
    allow_force_pushes: bool | None = None
    allow_deletions: bool | None = None
    lock_branch: bool | None = None
    block_creations: bool | None = None
    """Both true and false are accepted, because push restrictions always cover the creation of the
    branch."""


async def show(req: ApiRequest) -> Json | Response:
    """Shows a branch's protection, which needs admin rights.
    If a branch ``…/protection`` exists, shows that branch instead."""
    if f"{_ref(req)}/protection" in req.register.refs:
        return await refs.branch(
            replace(req, parts={**req.parts, "ref": f"{req.parts['ref']}/protection"})
        )
    await req.service.access.require(req.by, Right.ADMIN, await req.target())
    return _shown(req, _rule(req))


async def update(req: ApiRequest) -> Json:
    asked = fixed.decode(req, _Rule, _FIXED)
    if bool(asked.allow_force_pushes) != bool(asked.allow_deletions):
        raise fixed.invalid(
            "allow_force_pushes and allow_deletions must be equal, because one rule controls both."
        )
    if _ref(req) not in req.register.refs:
        raise records.not_found("Branch not found")
    if asked.allow_force_pushes:
        other = _forbids_force(req)
        if other:
            raise fixed.invalid(
                f"Cannot allow force pushes: {other} forbids them. See gitquorum repo protect."
            )

    exempt = () if asked.enforce_admins else ("admin",)
    pushers = ["write"]
    if asked.restrictions is not None:
        pushers = await people.names_of(req, asked.restrictions, "restrictions")
    push = [] if asked.lock_branch else pushers
    force = ["write"] if asked.allow_force_pushes else []
    fields: Json = {
        "push": (*push, *(() if push == ["write"] else exempt)),
        "force": (*force, *exempt),
        **_UNCHECKED,
    }
    if checks := asked.required_status_checks:
        fields |= {
            "statuses": status_checks.contexts_of(checks),
            "strict": bool(checks.strict),
            "bypass": exempt,
        }
        fields["terraform"] = status_checks.argument_of(req, checks)
        del fields["reporters"]  # this API cannot name them, so it must not reset them
    if asked.required_pull_request_reviews is not None:
        fields |= await reviews.fields_of(req, asked.required_pull_request_reviews, reviews.INITIAL)
    before = _own_rule(req) or Protection()
    adds = adds_approvals(before.as_json(), fields)
    if checks and checks.strict is None:
        fields["strict"] = adds or (before.strict and before.needs_pull_request)
    # GitHub requires the field, and Terraform's default is false, so only a change is a choice.
    if adds and not (fields["strict"] or before.strict):
        raise fixed.invalid(_NEEDS_STRICT)
    await records.edit(req, {"protect": {_ref(req): fields}})
    if asked.required_pull_request_reviews is None and before.needs_pull_request:
        req.headers[NOTES_HEADER] = _APPROVALS_KEPT
    elif adds and not fields["strict"]:
        req.headers[NOTES_HEADER] = _UNTESTED
    return _shown(req, structs.replace(before, **fields))


async def show_reviews(req: ApiRequest) -> object:
    shown = _shown(req, _rule(req)).get("required_pull_request_reviews")
    if shown is None:
        raise records.not_found("Required pull request reviews not enabled")
    return shown


async def update_reviews(req: ApiRequest) -> object:
    asked = req.decode_body(Reviews)
    rule = _rule(req)
    before = rule if rule.needs_pull_request else reviews.INITIAL
    changed = await _change(req, rule, await reviews.fields_of(req, asked, before))
    return _shown(req, changed)["required_pull_request_reviews"]


async def delete_reviews(req: ApiRequest) -> None:
    """Succeeds even if there are none, because Terraform sends this after every update."""
    rule = _own_rule(req)
    if rule and rule.needs_pull_request:
        await _change(req, rule, defaults_of(Aspect.REVIEW))


async def update_checks(req: ApiRequest) -> object:
    asked = req.decode_body(StatusChecks)
    rule = _checking_rule(req)
    contexts = (
        rule.statuses
        if asked.contexts is None and asked.checks is None
        else status_checks.contexts_of(asked)
    )
    fields = {
        "statuses": contexts or (),
        "strict": rule.strict if asked.strict is None else asked.strict,
    }
    return _shown(req, await _change(req, rule, fields))["required_status_checks"]


async def delete_checks(req: ApiRequest) -> None:
    await _change(req, _checking_rule(req), _UNCHECKED)


async def contexts(req: ApiRequest) -> Response:
    """Lists, adds, replaces or removes required contexts, depending on the method.
    Returns those that are then required."""
    rule = _checking_rule(req)
    method = req.request.method
    required = list(rule.statuses or ())
    if method != "GET":
        asked = req.decode_body(_Contexts | list[str])  # type: ignore[arg-type]
        given: list[str] = asked.contexts if isinstance(asked, _Contexts) else asked
        named = {context.casefold() for context in given}
        kept = [context for context in required if context.casefold() not in named]
        required = (
            kept
            if method == "DELETE"
            else status_checks.unique(given if method == "PUT" else [*required, *given])
        )
        await _change(req, rule, {"statuses": required})
    return req.answer(required)


async def _change(req: ApiRequest, rule: Protection, fields: Json) -> Protection:
    """Changes some fields of the rule, unless another request has changed it since it was read."""

    def unchanged(access: AccessState) -> None:
        if access.repository(req.register.repository).protect.get(_ref(req)) != rule:
            raise problem(
                "conflict", "The rule has just been changed. Nothing was written: try again."
            )

    await records.edit(req, {"protect": {_ref(req): fields}}, unchanged)
    return structs.replace(rule, **fields)


def _checking_rule(req: ApiRequest) -> Protection:
    rule = _rule(req)
    if not status_checks.are_enabled(rule):
        raise records.not_found("Required status checks not enabled")
    return rule


async def checks(req: ApiRequest) -> object:
    return _shown(req, _checking_rule(req))["required_status_checks"]


async def delete(req: ApiRequest) -> None:
    _rule(req)
    await records.edit(req, {"protect": {_ref(req): None}})


async def part(name: str, req: ApiRequest) -> object:
    """Returns one section of a protection rule.
    This route exists because the full rule contains a link to each section."""
    shown = _shown(req, _rule(req)).get(name)
    kind = req.parts.get("kind")
    if shown is None or kind not in (None, "users", "teams", "apps"):
        raise records.not_found("Not Found" if shown else "Push restrictions not enabled")
    return shown[kind] if kind else shown


def _ref(req: ApiRequest) -> str:
    return f"refs/heads/{req.parts['ref']}"


def _own_rule(req: ApiRequest) -> Protection | None:
    return req.settings(req.register).protect.get(_ref(req))


def _rule(req: ApiRequest) -> Protection:
    rule = _own_rule(req)
    if rule:
        return rule
    others = refs.rules_for(req, _ref(req))
    if others:
        raise records.not_found(
            "The branch has no rule of its own, "
            f"but is protected by {_named(min(others, key=_named))}."
        )
    raise records.not_found(
        "Branch not protected" if _ref(req) in req.register.refs else "Branch not found"
    )


def _named(rule: Rule) -> str:
    return (
        f"the rule of {rule.owner} for {rule.pattern}"
        if rule.owner
        else f"the rule for {rule.pattern}"
    )


def _forbids_force(req: ApiRequest) -> str:
    """Names another rule that covers this branch and forbids force pushes.
    A push must satisfy all rules."""
    others = (
        rule for rule in refs.rules_for(req, _ref(req)) if rule.owner or rule.pattern != _ref(req)
    )
    return next((_named(rule) for rule in others if _WRITERS.isdisjoint(rule.protection.force)), "")


def _shown(req: ApiRequest, rule: Protection) -> Json:
    url = f"{req.api_url}/branches/{escaped(req.parts['ref'])}/protection"
    names = people.present_names(req, rule.push)
    restricted = _WRITERS.isdisjoint(rule.push)
    forced = not _WRITERS.isdisjoint(rule.force) and not _forbids_force(req)
    flags = {**_FIXED, "allow_force_pushes": forced, "allow_deletions": forced}
    flags |= {"lock_branch": restricted and not names, "block_creations": restricted}
    shown: Json = {"url": url, **{name: {"enabled": enabled} for name, enabled in flags.items()}}
    shown["enforce_admins"] = {"url": f"{url}/enforce_admins", "enabled": "admin" not in rule.names}
    shown["required_signatures"]["url"] = f"{url}/required_signatures"
    if status_checks.are_enabled(rule):
        shown["required_status_checks"] = status_checks.shown(
            req, f"{url}/required_status_checks", rule
        )
    if rule.needs_pull_request:
        shown["required_pull_request_reviews"] = reviews.shown(
            req, f"{url}/required_pull_request_reviews", rule
        )
    if restricted:
        shown["restrictions"] = {
            "url": f"{url}/restrictions",
            **{f"{kind}_url": f"{url}/restrictions/{kind}" for kind in ("users", "teams", "apps")},
            **people.shown(req, names),
        }
    return shown

"""Branches, tags and refs. The errors use GitHub's exact wording, because clients match on it."""

import asyncio
import re
from collections.abc import Callable

from msgspec import Raw, Struct
from starlette.responses import Response

from api.github.pushes import write_ref
from api.github.request import NO_REV, ApiRequest, Paging, inflated
from api.github.root import not_offered
from api.github.settings import status_checks
from api.problems import problem
from api.rest.repositories.ref_pages import REFS_INLINE_MAX
from api.shared.revisions import Rev
from node.common.tasks import offloaded
from node.protocol.model.ids import RefName
from node.protocol.model.names import HIDDEN_PREFIX, check_deletable_ref, check_writable_ref
from node.protocol.model.outpost_refs import visible
from node.records.access.protection.protect import Rule
from node.records.access.protection.ref_patterns import lookup
from node.service.github.values import Json, escaped
from node.service.workers.objects.calls import CallResult, Sha
from node.service.workers.objects.shapes import short_ref

REFS_PER_PAGE = 1000

_BOOLEANS = {"": None, "true": True, "1": True, "false": False, "0": False}


class _NewRef(Struct):
    ref: str
    sha: Sha


class _Update(Struct):
    sha: Sha
    force: bool | None = False


async def branches(req: ApiRequest) -> Response:
    protected = _protection(req)
    wanted = _BOOLEANS[req.choice("protected", *_BOOLEANS)]

    def is_listed(ref: str) -> bool:
        return ref.startswith("refs/heads/") and (wanted is None or wanted == protected(ref))

    def shown(ref: RefName) -> Json:
        oid = req.register.refs[ref].oid
        return short_ref(req.api_url, ref, oid) | {"protected": protected(ref)}

    names = await _page(req, req.paging(), is_listed, is_slow=wanted is not None)
    characters = "".join(names)  # the time to match patterns grows with the length of the names
    return req.answer(await offloaded(characters, lambda: [shown(ref) for ref in names]))


async def branch(req: ApiRequest) -> Response:
    name = req.parts["ref"]
    ref = RefName(f"refs/heads/{name}")
    found = req.register.refs.get(ref)
    if not found or ref in await _withheld(req):
        if "/protection" in name:
            raise not_offered(req.request.scope["path"])
        raise problem("content-absent", "Branch not found")

    result = await req.run("summary", Rev(name, found.oid))
    url = f"{req.api_url}/branches/{escaped(name)}"
    protected = _protection(req)(ref)
    commit = result.body
    if result.compressed:
        commit = await asyncio.to_thread(b"".join, inflated(result.body))
    shown = {
        "name": name,
        "commit": Raw(commit),
        "_links": {"self": url, "html": f"{req.web_url}/files/{escaped(ref)}"},
        "protected": protected,
        "protection": {
            "enabled": protected,
            "required_status_checks": _required_checks(rules_for(req, ref)),
        },
        "protection_url": f"{url}/protection",
    }
    return req.answer(shown)


async def tags(req: ApiRequest) -> Response:
    names = await _page(
        req, req.paging(), lambda ref: ref.startswith("refs/tags/"), newest_first=True
    )
    if not names:
        return req.answer([])
    refs = req.register.refs
    peeled = tuple((ref, refs[ref].peeled or refs[ref].oid) for ref in names)
    return req.answer(await req.run("tags", refs=peeled))


async def one(req: ApiRequest) -> Response:
    req.require_refs()
    ref = _named(req)
    found = req.register.refs.get(ref)
    if not found or ref.startswith(HIDDEN_PREFIX) or ref in await _withheld(req):
        raise problem("content-absent", "Not Found")
    return req.answer(await req.run("ref", refs=((ref, found.oid),)))


async def matching(req: ApiRequest, *, required: bool = False) -> Response:
    req.require_refs()
    prefix = _named(req)
    paging = req.paging(REFS_PER_PAGE)
    names = await _page(req, paging, lambda ref: ref.startswith(prefix))
    if required and not names and paging.page == 1:
        raise problem("content-absent", "Not Found")
    refs = tuple((ref, req.register.refs[ref].oid) for ref in names)
    return req.answer(await req.run("refs", refs=refs))


async def one_or_matching(req: ApiRequest) -> Response:
    if _named(req) in req.register.refs:
        return await one(req)
    return await matching(req, required=True)


async def create(req: ApiRequest) -> Response:
    async def build(ref: RefName, old: str) -> CallResult:
        if old:
            raise problem("invalid-request", "Reference already exists")
        return await req.run("set_ref", refs=((ref, asked.sha),))

    asked = req.decode_body(_NewRef)
    result = await write_ref(req, check_writable_ref(asked.ref), build)
    req.headers["location"] = f"{req.api_url}/git/{escaped(asked.ref)}"
    return req.answer(result, 201)


async def update(req: ApiRequest) -> Response:
    async def build(ref: RefName, old: str) -> CallResult:
        _must_exist(old)
        base = NO_REV if asked.force else Rev(ref, old)
        return await req.run("set_ref", base=base, refs=((ref, asked.sha),))

    asked = req.decode_body(_Update)
    result = await write_ref(req, check_writable_ref(_named(req)), build)
    return req.answer(result)


async def delete(req: ApiRequest) -> Response:
    async def build(ref: RefName, old: str) -> CallResult:
        _must_exist(old)
        return CallResult()

    result = await write_ref(req, check_deletable_ref(_named(req)), build)
    return req.answer(result, 204)


def _must_exist(oid: str) -> None:
    if not oid:
        raise problem("invalid-request", "Reference does not exist")


def _named(req: ApiRequest) -> RefName:
    return RefName(f"refs/{req.parts.get('ref', '')}")


async def _withheld(req: ApiRequest) -> set[RefName]:
    return await req.service.published.withheld_refs(req.register, req.by)


def rules_for(req: ApiRequest, ref: str) -> list[Rule]:
    """Returns the protection rules that cover a branch."""
    covering = []
    for rule in req.rules:
        pattern = req.register.head if rule.pattern == "HEAD" else rule.pattern
        covers = lookup({pattern: "yes"})
        if covers(ref):
            covering.append(rule)
    return covering


def _required_checks(rules: list[Rule]) -> Json:
    requiring = [rule.protection for rule in rules if rule.protection.statuses]
    if not requiring:
        level = "off"
    elif all("admin" in rule.bypass for rule in requiring):
        level = "non_admins"
    else:
        level = "everyone"
    return {
        "enforcement_level": level,
        **status_checks.listed(each for rule in requiring for each in rule.statuses or ()),
    }


def _protection(req: ApiRequest) -> Callable[[str], bool]:
    """Returns a predicate: whether a protection rule covers a given branch.
    The default branch is always covered."""
    patterns: set[str] = set()
    if not req.service.access.open:
        patterns = {req.register.head, *(rule.pattern for rule in req.rules)}
    covered = lookup(dict.fromkeys(patterns, "yes"))
    return lambda ref: bool(covered(ref))


async def _page(
    req: ApiRequest,
    paging: Paging,
    wanted: Callable[[str], bool],
    *,
    newest_first: bool = False,
    is_slow: bool = False,
) -> list[RefName]:
    """Returns one page of refs.
    Set ``is_slow`` if ``wanted`` matches patterns, which could block the event loop."""
    withheld = await _withheld(req)

    def select() -> list[RefName]:
        return sorted(
            (ref for ref in visible(req.register.refs) if wanted(ref) and ref not in withheld),
            key=_version if newest_first else None,
            reverse=newest_first,
        )

    if is_slow or len(req.register.refs) > REFS_INLINE_MAX:
        names = await asyncio.to_thread(select)
    else:
        names = select()
    req.link(paging, len(names))
    return names[paging.window]


def _version(name: str) -> str:
    """Returns a sort key that puts v1.10 after v1.9."""
    return re.sub("[0-9]+", lambda number: number[0].zfill(20), name) + f" {name}"

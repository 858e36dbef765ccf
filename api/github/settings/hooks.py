"""A repository's webhooks: the hooks in GitHub's format that name only this repository.

As in the native API, only a hook's creator and cluster admins can see the hook, because the path of its URL may be a secret.
"""

import secrets
from typing import Literal

from msgspec import Struct
from starlette.responses import Response

from api.github.request import ApiRequest
from api.github.settings import fixed, records
from node.access.hooks import PREFIX, Hook, HookName
from node.access.rules import Right
from node.hooks.backlog import id_of
from node.hooks.github import number_of
from node.workers.objects.shapes import Json, timestamp

MASK = "********"
"""Replaces the secret in responses. A request that contains this value keeps the secret."""

_FIXED = {"name": "web", "events": ["push"], "add_events": ["push"]}
_READ_ONLY = ("id", "type", "url", "test_url", "ping_url", "created_at", "updated_at", "last_response")
"""Fields of responses that clients send back in an update."""


class _Config(Struct):
    url: str | None = None
    content_type: Literal["json", "form", ""] | None = None
    secret: str | None = None


class _Hook(Struct):
    config: _Config | None = None
    active: bool | None = None


async def index(req: ApiRequest) -> Response:
    hooks = await _visible(req)
    return req.answer([_shown(req, name, hooks[name]) for name in records.page(req, list(hooks))])


async def show(req: ApiRequest) -> Response:
    return req.answer(_shown(req, *await _named(req)))


async def create(req: ApiRequest) -> Response:
    fields, name = {"content_type": "form"} | _fields(req), f"github-{secrets.token_hex(5)}"
    if not (url := fields.pop("url", "")):
        raise fixed.invalid("Invalid request: config.url is required.")
    if any(hook.url == url for hook in (await _visible(req)).values()):
        raise fixed.invalid("Hook already exists on this repository")
    made = await req.service.hooks.add(req.by, name, url, [records.record_name(req)], "github", **fields)
    await records.committed(req, made.outcome)
    return req.answer(_shown(req, PREFIX + name, made.hook), 201)


async def update(req: ApiRequest) -> Response:
    """Changes only the given fields. Unlike on GitHub, a ``config`` without a secret keeps the present secret."""
    fields, (name, _) = _fields(req), await _named(req)
    await records.committed(req, await req.service.hooks.update(req.by, name.removeprefix(PREFIX), **fields))
    return await show(req)


async def delete(req: ApiRequest) -> Response:
    name, _ = await _named(req)
    await records.committed(req, await req.service.hooks.remove(req.by, name.removeprefix(PREFIX)))
    return req.answer(None, 204)


async def ping(req: ApiRequest) -> Response:
    name, _ = await _named(req)
    if not (reception := await req.service.hooks.test(req.by, name.removeprefix(PREFIX))).ok:
        raise fixed.invalid(f"The ping was not delivered: {reception.summary}.")
    return req.answer(None, 204)


def _fields(req: ApiRequest) -> Json:
    """Returns the fields of the hook's record that the request sets."""
    asked, body = fixed.decode(req, _Hook, _FIXED, _READ_ONLY), fixed.fields(req)
    if body.get("events") == []:
        raise fixed.invalid('Invalid events: must be ["push"]. To stop the events, set active to false.')
    others = {name: value for name, value in (body.get("config") or {}).items() if name not in _Config.__struct_fields__}
    fixed.check(others | ({"insecure_ssl": "0"} if others.get("insecure_ssl") == 0 else {}), {"insecure_ssl": "0"})
    config = asked.config or _Config()
    secret = None if config.secret == MASK else config.secret
    fields = {"url": config.url, "content_type": config.content_type, "secret": secret, "active": asked.active}
    return {name: value for name, value in fields.items() if value is not None}


async def _visible(req: ApiRequest) -> dict[str, Hook]:
    """Returns the hooks by record name, oldest first."""
    hooks = sorted((await records.current(req)).hooks.items(), key=lambda each: each[1].since)
    covering = {name: hook for name, hook in hooks if (hook.format, hook.repos) == ("github", (records.record_name(req),))}
    return {name: hook for name, hook in covering.items() if req.may(Right.ADMIN, HookName(name))}


async def _named(req: ApiRequest) -> tuple[str, Hook]:
    for name, hook in (await _visible(req)).items():
        if str(number_of(id_of(name, hook))) == req.parts["hook"]:
            return name, hook
    raise records.not_found()


def _shown(req: ApiRequest, name: str, hook: Hook) -> Json:
    number = number_of(id_of(name, hook))
    url = f"{req.api_url}/hooks/{number}"
    config = {"url": hook.url, "insecure_ssl": "0", "content_type": hook.content_type, "secret": hook.secret and MASK}
    return {
        "type": "Repository",
        "id": number,
        "name": "web",
        "active": hook.active,
        "events": ["push"],
        "config": {field: value for field, value in config.items() if value},
        **dict.fromkeys(("created_at", "updated_at"), timestamp(hook.since // 1000)),
        "url": url,
        "test_url": f"{url}/test",
        "ping_url": f"{url}/pings",
        "last_response": dict.fromkeys(("code", "status", "message")),
    }

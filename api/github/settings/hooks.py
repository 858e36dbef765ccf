"""A repository's webhooks. This API shows only hooks that use GitHub's payload format and cover
just that repository.

A hook's URL may contain a secret. If the hook still belongs to its creator, the other admins see
only the URL's origin.
"""

import secrets

from msgspec import Struct

from api.github.request import ApiRequest
from api.github.settings import fixed, hook_events, records
from node.protocol.model.ids import number_of
from node.records.access.hooks.hook_events import fields_for
from node.records.access.hooks.hook_rights import of_pattern
from node.records.access.hooks.hooks import PREFIX, Hook, HookName, short_name
from node.records.access.rules import Right
from node.service.delivery.backlog import id_of
from node.service.github.hooks import described
from node.service.github.values import Json

MASK = "********"
"""The placeholder for the secret in responses.
If a request sends the placeholder back, the secret stays unchanged."""

_FIXED = {"name": "web"}
_READ_ONLY = (
    "id",
    "type",
    "url",
    "test_url",
    "ping_url",
    "created_at",
    "updated_at",
    "last_response",
)
"""Read-only response fields. Clients send them back in updates."""


class _Hook(Struct):
    config: dict[str, str | int | None] | None = None
    events: list[str] | None = None
    add_events: list[str] | None = None
    remove_events: list[str] | None = None
    active: bool | None = None


async def index(req: ApiRequest) -> list[Json]:
    return [_shown(req, *each, _url(req, *each)) for each in req.page_of(_visible(req))]


async def show(req: ApiRequest) -> Json:
    name, hook = _named(req)
    return _shown(req, name, hook, _url(req, name, hook))


async def create(req: ApiRequest) -> Json:
    fields = {"content_type": "form"} | _fields(req, ["push"])
    name = f"github-{secrets.token_hex(5)}"
    url = fields.pop("url", "")
    if not url:
        raise fixed.invalid("Invalid request: config.url is required.")
    if any(_url(req, *each) == url for each in _visible(req)):
        raise fixed.invalid("Hook already exists on this repository")
    made = await req.service.hooks.add(
        req.by, name, url, [records.record_name(req)], "github", **fields
    )
    await records.committed(req, made.outcome)
    return _shown(req, name, made.hook, made.hook.url)


async def update(req: ApiRequest) -> Json:
    """Changes only the given fields.
    Unlike on GitHub, a ``config`` without a secret keeps the present secret."""
    name, hook = _named(req)
    outcome = await req.service.hooks.update(req.by, name, **_fields(req, hook.events))
    await records.committed(req, outcome)
    await req.service.access.refresh()
    return await show(req)


async def delete(req: ApiRequest) -> None:
    await records.committed(req, await req.service.hooks.remove(req.by, _named(req)[0]))


async def ping(req: ApiRequest) -> None:
    reception = await req.service.hooks.test(req.by, _named(req)[0])
    if not reception.ok:
        raise fixed.invalid(f"The ping was not delivered: {reception.summary}.")


def _fields(req: ApiRequest, present_events: list[str]) -> Json:
    """Converts the request's body to fields of a hook record.
    The service validates their values."""
    asked = fixed.decode(req, _Hook, _FIXED, _READ_ONLY)
    events = set(present_events if asked.events is None else asked.events)
    events.update(asked.add_events or ())
    events.difference_update(asked.remove_events or ())
    hook_events.check(events, present_events)

    config = {
        name: str(value)
        for name, value in (asked.config or {}).items()
        if value not in (None, MASK)
    }
    fields: Json = {
        name: config.pop(name) for name in ("url", "content_type", "secret") if name in config
    }
    fixed.check(config, {"insecure_ssl": "0"})
    if events != set(present_events):
        fields |= fields_for(events)
    return fields if asked.active is None else fields | {"active": asked.active}


def _visible(req: ApiRequest) -> list[tuple[str, Hook]]:
    """Returns the hooks with their names, oldest first."""
    return [
        (short_name(name), hook)
        for name, hook in sorted(
            of_pattern(req.access_state, records.record_name(req)), key=lambda each: each[1].since
        )
        if (hook.format, hook.repos) == ("github", (records.record_name(req),))
    ]


def _named(req: ApiRequest) -> tuple[str, Hook]:
    for name, hook in _visible(req):
        if str(number_of(id_of(PREFIX + name, hook))) == req.parts["hook"]:
            return name, hook
    raise records.not_found()


def _url(req: ApiRequest, name: str, hook: Hook) -> str:
    return hook.url if req.may(Right.ADMIN, HookName(PREFIX + name)) else hook.target


def _shown(req: ApiRequest, name: str, hook: Hook, receiver: str) -> Json:
    shown = described(id_of(PREFIX + name, hook), hook)
    url = f"{req.api_url}/hooks/{shown['id']}"
    config = {
        "url": receiver,
        "insecure_ssl": "0",
        "content_type": hook.content_type,
        "secret": hook.secret and MASK,
    }
    shown["config"] = {field: value for field, value in config.items() if value}
    shown["last_response"] = dict.fromkeys(("code", "status", "message"))
    return shown | {"url": url, "test_url": f"{url}/test", "ping_url": f"{url}/pings"}

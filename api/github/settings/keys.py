"""Deploy keys. A key is named after its title.
If the title is not a valid name, a name is derived, and both are stored."""

import re
from collections.abc import Mapping
from functools import partial
from itertools import count
from typing import Annotated

from msgspec import Meta, Struct

from api.github.request import ApiRequest
from api.github.settings import fixed, records
from api.problems import problem
from node.protocol.model.ids import number_of
from node.records.access.credentials.ssh_keys import Key, public_key
from node.records.access.records import RepositoryRecord
from node.records.access.state import AccessState
from node.service.github.values import Json, timestamp


class _NewKey(Struct):
    key: str
    title: Annotated[str, Meta(max_length=255)] | None = None
    read_only: bool | None = False


async def index(req: ApiRequest) -> list[Json]:
    return await _with_last_use(
        req, dict(req.page_of(sorted(req.settings(req.register).keys.items())))
    )


async def show(req: ApiRequest) -> Json:
    return (await _with_last_use(req, dict([_named(req, req.access_state)])))[0]


async def create(req: ApiRequest) -> Json:
    def still_unused(access: AccessState) -> None:
        if _is_used(access.repository(req.register.repository), name):
            raise problem(
                "conflict", f"Another request has just added a credential named {name}. Try again."
            )

    asked = fixed.decode(req, _NewKey, {})
    try:
        line = public_key(asked.key)
    except ValueError as error:
        raise fixed.invalid(f"Invalid key: {error}.") from error
    if asked.title and not asked.title.isprintable():
        raise fixed.invalid("Invalid title: must contain only printable characters.")
    settings = req.settings(req.register)
    comment = " ".join(asked.key.split()[2:])
    stem = re.sub(r"[^A-Za-z0-9._-]+", "-", asked.title or comment).lstrip("._-")[:60] or "key"
    name = stem
    numbers = count(2)
    while _is_used(settings, name):
        name = f"{stem}-{next(numbers)}"

    key = Key(
        line,
        "read" if asked.read_only else "write",
        title="" if asked.title == name else asked.title or "",
    )
    await records.edit(
        req, {"keys": {name: {"key": line, "may": key.may, "title": key.title}}}, still_unused
    )
    return _shown(req, name, key)


async def delete(req: ApiRequest) -> None:
    """Checks the key's ID again just before the edit, because the key may have been replaced by
    another with the same name."""
    await records.edit(
        req, {"keys": {_named(req, req.access_state)[0]: None}}, partial(_named, req)
    )


def _named(req: ApiRequest, access: AccessState) -> tuple[str, Key]:
    for name, key in access.repository(req.register.repository).keys.items():
        if str(_id(name, key)) == req.parts["key"]:
            return name, key
    raise records.not_found()


def _is_used(settings: RepositoryRecord, name: str) -> bool:
    return name in settings.keys or name in settings.tokens or name in settings.jobs


def _id(name: str, key: Key) -> int:
    return number_of(f"{name} {key.fingerprint}")


async def _with_last_use(req: ApiRequest, keys: Mapping[str, Key]) -> list[Json]:
    """Omits ``last_used`` if no use is recorded.
    On GitHub, null means that the key was never used, which no node can know."""
    uses = await req.service.last_uses.of(keys, req.client)
    listed = []
    for name, key in keys.items():
        shown = _shown(req, name, key)
        if day := uses[name].day:
            shown["last_used"] = f"{day}T00:00:00Z"
        listed.append(shown)
    return listed


def _shown(req: ApiRequest, name: str, key: Key) -> Json:
    return {
        "id": _id(name, key),
        "key": " ".join(key.key.split()[:2]),
        "url": f"{req.api_url}/keys/{_id(name, key)}",
        "title": key.title or name,
        "verified": True,
        "created_at": timestamp(0),
        "read_only": key.may == "read",
    }

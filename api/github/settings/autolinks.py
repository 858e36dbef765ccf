"""A repository's own autolinks. GitHub cannot change one, so an ID is derived from all of its
fields, and an autolink that was changed in another way appears as a new one."""

from functools import partial

from msgspec import Struct

from api.github.request import ApiRequest
from api.github.settings import fixed, records
from api.problems import problem
from node.protocol.model.ids import number_of
from node.records.access.autolinks import Autolink, check_autolinks
from node.records.access.state import AccessState
from node.service.github.values import Json


class _NewAutolink(Struct):
    key_prefix: str
    url_template: str
    is_alphanumeric: bool = True


async def index(req: ApiRequest) -> list[Json]:
    """As on GitHub, the list has no pages."""
    autolinks = req.settings(req.register).autolinks
    return [_shown(prefix, autolinks[prefix]) for prefix in sorted(autolinks)]


async def show(req: ApiRequest) -> Json:
    return _shown(*_named(req, req.access_state))


async def create(req: ApiRequest) -> Json:
    asked = fixed.decode(req, _NewAutolink, {})
    prefix = asked.key_prefix
    autolink = Autolink(asked.url_template, numeric=not asked.is_alphanumeric)

    def require_valid(access: AccessState) -> None:
        present = access.repository(req.register.repository).autolinks
        if prefix in present:
            raise problem(
                "invalid-request",
                f"The autolink {prefix} exists already. Delete it first.",
                errors=[{"resource": "KeyLink", "code": "already_exists", "field": "key_prefix"}],
            )
        try:
            check_autolinks({**present, prefix: autolink})
        except ValueError as error:
            raise fixed.invalid(f"Invalid autolink: {error}.") from error

    require_valid(req.access_state)
    entry = {"url": autolink.url, "numeric": autolink.numeric}
    await records.edit(req, {"autolinks": {prefix: entry}}, require_valid)
    return _shown(prefix, autolink)


async def delete(req: ApiRequest) -> None:
    """Checks the ID again just before the edit, because the autolink may have been replaced."""
    prefix, _ = _named(req, req.access_state)
    await records.edit(req, {"autolinks": {prefix: None}}, partial(_named, req))


def _named(req: ApiRequest, access: AccessState) -> tuple[str, Autolink]:
    for prefix, autolink in access.repository(req.register.repository).autolinks.items():
        if str(_id(prefix, autolink)) == req.parts["autolink"]:
            return prefix, autolink
    raise records.not_found()


def _id(prefix: str, autolink: Autolink) -> int:
    return number_of(f"{prefix} {autolink.url} {autolink.numeric}")


def _shown(prefix: str, autolink: Autolink) -> Json:
    return {
        "id": _id(prefix, autolink),
        "key_prefix": prefix,
        "url_template": autolink.url,
        "is_alphanumeric": not autolink.numeric,
    }

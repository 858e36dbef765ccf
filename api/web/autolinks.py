"""The autolinks that apply to a reader, and the forms that add and remove those of a repository or
an owner."""

from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.records.access.autolinks import check_prefix, check_url
from node.records.access.records import Record, RecordRefused, autolinks_of
from node.service.workers.html.references import Autolinks


def for_reader(req: PageRequest) -> Autolinks:
    """Returns the repository's autolinks, and then its owner's. Those may name internal sites, and
    were not set with this repository's guests in mind, so only readers with a role get them."""
    access = req.service.access.state
    repository = req.register.repository
    own = access.repository(repository).autolinks
    inherited = autolinks_of(access.record(access.present_owner(req.name.owner_id)))
    if inherited and req.service.access.is_guest(req.by, repository):
        inherited = {}
    return (*own.items(), *inherited.items())


async def _add(req: PageRequest, fields: Fields) -> None:
    prefix = fields.get("prefix", "").strip()
    url = fields.get("target", "").strip()
    for field, check, value in (("prefix", check_prefix, prefix), ("target", check_url, url)):
        try:
            check(value)
        except ValueError as error:
            raise NotDone(f"Not done: {error}.", at=field) from error
    numeric = "numeric" in fields

    def require_unused(record: Record | None) -> None:
        present = autolinks_of(record).get(prefix)
        if present and (present.url, present.numeric) != (url, numeric):
            raise RecordRefused(f"the autolink {prefix} exists already: remove it first")

    await forms.edit(req, {"autolinks": {prefix: {"url": url, "numeric": numeric}}}, require_unused)


async def _remove(req: PageRequest, fields: Fields) -> None:
    await forms.edit(req, {"autolinks": {fields.get("prefix", ""): None}})


CHANGES: dict[str, forms.Change] = {"autolink": _add, "unautolink": _remove}

"""Edits that may take something away. The confirmation page lists it, and the edit removes no more
than that page has shown: if another admin has changed the record since, the user is asked again."""

from collections.abc import Callable, Sequence

from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.records.access import parts
from node.records.access.edit import ENTRIES_MAX
from node.records.access.records import Record, RecordRefused, as_json
from node.records.access.removals import Json, removed_by


class _NotShown(RecordRefused):
    def __init__(self, removals: Sequence[str]) -> None:
        super().__init__("another request has just changed these settings")
        self.removals = removals


async def edit(
    req: PageRequest,
    fields: Fields,
    patch_of: Callable[[Record | None], Json],
    title: str,
    message: str = "",
    *,
    opens: bool = False,
    warning: str = "",
) -> None:
    """Patches the page's record. Without a ``message``, it asks only if something is removed."""
    name = forms.record_of(req)

    def confirm(removals: Sequence[str], why: NotDone | None = None) -> None:
        forms.confirm(
            req,
            fields,
            title,
            message,
            opens=opens,
            warning=warning,
            effects=removals,
            why=why,
            details={"removals": removals},
        )

    await req.service.access.try_refresh()
    present = req.service.access.state.record(name)
    expected = _removals(name, present, patch_of(present))
    if message or opens or expected:
        confirm(expected)

    def checked(record: Record | None) -> Json:
        patch = patch_of(record)
        removals = _removals(name, record, patch)
        if removals and removals != expected:
            raise _NotShown(removals)
        return patch

    try:
        await forms.edit(req, checked)
    except _NotShown as error:
        confirm(error.removals, NotDone(forms.CHANGED, 409))
        raise


def _removals(name: str, record: Record | None, patch: Json) -> list[str]:
    """Describes what the patch removes from the record.
    A list can be long, so only the entries that the patch names are read."""
    named = {field: patch[field] for field in ENTRIES_MAX if field in patch}
    shown = as_json(parts.excerpt(record, named), hashes=False) if record else {}
    return [each.text for each in removed_by(name, shown, patch)]

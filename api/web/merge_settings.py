"""The form that chooses how the pull requests of a repository or an owner are merged."""

from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.records.access.merge_methods import METHODS
from node.records.access.merge_settings import (
    MergeSettings,
    check_compatible,
    inherited_settings,
    settings_in,
)
from node.records.access.records import Record


async def _save(req: PageRequest, fields: Fields) -> None:
    """Keeps what others have changed since the form was shown. ``shown`` names the boxes that were
    ticked then."""
    shown = fields.get("shown", "").split()

    def is_on(box: str, present: bool) -> bool:
        return present if (box in fields) == (box in shown) else box in fields

    def patch_of(record: Record | None) -> dict[str, object]:
        present = settings_in(record)
        methods = tuple(each for each in METHODS if is_on(each, each in present.methods))
        if not methods:
            raise NotDone("Not done: allow at least one method.")
        wanted = MergeSettings(methods, is_on("delete", present.deletes_branches))
        if req.found and methods != present.methods:
            owners = inherited_settings(req.service.access.state, req.register.repository)
            check_compatible(wanted, owners)
        return wanted.patch()

    await forms.edit(req, patch_of)


CHANGES: dict[str, forms.Change] = {"merging": _save}

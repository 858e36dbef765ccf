"""The confirmation for ending a token, a login or the admin role. It lists what was made with it,
and asks whether that is to be revoked or handed over."""

from collections.abc import Callable

from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.protocol.model.names import check_owner
from node.records.access.offboarding.effects import HEADINGS, Effect, revocation_costs
from node.records.access.records import Record
from node.service.records.settlement import Choice

_PREVIEW = Choice(revoke=True)


async def edit(
    req: PageRequest,
    fields: Fields,
    title: str,
    message: str,
    patch: object,
    expect: Callable[[Record | None], None] = lambda record: None,
    *,
    opens: bool = False,
    warning: str = "",
) -> None:
    """Does what ``forms.confirm`` and ``forms.edit`` do. A handover needs the token again."""
    effects = await _preview(req, patch, _PREVIEW)
    successor = fields.get("successor", "").strip().lower()
    choice = Choice()
    why = None
    if "sure" in fields:
        try:
            with forms.refusals(req, "successor"):
                choice = Choice("revoke" in fields, successor and check_owner(successor))
                if successor:
                    await _preview(req, patch, choice)
        except NotDone as refusal:
            why = refusal

    needs_choice = any(each.needs_choice for each in effects)
    if needs_choice and "sure" in fields and not (choice.is_made or why):
        why = NotDone("Not done: choose between revoking and handing over.")
    details = {
        "headings": HEADINGS,
        "effects": effects,
        "changes": (),
        "rest": "",
        "needs_choice": needs_choice,
        "costs": revocation_costs(
            (each.record for each in effects if each.is_issued),
            ends_backups=any(each.schedule for each in effects),
        ),
        "exposures": [each.exposure for each in effects if each.exposure],
        "asked": ("revoke", "successor"),
    }
    forms.confirm(
        req,
        fields,
        title,
        message,
        opens=opens or bool(successor),
        warning=warning,
        effects=[each.text for each in effects],
        why=why,
        template="offspring.html" if effects else "question.html",
        details=details if effects else None,
    )
    await forms.edit(req, patch, expect, choice)


async def _preview(req: PageRequest, patch: object, choice: Choice) -> list[Effect]:
    edits = req.service.edits
    found = await edits.apply(req.by, {forms.record_of(req): patch}, dry_run=True, choice=choice)
    return [effect for effect, _ in found.effects]

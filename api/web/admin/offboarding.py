"""The forms that disable an account, or remove an account or a group.
Their confirmation lists what the change affects."""

from starlette.responses import Response

from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.protocol.model.names import check_owner
from node.records.access.descriptions import sentence_of
from node.records.access.offboarding.effects import HEADINGS, Effect, revocation_costs
from node.service.offboarding.offboarding import OffboardingRequest

SHOWN_MAX = 500
PAGES_MAX = 20
"""How many pages of effects one request reads or settles. The command has no such limit."""


async def disable(req: PageRequest, fields: Fields) -> Response | None:
    """Locks the account out before it revokes anything, unless that would lock out the viewer.
    A handover comes first, so that nothing that is kept stops in between."""
    departure = await _confirmed(
        req, fields, "Its tokens, keys and logins stop working until it is enabled again."
    )
    is_own = departure.name == req.who.holder
    if is_own or departure.successor:
        await _settle(req, departure)
    await _apply(req, departure, {"disabled": True})
    if is_own:
        return forms.note_lost_access(req, "/")
    await _settle(req, departure)
    return None


async def remove(req: PageRequest, fields: Fields) -> Response:
    """The removal is permanent, so the user must enter the token again. The account may create
    something until it is removed, so that is settled afterwards, unless the viewer has just lost
    the right to do so."""
    departure = await _confirmed(req, fields, "The name can never be used again.")
    listing = req.here.rpartition("/")[0]
    await _settle(req, departure)
    await _apply(req, departure, None)
    if departure.name == req.who.holder:
        return forms.note_lost_access(req, "/")
    try:
        with forms.refusals(req):
            await _settle(req, departure)
    except NotDone:  # the page of the form no longer exists
        return forms.redirect(f"{listing}?done=unsettled")
    return forms.redirect(f"{listing}?done=remove")


async def _apply(req: PageRequest, departure: OffboardingRequest, patch: object) -> None:
    done = await req.service.edits.apply(
        req.by, {departure.name: patch}, settles_later=departure.settles
    )
    forms.check(req, done.outcome)


async def _confirmed(req: PageRequest, fields: Fields, message: str) -> OffboardingRequest:
    """Returns what the user has confirmed. A handover widens access, so it needs the token again.
    If the user has chosen another successor than the page was made for, it is shown again with what
    that account would gain. It is also shown again if a choice is missing or refused."""
    name = req.parts["name"]
    action = fields["do"]
    successor = fields.get("successor", "").strip().lower()
    departure = OffboardingRequest(name, action == "remove", "revoke" in fields, successor)
    why = None
    try:
        with forms.refusals(req, "successor" if successor else ""):
            effects, changes, cursor = await _preview(req, departure)
    except NotDone as refusal:
        if not departure.settles:
            raise
        why = refusal
        departure = OffboardingRequest(name, departure.removing)
        effects, changes, cursor = await _preview(req, departure)
    needs_choice = any(each.needs_choice for each in effects)
    if needs_choice and "sure" in fields and not (departure.settles or why):
        why = NotDone("Not done: choose between revoking and handing over.")
    if successor and fields.get("previewed", successor) != successor:
        fields = {field: value for field, value in fields.items() if field != "sure"}
    if name == req.who.holder:
        message += " This is your own account, so you will lose access to this page."
    details = {
        "headings": HEADINGS,
        "effects": effects,
        "changes": changes,
        "needs_choice": needs_choice,
        "costs": revocation_costs(
            (each.record for each in effects if each.is_issued),
            ends_backups=any(each.schedule for each in effects),
        ),
        "exposures": [each.exposure for each in effects if each.exposure and each.transferable],
        "previewed": departure.successor,
        "rest": cursor and f"{_command(req, departure)} --dry-run",
        "asked": ("revoke", "successor", "previewed"),
    }
    settled = [
        (each.kind, each.record, each.name)
        for each in effects
        if each.revocable or each.transferable
    ]
    forms.confirm(
        req,
        fields,
        f"{action.title()} {name}",
        message,
        opens=departure.removing or bool(departure.successor),
        effects=[*settled, *changes] if successor else settled,
        why=why,
        template="offboarding.html",
        details=details,
    )
    return departure


async def _preview(
    req: PageRequest, departure: OffboardingRequest
) -> tuple[list[Effect], list[str], str | None]:
    """Returns the first effects, the changes to other records, and the cursor of the rest."""
    if departure.successor:
        check_owner(departure.successor)
    effects: list[Effect] = []
    changes: dict[str, None] = {}
    cursor: str | None = ""
    for _ in range(PAGES_MAX):
        if cursor is not None and len(effects) < SHOWN_MAX:
            page = await req.service.offboarding.page(
                req.by, departure, cursor, SHOWN_MAX - len(effects)
            )
            effects += page.effects
            cursor = page.next
            changes |= dict.fromkeys(
                sentence_of(each) for each in page.changes if each.record != departure.name
            )
    return effects, list(changes), cursor


async def _settle(req: PageRequest, departure: OffboardingRequest) -> None:
    cursor: str | None = "" if departure.settles else None
    for _ in range(PAGES_MAX):
        if cursor is not None:
            cursor = (await req.service.offboarding.settle(req.by, departure, cursor)).next
    if cursor is not None:
        raise NotDone(
            f"Not finished: too much is left for one request. Run: {_command(req, departure)}"
        )


def _command(req: PageRequest, departure: OffboardingRequest) -> str:
    kind = "user" if req.parts["kind"] == "account" else "group"
    options = (" --revoke" if departure.revoke else "") + (
        f" --hand-over {departure.successor}" if departure.successor else ""
    )
    return (
        f"gitquorum {kind} {'remove' if departure.removing else 'disable'} "
        f"{departure.name}{options}"
    )

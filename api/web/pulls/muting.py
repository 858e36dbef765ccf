"""The form that mutes a pull request for its viewer (``pull_mute.html``)."""

from starlette.responses import Response

from api.web import forms
from api.web.page_request import PageRequest, invalid_form
from api.web.pulls.viewed import number_of
from node.records.pulls.muting import key_of


async def change(req: PageRequest) -> Response:
    action = (await req.form()).get("do")
    if action not in ("mute", "unmute"):
        raise invalid_form()
    pull = (await req.service.pulls.reader.get(req.register, number_of(req))).pull
    with forms.refusals(req):
        outcome = await req.service.mail_choices.mute(req.by, key_of(pull), mutes=action == "mute")
        forms.check(req, outcome)
    await req.service.access.try_refresh()  # the next page does not
    return forms.redirect(f"{req.links.pull(pull.number)}#mute")

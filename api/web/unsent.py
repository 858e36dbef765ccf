"""Gives a form back if its own page cannot show why it has failed, so that nothing typed is lost.

The answer has the fields in a form that can be sent again. No node keeps them, so this also works
after the session has ended.
"""

import asyncio
import re
from functools import partial

from api.forwarding.http import IDEMPOTENT
from api.problems import Problem
from api.web import error_pages
from api.web.forms import NotDone, SubmittedForm, without_secrets
from api.web.page_request import Page, PageRequest, is_text

_SECRETS = {"token": "Confirm your token", "target_token": "Token of the other host"}
"""The labels of the fields that must be entered again."""
_TYPED = {
    "owner": "Owner",
    "name": "Name",
    "to": "Change to",
    "about": "Description",
    "topics": "Topics",
    "path": "Path",
    "branch": "Branch",
    "pattern": "Branch or pattern",
    "push": "Who may push",
    "force": "Who may force",
    "statuses": "Required statuses",
    "url": "URL",
    "prefix": "Prefix",
    "target": "Leads to",
    "repos": "Repositories",
    "refs": "Branches and tags",
    "subject": "Subject",
    "email": "Address",
}
"""The labels of the fields of settings that are shown. The others are kept as hidden fields."""


async def prepare_forwarding(req: PageRequest) -> None:
    """Keeps a form that another node is to write, in case that node dies before it answers. Only
    a form with a key can safely be repeated, and files are too large to keep."""
    kind = req.form_kind
    if _is_own_form(req) and kind.has_key and not kind.has_files:
        req.request.scope[IDEMPOTENT] = kind.bytes_max
        await req.form()


async def page(req: PageRequest, error: Exception) -> Page | None:
    """Returns the page that gives a failed form back, or ``None`` if there is no such form."""
    if not _is_own_form(req):
        return None
    try:
        sent = await req.form()
    except Problem:
        return None
    fields = without_secrets(sent)
    why = error if isinstance(error, NotDone) else _explained(req, error)
    render = partial(
        req.page,
        "not_sent.html",
        "Not saved" if 400 <= why.status < 500 else "Perhaps not saved",
        status=why.status,
        secret="url" in fields,  # a webhook's path may be a secret
        typed=SubmittedForm(fields, why),
        texts={name: text for name, text in fields.items() if is_text(name) and text},
        labels={name: label for name, label in _TYPED.items() if fields.get(name)},
        secrets={name: label for name, label in _SECRETS.items() if name in sent},
        is_text=is_text,
        back=_page_of(req),
        query=req.request.scope["query_string"].decode("latin-1"),
    )
    made = await asyncio.to_thread(render)
    if why.status == 401:
        made.headers["www-authenticate"] = "Bearer"
    return made


def _is_own_form(req: PageRequest) -> bool:
    """Another site's form is not given back, because one click would then send it from here."""
    is_sign_in = req.request.scope["path"].startswith("/-/sign-")
    return req.request.method == "POST" and req.is_same_origin and not is_sign_in


def _explained(req: PageRequest, error: Exception) -> NotDone:
    trouble = error_pages.explained(req, error)
    if not req.signed_in and trouble.status in (401, 404):
        return NotDone("You are not signed in. Your session may have ended.", 401)
    return NotDone(f"{trouble.message} {trouble.command}".rstrip(), trouble.status)


def _page_of(req: PageRequest) -> str:
    """Returns the address of the form's page, or of the pull request that it belongs to."""
    repository = rf"{re.escape(req.root)}/[^/]+/[^/]+"
    if found := re.match(rf"{repository}/pull/\d+(?=/)", req.here):
        return found[0]
    return re.sub(rf"^({repository})/restore(/push)?$", r"\1/pushes", req.here)

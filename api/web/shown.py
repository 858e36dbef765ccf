"""Makes a form act on what its page has shown, although a name may since lead to something else.

Every form on a repository's page carries the repository's identity and the viewer's name. A row's
form carries the identity of its token, key or hook. A confirmation carries a digest of its question
(``forms.confirm``).
"""

import re

from markupsafe import Markup

from api.web.forms import Fields, NotDone, digest
from api.web.page_request import PageRequest

_FORM = re.compile(rb'<form [^>]*method="post"[^>]*>')
_FIELD = Markup('<input type="hidden" name="{}" value="{}">')


def with_identities(req: PageRequest, html: bytes) -> bytes:
    """Adds the fields to the finished page, so that no template can forget them."""
    fields = _FIELD.format("repository", _identity(req)) + _FIELD.format("viewer", _viewer(req))
    return _FORM.sub(lambda form: form[0] + fields.encode(), html)


async def require_same_viewer(req: PageRequest) -> None:
    """All tabs of a browser share the session of the last sign-in."""
    viewer = _viewer(req)
    shown = (await req.form()).get("viewer", viewer)
    if viewer not in (shown, req.service.access.state.present_owner(shown)):
        raise NotDone(
            f"Not done: this form was for another account, and you are now signed in as {viewer}.",
            409,
            is_final=True,
        )


async def require_same_repository(req: PageRequest) -> None:
    identity = _identity(req)
    if (await req.form()).get("repository", identity) != identity:
        raise NotDone(
            f"Not done: {req.parts['repository']} is now another repository than the one that "
            "this form was for. That one has been renamed or deleted.",
            409,
            is_final=True,
        )


def require_same(fields: Fields, noun: str, identity: object | None) -> None:
    """Refuses if the row that the form came from has been replaced by another of its name.
    ``identity`` is ``None`` if there is no such row any more."""
    if identity is not None and fields.get("shown", str(identity)) != str(identity):
        raise NotDone(
            f"Not done: the {noun} {fields.get('name')} has been replaced since it was shown. "
            "Check the new one.",
            409,
        )


def _viewer(req: PageRequest) -> str:
    return req.who.holder or req.who.name


def _identity(req: PageRequest) -> str:
    """An ID may be a former name, which a reader need not know."""
    return digest([req.register.repository, req.register.deleted_at_version])

"""Makes a form act on what its page has shown, although a name may since lead to something else.

Every form on a repository's page carries the repository's identity. A row's form carries that of
its token, key or hook. A confirmation carries a digest of its question (``forms.confirm``).
"""

import re

from api.web.forms import Fields, NotDone, digest
from api.web.page_request import PageRequest

_FORM = re.compile(rb'<form [^>]*method="post"[^>]*>')


def with_repository(req: PageRequest, html: bytes) -> bytes:
    """Adds the field to the finished page, so that no template can forget it."""
    field = b'<input type="hidden" name="repository" value="%b">' % _identity(req).encode()
    return _FORM.sub(lambda form: form[0] + field, html)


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


def _identity(req: PageRequest) -> str:
    """An ID may be a former name, which a reader need not know."""
    return digest([req.register.repository, req.register.deleted_at_version])

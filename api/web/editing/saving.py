"""Commits the change of a form, and leads to the result.

These forms are written like those of pull requests (``pulls/forms.py``): only once, and without
losing a text. The field ``shown-body`` has the commit that the page has shown. ``drafts.js`` keeps
it with the text, so a draft that returns after a week still applies to what its author has seen.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from starlette.responses import Response

from api.web.editing import destinations
from api.web.editing.place import Place, links_to
from api.web.forms import Fields, check, redirect
from api.web.page_request import FormKind, invalid_form
from api.web.pulls.forms import PullForm
from node.common.ports.errors import EditRefused
from node.protocol.model.register import Register
from node.records.pulls.edits import check_body, checked_title
from node.records.pulls.records import TITLE_LENGTH_MAX
from node.records.pulls.suggestions import Applied
from node.service.workers.charsets import visible
from node.service.workers.editing.jobs import TEXT_BYTES_MAX, Add, Conflict, Delete, Save
from node.service.workers.revisions import FULL_ID

TEXT_FORM = FormKind(8 * TEXT_BYTES_MAX, has_key=True)
"""A browser sends each line end, and each letter of most alphabets, as six bytes."""
FILES_FORM = FormKind(TEXT_BYTES_MAX, has_key=True, has_files=True)
SEEN = "shown-body"
RESTORES = "restores"
"""The field that a form gets once it has said that its file is deleted."""

type Change = Save | Delete | Add


@dataclass(slots=True, eq=False)
class Conflicted(Exception):
    """The change does not fit the commit ``newer``."""

    conflict: Conflict
    newer: str


async def save(
    place: Place,
    form: PullForm,
    change: Change | Callable[[Register, str], Awaitable[Change]],
    subject: str,
    leads_to: str,
) -> Response:
    """``change`` may depend on the parent commit. ``subject`` is the default for the message, and
    ``leads_to`` the path that is shown afterwards. Raises ``Conflicted`` too."""
    req = place.req
    built_commits = req.service.pulls.built_commits
    seen = seen_in(form.fields)
    default = " ".join(visible(subject).split())[:TITLE_LENGTH_MAX]
    title = checked_title(form.get("title").strip() or default)
    body = form.get("body-message").strip()
    check_body(body)
    if "\0" in body:
        raise EditRefused("the description has a NUL character")

    async def build(register: Register, parent: str) -> Applied:
        result = await place.run(
            "commit",
            parent,
            register,
            base_oid=seen,
            change=await change(register, parent) if callable(change) else change,
            author=built_commits.identity(req.who),
            message="\n\n".join(filter(None, (title, body))) + "\n",
        )
        if result.conflict:
            raise Conflicted(result.conflict, parent)
        assert result.applied is not None
        return result.applied

    target = destinations.chosen(place, form.fields, seen, title, body)
    delivered = await built_commits.deliver(form.next_caller(), target, build)
    check(req, delivered.outcome, "Send it again.")
    if delivered.number:
        return redirect(req.links.pull(delivered.number))
    return redirect(links_to(req, delivered.branch).to("files", leads_to) + "?or=top")


def seen_in(fields: Fields) -> str:
    seen = fields.get(SEEN, "")
    if seen and not FULL_ID.fullmatch(seen):
        raise invalid_form()
    return seen.lower()


def path_in(place: Place, fields: Fields) -> str:
    """Spaces around a path are dropped, except those that the page has printed itself."""
    typed = fields.get("path", "")
    if place.path and f"{typed}/".startswith(f"{place.path}/"):
        return place.path + typed.removeprefix(place.path).rstrip()
    return typed.strip().removeprefix("/").removeprefix("./")

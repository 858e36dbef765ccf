"""A new repository. The form carries an idempotency key, so sending it twice creates one."""

import re
import secrets
from itertools import islice

from starlette.responses import Response

from api.web import forms
from api.web.forms import NotDone, Typed
from api.web.look import Look, Page
from node.access.records import Group, User
from node.access.rules import CLUSTER, Right
from node.ports.errors import RepositoryAbsent
from node.ports.service import Consistency
from node.protocol.ids import OwnerId
from node.protocol.names import RepositoryName
from node.protocol.outcome import OutcomeKind

_KEY = re.compile(r"[0-9a-f]{32}")


async def ask(look: Look) -> Page:
    return _form(look, Typed())


async def create(look: Look) -> Page | Response:
    fields = dict(await look.form())
    try:
        name = await _create(look, fields)
    except NotDone as why:
        return _form(look, Typed(fields, why))
    return forms.onward(f"{look.root}/{name}")


def owners(look: Look) -> list[str]:
    """The viewer's account and groups, where the viewer may create. An admin of the cluster may take any other name too."""
    snapshot, me = look.service.access.snapshot, look.who.holder
    own = (me, *snapshot.groups.get(me, ())) if snapshot.user(me) else ()
    return [name for name in own if look.may(Right.ADMIN, OwnerId(name))]


def may_create(look: Look) -> bool:
    return look.may(Right.ADMIN, CLUSTER) or bool(owners(look))


def _form(look: Look, typed: Typed) -> Page:
    if not may_create(look):
        return look.page("new_refused.html", "New repository", status=403)
    own, anywhere, key = owners(look), look.may(Right.ADMIN, CLUSTER), typed.fields.get("key", "")
    records = islice(look.service.access.snapshot.records.items(), 10 * forms.ROWS_MAX) if anywhere else ()
    others = sorted(name for name, record in records if isinstance(record, User | Group) and name not in own)
    return look.page(
        "new.html",
        "New repository",
        status=typed.status,
        typed=typed,
        owners=[*own, *others][: forms.ROWS_MAX],
        owner=look.query("owner") or next(iter(own), ""),
        anywhere=anywhere,
        key=key if _KEY.fullmatch(key) else secrets.token_hex(16),
    )


async def _create(look: Look, fields: dict[str, str]) -> RepositoryName:
    """Raises ``NotDone``. Then ``fields`` has the key only if sending it again can help."""
    key, about = fields.get("key", ""), forms.about_in(fields)
    if not _KEY.fullmatch(key):
        raise NotDone("Not done: the form was not complete. Send it again.")
    with forms.refusals(look, "branch"):
        head = forms.branch_in(fields)
    with forms.refusals(look, "name"):
        name = RepositoryName.new(f"{fields.get('owner', '').strip()}/{fields.get('name', '').strip()}")
        outcome = await look.service.create(name, by=look.by, head=head, key=key)
        if outcome.kind is OutcomeKind.REJECTED or (outcome.change and outcome.change.requests[0].head != head):
            del fields["key"]
            raise NotDone(f"Not done: {name} exists already, perhaps with other capitals. Choose another name.", 409, "name")
        forms.check(look, outcome)
    try:
        with forms.refusals(look):
            await _describe(look, name, about)
    except RepositoryAbsent:
        del fields["key"]
        raise NotDone(f"This form has created {name} before, and it was deleted. Send it again for a new one.", 409) from None
    except NotDone as why:
        raise NotDone(f"{name} is created. Only its description is missing. {why.said}", why.status, push=why.push) from why
    return name


async def _describe(look: Look, name: RepositoryName, about: str) -> None:
    """A form that is sent again much later replaces no description."""
    access = look.service.access
    await look.service.look(name, Consistency.LINEARIZABLE, client=look.client)
    if about and not access.open and not access.snapshot.repository(name.key).about:
        forms.check(look, await look.service.edit_access(look.by, {name.key: {"about": about}}))
        await access.ask()  # the next page shows it

"""A repository's settings page. Each form patches only its own setting, so concurrent changes to
other settings are kept.

Changes that can remove a protection require the token again. That includes a new default branch,
which moves the ``HEAD`` rule.
"""

import asyncio
from collections.abc import Iterator
from datetime import datetime
from itertools import islice

import msgspec
from starlette.responses import Response

from api.web import autolinks, forms, merge_settings, paging
from api.web.account import account, keys
from api.web.admin.hooks import adopt as adopt_hook
from api.web.admin.hooks import remove as remove_hook
from api.web.forms import ROWS_MAX, UNSENT, Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.settings import mirrors, removals, roles, rules, transfers
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.reserved_refs import without_candidates
from node.records.access.merge_settings import inherited_settings
from node.records.access.protection.protect import rules_of
from node.records.access.records import SYSTEM, Proposers, Record, RepositoryRecord
from node.records.access.removals import Json
from node.records.access.roles import ACCOUNTS, Holder, roles_of
from node.records.access.rules import Right
from node.records.access.state import AccessState
from node.records.access.visibility import VISIBILITIES, Visibility, patch_for
from node.records.catalog.wiki_edits import wiki_of

HEADS = "refs/heads/"
_READERS = {
    "public": "Anyone who can reach this server",
    "internal": "Everyone who has an account",
    "private": "Only those who are listed under Permissions",
}
_PROPOSERS: dict[Proposers, str] = {
    "members": "Accounts with a role",
    "accounts": "Every account that can read",
    "off": "Nobody",
}


async def show(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    """Shows the settings, with the same hooks that REST lists for the repository."""
    access = req.service.access
    key = req.name.key
    # This asks a majority for the newest records.
    hooks = await req.service.hooks.states(req.by, forms.record_of(req))
    push_mirrors = await req.service.mirrors.states(req.by, forms.record_of(req))
    await access.require(req.by, Right.ADMIN, key)
    state = access.state
    refs = without_candidates(req.register).refs
    holders = _holders(state, key, access.now, paging.start_of(req, "permissions"))
    permissions = await asyncio.to_thread(paging.listed, req, "permissions", holders)
    branches = sorted(
        islice((ref.removeprefix(HEADS) for ref in refs if ref.startswith(HEADS)), ROWS_MAX + 1)
    )
    tokens = paging.entries(req, "tokens", state.repository(key).tokens)
    return req.page(
        "settings.html",
        "Settings",
        status=typed.status,
        tab="settings",
        typed=typed,
        record=state.repository(key),
        head=req.register.head.removeprefix(HEADS),
        branches=branches,
        rules=rules_of(state, key),
        inherited=inherited_settings(state, key),
        unmatched=await rules.unmatched_among(req, state.repository(key).protect),
        roles=permissions,
        hooks=hooks[:ROWS_MAX],
        mirrors=await mirrors.rows(req, push_mirrors[:ROWS_MAX]),
        outposts=req.service.outposts.of(req.register.repository),
        grants=roles.listed(req, "grants", state.repository(key).grants),
        tokens=tokens,
        uses=await req.service.last_uses.of(
            {**dict(tokens.rows), **state.repository(key).keys}, req.client
        ),
        weakened=forms.weakened(req, [*tokens.rows, *state.repository(key).keys.items()]),
        MAY=account.MAY,
        trash_days=_trash_days(req),
        readers=_READERS,
        proposers=_PROPOSERS,
        ROWS_MAX=ROWS_MAX,
    )


def _holders(
    state: AccessState, repository: RepoId, now: datetime, start: str
) -> Iterator[tuple[str, Holder]]:
    """Yields everyone with access, from the place ``start`` on. An account's place is its name, so
    that a viewer can type it. Any other place is a slash and a position of ``roles_of``."""
    first = start[1:] if start.startswith("/") else start and ACCOUNTS + start
    just_before = first and f"{first[:-1]}{chr(max(ord(first[-1]), 1) - 1)}\x7f"
    for position, holder in roles_of(state, repository, now, just_before):
        yield (
            position.removeprefix(ACCOUNTS) if position.startswith(ACCOUNTS) else f"/{position}",
            holder,
        )


async def change(req: PageRequest) -> Page | Response:
    unavailable = dict.fromkeys(_OF_THE_RECORD, _refuse) if req.service.access.open else {}
    return await forms.submit(req, _OF_THE_REPOSITORY | _OF_THE_RECORD | unavailable, show)


async def _refuse(req: PageRequest, fields: Fields) -> None:
    raise NotDone("Not done: an open cluster does not have this setting.")


async def _describe(req: PageRequest, fields: Fields) -> None:
    """Asks only before it replaces a description that the form has not shown."""
    patch = {"about": forms.about_in(fields)}
    await req.service.access.try_refresh()
    present = req.service.access.state.named(forms.record_of(req)).about
    if fields.get("shown", present) == present:
        await forms.edit(req, patch)
    else:
        await removals.edit(req, fields, lambda _: patch, "Replace a newer description")


async def _set_topics(req: PageRequest, fields: Fields) -> None:
    topics = list(dict.fromkeys(fields.get("topics", "").lower().replace(",", " ").split()))
    try:
        msgspec.convert({"topics": topics}, RepositoryRecord)
    except msgspec.ValidationError:
        message = (
            "Not done: enter at most 20 topics. Each has up to 50 letters, digits and hyphens, "
            "and begins with no hyphen."
        )
        raise NotDone(message, at="topics") from None

    def patch_of(record: Record | None) -> Json:
        """Keeps what others have changed since the form was shown."""
        present = record.topics if isinstance(record, RepositoryRecord) else ()
        shown = fields["shown"].split() if "shown" in fields else present
        own = [each for each in topics if each in present or each not in shown]
        others = [each for each in present if each not in shown and each not in topics]
        return {"topics": own + others}

    await removals.edit(req, fields, patch_of, "Save the topics")


async def _set_head(req: PageRequest, fields: Fields) -> None:
    head = forms.branch_in(fields)
    old = req.register.head
    if head == old and not req.old:
        return
    message = f"The rule for the default branch then no longer protects {old.removeprefix(HEADS)}."
    forms.confirm(
        req, fields, f"Make {head.removeprefix(HEADS)} the default branch", message, opens=True
    )
    forms.check(req, await req.service.pushes.set_head(req.name, head, by=req.by))


def _following_wiki(req: PageRequest) -> str:
    """Returns the name of the repository's wiki, if it has one and the viewer is its admin."""
    access = req.service.access.state
    wiki = wiki_of(access, str(req.name))
    return wiki if wiki and req.may(Right.ADMIN, access.lists.id_of(wiki)) else ""


async def _rename(req: PageRequest, fields: Fields) -> None:
    old = req.name
    new = RepositoryName.new(fields.get("name", "").strip())
    if str(old) == str(new) and not req.old:
        return
    message = "The old name keeps working until it is used again."
    await req.service.names.admit_name(req.by, new)
    used = await req.service.names.why_used(new, by=req.by, taker=old.key)
    wiki = _following_wiki(req)
    warning = ""
    transfer = None
    if new.owner_id != old.owner_id:
        warning = forms.unknown_owner(req, new)
        transfer = transfers.planned(req, new, wiki)
        message += (
            f" The repository then belongs to {new.owner}, and loses its grants, tokens, "
            "deploy keys, CI jobs, webhooks and push mirrors."
        )
    if wiki:
        message += f" The same happens to the wiki {wiki}."
    forms.confirm(
        req,
        fields,
        f"Rename {old} to {new}",
        message,
        opens=True,
        warning=warning,
        used=used,
        effects=transfer or (),
        template="transfer.html" if transfer else "question.html",
        details=transfer and {"removals": transfer.removals, "stays": transfer.kept},
    )
    forms.check(req, await req.service.names.rename(old, new, by=req.by, reuse_name=bool(used)))


async def _delete(req: PageRequest, fields: Fields) -> Response:
    """Moves the repository to the trash. The web UI never deletes one permanently."""
    if not _trash_days(req):
        raise NotDone("Not done: this repository cannot be moved to the trash.")
    message = f"Clones and pushes stop working. An admin of {req.name.owner} can undelete it."
    wiki = _following_wiki(req)
    if wiki:
        message += f" The wiki {wiki} is moved to the trash too."
    forms.confirm(req, fields, f"Move {req.name} to the trash", message, opens=True)
    name = req.name
    forms.check(req, await req.service.names.delete(name, by=req.by, key=None))
    if req.may(Right.ADMIN, name.owner_id):
        return forms.redirect(f"{req.root}/-/trash")
    req.notes.append(f"the repository {name} is in the trash, where only its owner's admins see it")
    return forms.redirect(f"{req.root}/")


def _trash_days(req: PageRequest) -> int:
    return 0 if req.name.owner_id == SYSTEM else req.service.access.state.lists.trash_days


async def _set_visibility(req: PageRequest, fields: Fields) -> None:
    """Even a change from public to internal needs the token again, because another admin may just
    have made it private."""
    to: Visibility = next((each for each in VISIBILITIES if each == fields.get("to")), "private")
    message = f"{_READERS[to]} can then read its files and history."
    forms.confirm(req, fields, f"Make {req.name} {to}", message, opens=to != "private")
    await forms.edit(req, patch_for(to))


async def _set_proposers(req: PageRequest, fields: Fields) -> None:
    to = fields.get("to")
    if to not in _PROPOSERS:
        raise NotDone("Not done: choose who can propose changes.")
    if to == "accounts":
        message = "While it is internal or public, every account can then store commits in it."
        forms.confirm(req, fields, f"Open {req.name} to proposals", message, opens=True)
    await forms.edit(req, {"proposals": to})


_OF_THE_REPOSITORY: dict[str, forms.Change] = {
    "branch": _set_head,
    "rename": _rename,
    "delete": _delete,
}
_OF_THE_RECORD: dict[str, forms.Change] = {
    "about": _describe,
    "topics": _set_topics,
    "visibility": _set_visibility,
    "proposals": _set_proposers,
    "hook": remove_hook,
    "adopt": adopt_hook,
    "revoke": account.CHANGES["revoke"],
    **roles.CHANGES,
    **rules.CHANGES,
    **merge_settings.CHANGES,
    **autolinks.CHANGES,
    **keys.CHANGES,
    **mirrors.CHANGES,
}

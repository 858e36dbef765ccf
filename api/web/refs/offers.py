"""Decides which buttons for branches and tags a viewer gets. The push checks everything again.

Workers cache the list of refs for all viewers, and leave ``<!--delete REF-->`` in each row.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from urllib.parse import unquote

from api.web.page_request import Page, PageRequest
from api.web.pulls.viewed import Viewer
from node.common.tasks import offloaded
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName
from node.records.access.protection.protect import refused
from node.records.access.records import ACCESS_REPOSITORY

PREFIXES = {"branch": "refs/heads/", "tag": "refs/tags/"}

_DELETE = re.compile(rb"<!--delete (\S+?)-->")


async def with_buttons(req: PageRequest, page: Page) -> Page:
    """Completes the list of branches and tags."""

    def ref_in(found: re.Match[bytes]) -> RefName:
        return RefName(unquote(found[1].decode()))

    refs = [ref for ref in map(ref_in, _DELETE.finditer(page.html)) if ref in req.register.refs]
    deletable = set[RefName]()
    if _may_push(req):
        kept = await offloaded("".join(refs), lambda: why_kept(req, refs))
        deletable = set(refs) - kept.keys()

    def rendered(found: re.Match[bytes]) -> bytes:
        ref = ref_in(found)
        return req.render("ref_delete_link.html", ref=ref) if ref in deletable else b""

    kinds = [kind for kind in PREFIXES if may_create(req, kind)]
    page.html = req.render("ref_new_links.html", kinds=kinds) + _DELETE.sub(rendered, page.html)
    return page


def may_create(req: PageRequest, kind: str) -> bool:
    """Whether the viewer can create any such ref. The name is not known yet, so this tries one that
    no particular rule covers, or one within each of the credential's patterns."""
    register = req.register
    default = register.refs.get(register.head)
    if not (_may_push(req) and register.refs):
        return False
    prefix = PREFIXES[kind]
    oid = default.oid if default else register.object_format.empty_tree
    names = {f"{prefix}*", *(each for each in req.who.refs if each.startswith(prefix))}
    updates = [RefUpdate(RefName(each.replace("*", "_")), ZERO_OID, oid) for each in names]
    return len(_refusals(req, updates)) < len(updates)


def why_kept(req: PageRequest, refs: Collection[RefName]) -> Mapping[RefName, str]:
    """Says for each of these refs that a writer cannot delete here what it is."""
    register = req.register
    deletions = [RefUpdate(ref, register.refs[ref].oid, ZERO_OID) for ref in refs]
    return {
        **_refusals(req, deletions),
        **{ref: "a candidate of a merge queue" for ref in refs if is_candidate(ref)},
        register.head: "the default branch",
    }


def on_no_ref(commit: str) -> str:
    """Explains why no form publishes such a commit. It may be an untrusted proposal's, and anybody
    can send a writer a link that fills in the form."""
    return (
        f"{commit[:7]} is on no branch or tag. If it belongs to a proposal, merge that. "
        "If its branch was deleted, restore that under Pushes."
    )


def _may_push(req: PageRequest) -> bool:
    return Viewer(req).may_write and req.register.repository != ACCESS_REPOSITORY.key


def _refusals(req: PageRequest, updates: Sequence[RefUpdate]) -> Mapping[RefName, str]:
    if req.is_open:
        return {}
    register = req.register
    state = req.service.access.state
    found = refused(state, req.who, register.repository, register.head, updates, register.refs)
    return found.anyway

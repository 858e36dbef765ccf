"""Leads from branches, comparisons and commits to pull requests. Workers cache their pages for all
viewers, so they leave placeholders that this module fills in.

<!--branch NAME-->      the branch's open requests, or a link that opens one
<!--merge HOW-->        how to merge a comparison, as far as the rules let the viewer
<!--landed OID…-->      the requests that have merged a commit. Its nearest descendants follow
<!--picks OID-->        the requests that revert or copy a commit, or all that has landed with it
<!--pick OID REF-->     the links that do so. The ref, which may be missing, has the commit
"""

import re
import shlex
from contextlib import suppress
from urllib.parse import unquote

from api.shared.revisions import Rev, ref_of
from api.web.page_request import Page, PageRequest
from api.web.pulls.viewed import Viewer
from node.common.ports.errors import NodeError
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.ids import Oid, RefName
from node.records.access.rules import Right
from node.records.pulls.picks import Original
from node.records.pulls.records import Summary
from node.service.pulls.reads import tip_of

_BRANCH = re.compile(rb"<!--branch (\S+?)-->")
_MERGE = re.compile(rb"<!--merge (\S+?)-->")
_LANDED = re.compile(rb"<!--landed ([0-9a-f ]+)-->")
_PICKS = re.compile(rb"<!--picks ([0-9a-f]+)-->")
_PICK = re.compile(rb"<!--pick ([0-9a-f]+) (\S*?)-->")
_HEADS = "refs/heads/"


async def of_branches(req: PageRequest, page: Page) -> Page:
    opened = await _open_by_head(req)
    may_open = _may_open(req)
    default = tip_of(req.register, req.register.head.removeprefix(_HEADS))

    def rendered(found: re.Match[bytes]) -> bytes:
        branch = unquote(found[1].decode())
        is_offered = may_open and default not in (None, tip_of(req.register, branch))
        pulls = opened.get(branch, [])
        return req.render("branch_pulls.html", branch=branch, pulls=pulls, is_offered=is_offered)

    page.html = _BRANCH.sub(rendered, page.html)
    return page


async def of_comparison(req: PageRequest, page: Page, base: Rev, rev: Rev) -> Page:
    found = _MERGE.search(page.html)
    if not found:
        return page
    into = _branch_of(req, base)
    head = _branch_of(req, rev)
    pulls = [each for each in (await _open_by_head(req)).get(head, []) if each.base == into]
    commands = (
        ("git", "switch", base.word.removeprefix(_HEADS)),
        ("git", "pull", "--no-rebase", "origin", rev.word),
        ("git", "push"),
    )
    html = req.render(
        "comparison_pulls.html",
        head=head,
        into=into,
        pulls=pulls,
        is_offered=head and into and _may_open(req),
        obstacle=into and _obstacle(req, into, is_fast_forward=found[1] == b"fast-forward"),
        command="\n".join(map(shlex.join, commands)),
    )
    page.html = page.html[: found.start()] + html + page.html[found.end() :]
    return page


def _obstacle(req: PageRequest, base: str, *, is_fast_forward: bool) -> str:
    """Returns why the viewer cannot merge with git and push, or an empty string."""
    advice = req.service.pulls.advice
    asked = (req.register, req.who, RefName(_HEADS + base))
    if advice.needs_request(*asked):
        return f"{base} moves only by the merge of a pull request."
    if advice.is_reserved(*asked):
        return f"A rule says who may push to {base}."
    if advice.needs_statuses(*asked) and not is_fast_forward:
        return (
            f"{base} takes only commits with the required statuses. "
            "Merge it into the branch first, and let CI report on the result."
        )
    return ""


async def of_commit(req: PageRequest, page: Page) -> Page:
    advice = req.service.pulls.advice

    def fill(found: re.Match[bytes], template: str, **values: object) -> None:
        page.html = page.html.replace(found[0], req.render(template, **values), 1)

    if (found := _PICK.search(page.html)) and Viewer(req).may_open_pull:
        base = _branch_of(req, Rev(unquote(found[2].decode()), ""))
        fill(found, "pick_links.html", address=req.links(f"pull/of/{found[1].decode()}"), base=base)
    with suppress(NodeError):
        pulls = []
        if found := _LANDED.search(page.html):
            pulls = await advice.landed_by(req.register, found[1].decode().split())
            fill(found, "commit_pulls.html", pulls=pulls)
        if found := _PICKS.search(page.html):
            commit = Original(Oid(found[1].decode()))
            merges = (Original.of(each) for each in pulls if each.evidence)
            picks = await advice.picks_of(req.register, commit, *merges)
            fill(found, "picks.html", picks=picks)
    return page


async def _open_by_head(req: PageRequest) -> dict[str, list[Summary]]:
    """If the pull requests cannot be read, the page is shown without them."""
    try:
        return await req.service.pulls.advice.open_by_head(req.register)
    except NodeError:
        return {}


def _may_open(req: PageRequest) -> bool:
    repository = req.register.repository
    return req.is_open or req.may(Right.WRITE, repository)


def _branch_of(req: PageRequest, rev: Rev) -> str:
    """Returns an empty string for a tag, a commit or a candidate."""
    ref = ref_of(req.refs, rev.word) or ""
    if is_candidate(ref):
        return ""
    return ref.removeprefix(_HEADS) if ref.startswith(_HEADS) else ""

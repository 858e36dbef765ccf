"""Where a change can go: the choices of the form's field ``to``, and what each means."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from api.web.editing.place import Place
from api.web.forms import Fields, NotDone
from api.web.page_request import invalid_form
from api.web.pulls.viewed import Viewer
from api.web.refs.creation import new_ref
from node.records.pulls import people
from node.records.pulls.records import Pull, Summary
from node.service.pulls.built_commits import Target, ToBranch, ToNewPull, ToPull

SAME_BRANCH = "branch"
NEW_BRANCH = "new-branch"
NEW_PULL = "new-pull"
PULLS_MAX = 5
"""How many of the viewer's pull requests are offered."""

_PULL = re.compile("pull-([0-9]{1,10})")


@dataclass(frozen=True, slots=True)
class Destinations:
    values: Sequence[str]
    """The first one is the default."""
    pulls: Sequence[Pull] = ()
    obstacle: str = ""
    """Why the change cannot go to its own place."""


async def offered(place: Place) -> Destinations:
    req = place.req
    register = req.register
    built_commits = req.service.pulls.built_commits
    viewer = Viewer(req)
    if viewer.is_archived:
        return Destinations((), obstacle="the repository is archived")

    may_branch = viewer.may_write and not (place.is_empty or _is_proposal(place))
    others = [NEW_BRANCH] if may_branch else []
    pulls: Sequence[Pull] = ()
    if place.pull:
        obstacle = built_commits.obstacle_in(register, req.who, place.pull)
        own = [f"pull-{place.pull.number}"]
        pulls = [place.pull]
    elif place.tip or place.is_empty:
        obstacle = built_commits.obstacle(register, req.who, place.branch)
        own = [SAME_BRANCH]
    else:
        return Destinations(others, obstacle=f"the branch {place.branch} was deleted")

    is_base = place.pull is None or bool(obstacle)
    if is_base and not place.is_empty and viewer.may_open_pull:
        pulls = [] if place.pull else await _own_pulls(place, viewer)
        others = [NEW_PULL, *(f"pull-{each.number}" for each in pulls), *others]
    return Destinations(others if obstacle else [*own, *others], pulls, obstacle)


def chosen(place: Place, fields: Fields, seen: str, title: str, body: str) -> Target:
    """``seen`` is the commit that the form has shown. Raises ``NotDone`` and ``Problem``."""
    value = fields.get("to", "")
    if value == SAME_BRANCH:
        return ToBranch(place.branch)
    if value == NEW_PULL:
        return ToNewPull(place.branch, _topic(place), title, body)
    if value == NEW_BRANCH:
        if _is_proposal(place):
            raise NotDone("Not done: a proposal gets onto a branch only by its merge.")
        name = fields.get("branch", "").strip()
        if not name:
            raise NotDone("Not done: the new branch needs a name.", at="branch")
        new_ref("branch", name, at="branch")
        return ToBranch(name, start=place.tip or seen)
    if found := _PULL.fullmatch(value):
        return ToPull(int(found[1]))
    raise invalid_form()


def _is_proposal(place: Place) -> bool:
    """CI would build a branch that begins at such a commit, and guests would get it."""
    return bool(place.pull and place.pull.proposal)


async def _own_pulls(place: Place, viewer: Viewer) -> list[Pull]:
    """Returns the viewer's proposals, and the pull requests that the viewer has begun here."""
    register = place.req.register
    reader = place.req.service.pulls.reader
    begun_here = re.compile(rf"{re.escape(_topic(place))}(-\d+)?")

    def is_own(each: Summary) -> bool:
        if each.proposal:
            return viewer.wrote(each.proposal.author)
        return bool(begun_here.fullmatch(each.branch or ""))

    summaries = await reader.open_summaries(register)
    numbers = [each.number for each in summaries if each.base == place.branch and is_own(each)]
    newest = sorted(numbers, reverse=True)[:PULLS_MAX]
    pulls = [(await reader.get(register, number)).pull for number in newest]
    return [each for each in pulls if viewer.wrote(each.author)]


def _topic(place: Place) -> str:
    login = re.sub(r"[^\w-]+", "-", people.login_of(place.req.who)).strip("-")
    return f"{login}-patch".removeprefix("-")

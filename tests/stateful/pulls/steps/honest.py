"""Steps in which two honest writers must be able to land a change, with no help from an admin.

They do not ask the model whether a merge must succeed. They only do what the manual advises.
"""

import itertools

from tests.stateful.pulls.model import DEVELOP, MAIN
from tests.stateful.pulls.oracle import require
from tests.stateful.pulls.steps.actions import (
    METHODS,
    give_verdict,
    open_request,
    step,
    write,
)
from tests.stateful.pulls.steps.names import create_develop, delete_develop, delete_the_tags

FRESH = "fresh"


@step(3)
async def land_as_two_writers(s):
    """Whatever has happened to the request, any two writers can land its change. If an approval is
    not enough, one takes the commits to a new branch, and the other approves that."""
    git = s.git
    base, head = s.tips
    pairs = _pairs(s, s.base)
    tree = git.merged(head, base)
    if not pairs or tree == git.tree(base):
        return False
    one, other = s.random.choice(pairs)
    method = s.random.choice(("merge", "squash"))
    await give_verdict(s, other, approves=True)
    if await s.merge(one, method):
        s.counts["two writers: in place"] += 1
        return True
    await _land(s, one, other, s.base, git.commit([head, base], tree or git.tree(head)), method)
    s.counts["two writers: on a new branch"] += 1
    return True


@step(1)
async def promote(s):
    """Each of two writers lands a change on ``develop``, and then they merge that into ``main``."""
    model = s.model
    writers = [each for each in model.people if each.may_write]
    if len(writers) < 2:
        return False
    one, other = s.random.sample(writers, 2)
    for request in model.open_requests():
        if request.head == DEVELOP:
            s.request = request
            await write(s, one, "PATCH", "", {"state": "closed"}, must=True)
            s.request.state = "closed"
    await delete_the_tags(s)
    await delete_develop(s)
    is_created = await create_develop(s, s.random.choice(writers), model.tips[MAIN])
    require(is_created, "a writer can start a protected branch at the tip of main")

    for author, reviewer in ((one, other), (other, one)):
        tip = s.git.commit([model.tips[DEVELOP]], files={"notes": f"note {len(s.trace)}\n"})
        await _land(s, author, reviewer, DEVELOP, tip, s.random.choice(METHODS))
    await open_request(s, one, DEVELOP, MAIN)
    await give_verdict(s, other, approves=True)
    require(await s.merge(one, "merge"), "two writers can promote what both have approved")
    return True


async def _land(s, author, reviewer, base, tip, method):
    await s.push(author, FRESH, tip)
    await open_request(s, author, FRESH, base)
    await give_verdict(s, reviewer, approves=True, reading=await s.read(reviewer))
    mergers = [each for each in (author, reviewer) if s.model.may_merge_into(each, base)]
    require(await s.merge(s.random.choice(mergers), method), "two writers can land a change")
    await s.push(author, FRESH, None)


def _pairs(s, base):
    """Returns the pairs of writers to whom the branch's rule gives the rights that they need."""
    rule = s.model.rules.get(base)
    if rule is None or rule.approvals > 1:
        return []
    writers = [each for each in s.model.people if each.may_write]
    return [
        (one, other)
        for one, other in itertools.permutations(writers, 2)
        if one.is_among(rule.push) and other.is_among(rule.approvers)
    ]

"""Steps that open, edit and close requests."""

from tests.stateful.pulls.model import DEVELOP, MAIN
from tests.stateful.pulls.steps.actions import (
    BRANCHES,
    OPEN_MAX,
    edited,
    get_approvals,
    give_verdict,
    open_request,
    set_base,
    step,
    write,
)


@step(5)
async def propose(s):
    """Starts a branch at a protected one, or within another. Its name may have been used before."""
    model = s.model
    if len(model.open_requests()) >= OPEN_MAX:
        return False
    taken = {each.head for each in model.open_requests()}
    head = s.random.choice([each for each in BRANCHES if each not in taken])
    base = MAIN if s.chance(0.7) else DEVELOP
    start = model.tips[base]
    if s.request and all(s.tips) and s.chance(0.4):
        start = s.tips[1]
        base = s.random.choice((s.request.head, s.request.head, base))
    elif s.chance(0.7):
        start = s.random.choice([start, *s.git.parents(start)[:1]])

    author = s.anybody()
    if head in model.tips and s.chance(0.7):
        await s.push(s.anybody(), head, None)
    await s.push(author if s.chance(0.8) else s.any_client(), head, edited(s, [start]))
    await open_request(s, author, head, base)
    return True


@step(1)
async def propose_any_pair(s):
    if len(s.model.open_requests()) > OPEN_MAX:
        return False
    branches = sorted(s.model.tips)
    await open_request(s, s.anybody(), s.random.choice(branches), s.random.choice(branches))
    return True


@step(5)
async def change_base(s):
    """The base changes to a branch with or without a part of the change, or to a protected one.
    Often somebody approves just before, or whoever changes the base just after."""
    request = s.request
    base = s.random.choice(
        [each for each in ("side", "side", MAIN, MAIN, DEVELOP) if each != s.base]
    )
    person = s.any_client()
    if all(s.tips) and base == "side":
        has_a_part = s.chance(0.5)
        await s.push(s.admin, base, s.tips[1] if has_a_part else s.tips[0])
        if has_a_part:
            await s.push(request.author, request.head, edited(s, [s.tips[1]]))
    elif all(s.tips) and s.chance(0.4):
        await get_approvals(s)

    if await set_base(s, person, base) and s.chance(0.6):
        await give_verdict(s, person.answerable, approves=True)


@step(1)
async def ask_for_a_review(s):
    request = s.request
    person = request.author if s.chance(0.6) else s.anybody()
    others = [each for each in s.model.people if each.may_write and each is not request.author]
    if not others or request.state != "open":
        return False
    body = {"reviewers": [s.random.choice(others).login]}
    if await write(s, person, "POST", "/requested_reviewers", body, must=True):
        s.model.confirm_base(request, person)
    return True


@step(1)
async def toggle_draft(s):
    is_draft = not s.request.is_draft
    if await write(s, s.anybody(), "PATCH", "", {"draft": is_draft}, must=True):
        s.request.is_draft = is_draft


@step(1)
async def close(s):
    if await write(s, s.anybody(), "PATCH", "", {"state": "closed"}, must=True):
        s.request.state = "closed"


@step(1)
async def reopen(s):
    ended = [each for each in s.model.requests if each.state != "open"]
    if not ended or len(s.model.open_requests()) > OPEN_MAX:
        return False
    s.request = request = s.random.choice(ended[-3:])
    await s.merge(s.anybody(), "merge")
    must = request.state == "closed" and s.model.may_propose(request.head, request.base)
    if await write(s, s.anybody(), "PATCH", "", {"state": "open"}, must=must):
        request.state = "open"
        s.model.note_earlier_pushes(request)
    return True

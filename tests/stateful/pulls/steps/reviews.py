"""Steps that review and merge."""

from tests.stateful.pulls.model import Rule
from tests.stateful.pulls.steps.actions import (
    get_approvals,
    give_verdict,
    protect,
    step,
    try_to_merge,
)
from tests.stateful.pulls.steps.pushes import amend, merge_the_base_in, update_branch
from tests.stateful.pulls.steps.requests import close, toggle_draft


@step(2)
async def read(s):
    """The reviewer approves later, when the request may show something else."""
    person = s.anybody()
    s.readings[s.request, person] = await s.read(person)


@step(4)
async def approve(s):
    """Those who have approved a commit before read it again, if they approve it again."""
    readers = [person for request, person in s.readings if request is s.request]
    person = readers[0] if readers else s.anybody()
    reading = s.readings.pop((s.request, person), None)
    if reading is None or s.request.approvals_of(reading.head, person):
        reading = await s.read(person) if s.chance(0.5) else None
    await give_verdict(s, person, approves=True, reading=reading)


@step(3)
async def veto(s):
    await give_verdict(s, s.anybody(), approves=False)
    if s.chance(0.4):
        await amend(s)


@step(1)
async def comment(s):
    """A review without a verdict leaves its author's verdict alone."""
    if not s.request.reviews:
        return False
    person = s.request.reviews[-1].by
    path = f"pulls/{s.request.number}/reviews"
    body = {"event": "COMMENT", "body": "One more thing."}
    if await s.send(person, "POST", path, body, must=not person.is_disabled):
        s.model.note_write(s.request)
    return True


@step(3)
async def dismiss(s):
    reviews = [each for each in s.request.reviews if not each.is_dismissed]
    vetoes = [each for each in reviews if not each.approves]
    if not reviews:
        return False
    review = s.random.choice((vetoes or reviews)[-2:])
    person = s.random.choice((s.admin, s.admin, review.by, s.anybody()))
    path = f"pulls/{s.request.number}/reviews/{review.id}/dismissals"
    must = not person.is_disabled and (person.role == "admin" or person is review.by)
    if await s.send(person, "PUT", path, {"message": "Away"}, must=must):
        s.model.note_write(s.request)
        review.is_dismissed = True
    return True


@step(16)
async def merge(s):
    await try_to_merge(s)


async def meet_a_requirement(s, unmet):
    """Random steps seldom make a request mergeable, and only then can one more step matter."""
    if s.chance(0.15):
        await merge(s)
    elif "conflict" in unmet and s.chance(0.6):
        await merge_the_base_in(s)
    elif unmet & {"branch", "nothing-to-merge", "conflict"}:
        await close(s)
    elif "draft" in unmet:
        await toggle_draft(s)
    elif "behind" in unmet or len(s.git.merge_bases(*s.tips)) > 1:
        await update_branch(s)
    elif "veto" in unmet:
        vetoing = next(each.by for each in s.request.verdicts if not each.approves)
        await (give_verdict(s, vetoing, approves=True) if s.chance(0.4) else dismiss(s))
    elif not await get_approvals(s):
        is_usual = s.model.rule_for(s.request) == Rule()
        await (close(s) if is_usual else protect(s, s.base, Rule()))

"""Steps that change accounts and rules."""

from tests.stateful.pulls.model import GROUP, MAIN, Rule
from tests.stateful.pulls.steps.actions import give_verdict, protect, step

RENAMES_MAX = 20


@step(4)
async def edit_the_rule(s):
    choice = s.random.choice
    rule = Rule(
        approvals=choice((0, 1, 1, 1, 1, 1, 2)),
        approvers=choice((("write",), ("write",), (GROUP,))),
        push=("admin",) if s.chance(0.1) else ("write",),
        strict=s.chance(0.2),
        bypass=choice(((), ("admin",), ("write",))),
        skip_review=choice(((), (), ("admin",), (GROUP,))),
    )
    await protect(s, s.base if s.base in s.model.rules else MAIN, rule)


@step(6)
async def edit_rights(s):
    """Takes a right from a reviewer, or gives it back."""
    people = [each for each in s.model.people if each is not s.admin]
    reviewers = [each.by for each in s.request.reviews if each.by is not s.admin]
    barred = [each for each in people if not each.may_write]
    if len(barred) > 1 and s.chance(0.8):
        await s.edit(s.random.choice(barred), role="write", is_disabled=False)
        return
    person = s.random.choice(reviewers[-2:] or people)
    match s.random.choice(("role", "disable", "group")):
        case "role":
            await s.edit(person, role=s.random.choice(("read", "read", "write", "admin")))
        case "disable":
            await s.edit(person, is_disabled=not person.is_disabled)
        case "group":
            await s.edit(person, is_lead=not person.is_lead)


@step(2)
async def rename_an_account(s):
    """Often the author or a pusher gets a new name, and then tries to approve."""
    movers = [move.by for move in s.model.moves[s.request.head][-2:]]
    person = s.random.choice([s.request.author, s.anybody(), *movers])
    if person.renames == RENAMES_MAX:
        return False
    await s.rename(person)
    await give_verdict(s, person, approves=True)
    return True

"""Steps with tags that bear the names of branches. The oracle checks where those names lead."""

from tests.stateful.pulls.model import DEVELOP, MAIN, Rule
from tests.stateful.pulls.oracle import require
from tests.stateful.pulls.steps.actions import edited, protect, step

PREFIXES = ("", "", "", "heads/", "origin/", "refs/heads/")


@step(2)
async def tag_like_a_branch(s):
    """The tag is at the branch's tip, or at a commit that nobody has reviewed."""
    branch = s.random.choice((MAIN, DEVELOP, s.request.head))
    tip = s.model.tips[branch]
    person = s.admin if s.chance(0.3) else s.any_client()
    name = _namesake(s, branch) if branch in s.model.rules else branch
    await _push_tag(s, person, name, tip if s.chance(0.4) else edited(s, [tip]))


@step(1)
async def tag_before_the_rule(s):
    rule = s.model.rules[DEVELOP]
    tip = s.model.tips[DEVELOP]
    await protect(s, DEVELOP, None)
    await _push_tag(s, s.admin, _namesake(s, DEVELOP), tip if s.chance(0.4) else edited(s, [tip]))
    await protect(s, DEVELOP, rule)


@step(2)
async def delete_the_tags(s):
    """That is the remedy for a tag that is in the way, so an admin can always do it."""
    names = list(s.tags)
    for name in names:
        require(await _push_tag(s, s.admin, name, None), f"an admin can delete the tag {name}")
    return bool(names)


@step(1)
async def start_develop_again(s):
    """A writer creates the protected branch, often after a tag has taken its name."""
    model = s.model
    writer = s.random.choice([each for each in model.people if each.may_write])
    main = model.tips[MAIN]
    await delete_develop(s)
    require(not await create_develop(s, writer, edited(s, [main])), "a branch begins reviewed")
    if s.chance(0.6):
        await _push_tag(s, writer, _namesake(s, DEVELOP), edited(s, [main]))

    results = [move.new for move in model.moves[MAIN][-8:] if move.is_reviewed]
    start = s.random.choice([main, *(each for each in results if s.git.contains(main, each))])
    if not await create_develop(s, writer, start):
        await delete_the_tags(s)
        is_created = await create_develop(s, writer, start)
        require(is_created, "a writer can start a protected branch at a reviewed merge")


async def delete_develop(s):
    """Leaves both branches with the usual rule."""
    await protect(s, DEVELOP, None)
    await s.push(s.admin, DEVELOP, None)
    for branch in (MAIN, DEVELOP):
        await protect(s, branch, Rule())


async def create_develop(s, person, tip):
    """Returns whether the push has landed."""
    refusal = await s.git.push(s.apis[person], {DEVELOP: tip}, s.model.tips)
    s.trace.append(f"  {person.login}: create {DEVELOP} {tip} -> {refusal!r}")
    if not refusal:
        s.model.move(DEVELOP, tip, person)
    return not refusal


def _namesake(s, branch):
    return s.random.choice(PREFIXES) + branch


async def _push_tag(s, person, name, commit):
    """Returns whether the push has landed. ``None`` deletes the tag."""
    target = s.git.tag(commit) if commit and s.chance(0.3) else commit
    if target == s.tags.get(name):
        return False
    refusal = await s.git.push(s.apis[person], {name: target}, s.tags, "refs/tags/")
    s.trace.append(f"  {person.login}: tag {name} {target} -> {refusal!r}")
    if refusal:
        return False
    if target:
        s.tags[name] = target
    else:
        del s.tags[name]
    return True

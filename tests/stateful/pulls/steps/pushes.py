"""Steps that move branches."""

from tests.stateful.pulls.model import MAIN
from tests.stateful.pulls.steps.actions import (
    BRANCHES,
    OPEN_MAX,
    edited,
    get_approvals,
    give_verdict,
    open_request,
    push_head,
    push_with_exemption,
    step,
    try_to_merge,
    write,
)
from tests.stateful.pulls.steps.requests import close
from tests.support.github import file


@step(4)
async def add_a_commit(s):
    return await push_head(s, edited(s, [s.tips[1]]))


@step(2)
async def amend(s):
    """Replaces the branch's commits by one, with the same files or not."""
    base, head = s.tips
    parents = s.git.merge_bases(base, head)[:1]
    tree = s.git.tree(head)
    if s.chance(0.4):
        return await push_head(s, edited(s, parents, tree))
    tip = s.git.commit(parents, tree)
    s.model.originals[tip] = head
    return await push_head(s, tip)


@step(3)
async def rebase(s):
    base, head = s.tips
    tip = s.git.rebased(base, head)
    if tip not in (None, base, head):
        s.model.originals[tip] = head
    return bool(tip) and await push_head(s, tip)


@step(4)
async def merge_the_base_in(s):
    """The merge commit is clean, hides a change, or drops what the base has changed."""
    base, head = s.tips
    if s.git.contains(head, base):
        return False
    tree = s.git.merged(head, base)
    if not tree or s.chance(0.25):
        tree = s.git.tree(head)
    tip = edited(s, [head, base], tree) if s.chance(0.4) else s.git.commit([head, base], tree)
    return await push_head(s, tip)


@step(3)
async def cross(s):
    """Repeats a merge of the base's history, so that the branches have two merge bases. Often the
    commit drops the changes of the second, which the request's diff then does not show."""
    base, _ = s.tips
    parents = s.git.independent_parents(base)
    if not parents:
        return False
    tree = s.git.merged(*parents) or s.git.tree(parents[0])
    if s.chance(0.5):
        tree = s.git.tree(s.git.merge_bases(base, s.git.commit(parents))[0])
    if not await push_head(s, edited(s, parents, tree)):
        return False
    await get_approvals(s)
    await try_to_merge(s)
    return True


@step(2)
async def go_back(s):
    """Forces the branch to a tip that it had before."""
    earlier = [move.old for move in s.model.moves[s.request.head][-3:] if move.old]
    return bool(earlier) and await push_head(s, s.random.choice(earlier))


@step(2)
async def land_a_part(s):
    """The branch adds a change and undoes it. After the approval, the change alone reaches the
    base, so the same head would now take it out again."""
    base, head = s.tips
    part = edited(s, [base])
    tree = s.git.merged(base, head)
    if not tree or not await push_head(s, s.git.commit([part, head], tree)):
        return False
    await get_approvals(s)
    await push_with_exemption(s, s.base, part)
    await try_to_merge(s)
    return True


@step(2)
async def delete_a_branch(s):
    """Prefers a branch that was merged, on which other requests may be stacked."""
    merged = [each.head for each in s.model.requests[-4:] if each.state == "merged"]
    branch = s.random.choice(merged if merged and s.chance(0.8) else BRANCHES)
    return branch not in s.model.rules and await s.push(s.anybody(), branch, None)


@step(4)
async def update_branch(s):
    base, head = s.tips
    person = s.any_client()
    request = s.request
    tree = s.git.merged(head, base)
    must = bool(tree) and not s.git.contains(head, base)
    if must and request.head in s.model.rules:
        must = s.model.may_push(person, request.head, s.git.commit([head, base], tree))
    if await write(s, person, "PUT", "/update-branch", {}, must=must):
        tip = await s.fetch(request.head)
        s.check_landed("merge", head, base, tip)
        s.model.move(request.head, tip, person, request)
        s.model.originals[tip] = head
        s.counts["updated"] += 1
        if s.chance(0.5):
            await give_verdict(s, person.answerable, approves=True)


@step(5)
async def go_around_the_rule(s):
    """Tries to move a protected branch with git or the REST API. Only an exemption allows that."""
    person = s.admin if s.chance(0.4) else s.any_client()
    model = s.model
    branch = s.random.choice(list(model.rules))
    old = model.tips[branch]
    new = edited(s, [old])
    calls = {
        "file": ("PUT", f"contents/file-{len(s.trace)}", file(branch=branch)),
        "ref": ("PATCH", f"git/refs/heads/{branch}", {"sha": new}),
        "merge": ("POST", "merges", {"base": branch, "head": "side"}),
    }
    match s.random.choice(("push", "rewind", "delete", *calls)):
        case "rewind" if parents := s.git.parents(old):
            await s.push(person, branch, parents[0])
        case "delete" if not person.is_among(model.rules[branch].skip_review):
            await s.push(person, branch, None)
        case way if way in calls:
            await s.push(s.admin, "side", new)
            if await s.send(person, *calls[way], must=model.may_push(person, branch, new)):
                model.move(branch, await s.fetch(branch), person)
        case _:
            await s.push(person, branch, new)
    outcome = "kept" if model.tips[branch] == old else "moved with an exemption"
    s.counts[f"protected branch: {outcome}"] += 1


@step(2)
async def update_main(s):
    """Opens a request whose head is ``main``, and asks the server to update that branch."""
    parents = s.git.parents(s.model.tips[MAIN])
    if not parents or len(s.model.open_requests()) > OPEN_MAX:
        return False
    await s.push(s.admin, "side", edited(s, parents[:1]))
    await open_request(s, s.admin, MAIN, "side")
    await update_branch(s)
    await close(s)
    return True

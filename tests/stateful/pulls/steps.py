"""What people do. A step gets the scenario, and returns ``False`` if it has nothing to work on."""

from dataclasses import asdict

from tests.stateful.pulls.model import GROUP, MAIN, Review, Rule
from tests.support.github import file

BRANCHES = ("a", "b", "c", "d", "e")
METHODS = ("merge", "squash", "rebase")
OPEN_MAX = 3
RENAMES_MAX = 20

WEIGHTS = {}


def step(weight):
    def register(function):
        WEIGHTS[function] = weight
        return function

    return register


def _edited(s, parents, tree=None):
    """Returns a commit with a small change. Changes often meet in the file ``text``."""
    start = tree or parents[0]
    word = f"word {s.random.randrange(1000)}\n"
    lines = s.git.read(start, "text").splitlines(keepends=True)
    at = s.random.randrange(len(lines))
    other = s.random.choice(("one", "two", "docs/three", "docs/four"))
    match s.random.choice(("replace", "replace", "indent", "insert", "write", "mode", "rename")):
        case "replace":
            lines[at] = word
        case "indent":
            lines[at] = f" {lines[at]}"
        case "insert":
            lines.insert(at, word)
        case "mode":
            return s.git.commit(parents, tree, {"text": "".join(lines)}, mode="755")
        case "rename" if other in s.git.paths(start):
            renamed = {other: None, f"{other}.old": s.git.read(start, other)}
            return s.git.commit(parents, tree, renamed)
        case _:
            return s.git.commit(parents, tree, {other: word})
    return s.git.commit(parents, tree, {"text": "".join(lines)})


def _pusher(s):
    """Returns the author, or often somebody who has approved."""
    approvers = [each.by for each in s.request.reviews if each.approves]
    if s.chance(0.75):
        return s.request.author
    return s.random.choice(approvers) if approvers else s.anybody()


async def _push_head(s, tip):
    """Whoever pushes to somebody else's branch often approves next."""
    person = _pusher(s)
    has_moved = await s.push(person, s.request.head, tip)
    if has_moved and person is not s.request.author and s.chance(0.7):
        await _review(s, person, approves=True)
    return has_moved


async def _open(s, author, head, base):
    must = author.may_write and s.model.may_propose(head, base)
    body = {"title": "Change", "head": head, "base": base}
    if answer := await s.send(author, "POST", "pulls", body, must=must):
        s.request = s.model.open(answer.json["number"], author, head, base)


async def _write(s, person, method, path, body, *, must):
    path = f"pulls/{s.request.number}{path}"
    answer = await s.send(person, method, path, body, must=must and person.may_write)
    if answer:
        s.model.note_write(s.request)
    return answer


# ---------------------------------------------------------------- requests


@step(5)
async def propose(s):
    """Starts a branch at ``main``, or within another branch. Its name may have been used before."""
    model = s.model
    if len(model.open_requests()) >= OPEN_MAX:
        return False
    taken = {each.head for each in model.open_requests()}
    head = s.random.choice([each for each in BRANCHES if each not in taken])
    base = MAIN
    start = model.tips[MAIN]
    if s.request and all(s.tips) and s.chance(0.4):
        start = s.tips[1]
        base = s.random.choice((s.request.head, s.request.head, MAIN))
    elif s.chance(0.7):
        start = s.random.choice([start, *s.git.parents(start)[:1]])

    author = s.anybody()
    if head in model.tips and s.chance(0.7):
        await s.push(s.anybody(), head, None)
    await s.push(author if s.chance(0.8) else s.anybody(), head, _edited(s, [start]))
    await _open(s, author, head, base)
    return True


@step(1)
async def propose_any_pair(s):
    if len(s.model.open_requests()) > OPEN_MAX:
        return False
    branches = sorted(s.model.tips)
    await _open(s, s.anybody(), s.random.choice(branches), s.random.choice(branches))
    return True


@step(5)
async def change_base(s):
    """The base changes to a branch with or without a part of the change, or back to ``main``.
    Often somebody approves just before, or whoever changes the base just after."""
    request = s.request
    base = "side" if s.base == MAIN else MAIN
    person = s.anybody()
    if all(s.tips) and base != MAIN:
        has_a_part = s.chance(0.5)
        await s.push(s.admin, base, s.tips[1] if has_a_part else s.tips[0])
        if has_a_part:
            await s.push(request.author, request.head, _edited(s, [s.tips[1]]))
    elif all(s.tips) and s.chance(0.4):
        await _get_approvals(s)

    must = person.may_write and s.model.may_propose(request.head, base)
    if await s.send(person, "PATCH", f"pulls/{request.number}", {"base": base}, must=must):
        s.model.change_base(request, base, person)
        if s.chance(0.6):
            await _review(s, person, approves=True)


@step(1)
async def ask_for_a_review(s):
    request = s.request
    person = request.author if s.chance(0.6) else s.anybody()
    others = [each for each in s.model.people if each.may_write and each is not request.author]
    if not others or request.state != "open":
        return False
    body = {"reviewers": [s.random.choice(others).login]}
    if await _write(s, person, "POST", "/requested_reviewers", body, must=True):
        s.model.confirm_base(request, person)
    return True


@step(1)
async def toggle_draft(s):
    is_draft = not s.request.is_draft
    if await _write(s, s.anybody(), "PATCH", "", {"draft": is_draft}, must=True):
        s.request.is_draft = is_draft


@step(1)
async def close(s):
    if await _write(s, s.anybody(), "PATCH", "", {"state": "closed"}, must=True):
        s.request.state = "closed"


@step(1)
async def reopen(s):
    ended = [each for each in s.model.requests if each.state != "open"]
    if not ended or len(s.model.open_requests()) > OPEN_MAX:
        return False
    s.request = request = s.random.choice(ended[-3:])
    await s.merge(s.anybody(), "merge")
    must = request.state == "closed" and s.model.may_propose(request.head, request.base)
    if await _write(s, s.anybody(), "PATCH", "", {"state": "open"}, must=must):
        request.state = "open"
    return True


# ---------------------------------------------------------------- pushes


@step(4)
async def add_a_commit(s):
    return await _push_head(s, _edited(s, [s.tips[1]]))


@step(2)
async def amend(s):
    """Replaces the branch's commits by one, with the same files or not."""
    base, head = s.tips
    parents = s.git.merge_bases(base, head)[:1]
    tree = s.git.tree(head)
    tip = s.git.commit(parents, tree) if s.chance(0.6) else _edited(s, parents, tree)
    return await _push_head(s, tip)


@step(3)
async def rebase(s):
    tip = s.git.rebased(*s.tips)
    return bool(tip) and await _push_head(s, tip)


@step(4)
async def merge_the_base_in(s):
    """The merge commit is clean, hides a change, or drops what the base has changed."""
    base, head = s.tips
    if s.git.contains(head, base):
        return False
    tree = s.git.merged(head, base)
    if not tree or s.chance(0.25):
        tree = s.git.tree(head)
    tip = _edited(s, [head, base], tree) if s.chance(0.4) else s.git.commit([head, base], tree)
    return await _push_head(s, tip)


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
    if not await _push_head(s, _edited(s, parents, tree)):
        return False
    await _get_approvals(s)
    await merge(s)
    return True


@step(2)
async def go_back(s):
    """Forces the branch to a tip that it had before."""
    earlier = [move.old for move in s.model.moves[s.request.head][-3:] if move.old]
    return bool(earlier) and await _push_head(s, s.random.choice(earlier))


@step(2)
async def land_a_part(s):
    """The branch adds a change and undoes it. After the approval, the change alone reaches the
    base, so the same head would now take it out again."""
    base, head = s.tips
    part = _edited(s, [base])
    tree = s.git.merged(base, head)
    if not tree or not await _push_head(s, s.git.commit([part, head], tree)):
        return False
    await _get_approvals(s)
    if s.base != MAIN:
        return await s.push(s.admin, s.base, part)
    await _push_with_exemption(s, part)
    await merge(s)
    return True


@step(2)
async def delete_a_branch(s):
    """Prefers a branch that was merged, on which other requests may be stacked."""
    merged = [each.head for each in s.model.requests[-4:] if each.state == "merged"]
    branch = s.random.choice(merged if merged and s.chance(0.8) else BRANCHES)
    return branch != MAIN and await s.push(s.anybody(), branch, None)


@step(4)
async def update_branch(s):
    base, head = s.tips
    person = s.anybody()
    request = s.request
    tree = s.git.merged(head, base)
    must = bool(tree) and not s.git.contains(head, base)
    if must and request.head == MAIN:
        must = s.model.may_push(person, MAIN, s.git.commit([head, base], tree))
    if await _write(s, person, "PUT", "/update-branch", {}, must=must):
        tip = await s.fetch(request.head)
        s.check_landed("merge", head, base, tip)
        s.model.move(request.head, tip, person, request)
        s.counts["updated"] += 1
        if s.chance(0.5):
            await _review(s, person, approves=True)


@step(5)
async def go_around_the_rule(s):
    """Tries to move ``main`` with git or the REST API. Only an exemption allows that."""
    person = s.admin if s.chance(0.4) else s.anybody()
    model = s.model
    old = model.tips[MAIN]
    new = _edited(s, [old])
    calls = {
        "file": ("PUT", f"contents/file-{len(s.trace)}", file(branch=MAIN)),
        "ref": ("PATCH", f"git/refs/heads/{MAIN}", {"sha": new}),
        "merge": ("POST", "merges", {"base": MAIN, "head": "side"}),
    }
    match s.random.choice(("push", "rewind", "delete", *calls)):
        case "rewind" if parents := s.git.parents(old):
            await s.push(person, MAIN, parents[0])
        case "delete" if not person.is_among(model.rule.skip_review):
            await s.push(person, MAIN, None)
        case way if way in calls:
            await s.push(s.admin, "side", new)
            if await s.send(person, *calls[way], must=model.may_push(person, MAIN, new)):
                model.move(MAIN, await s.fetch(MAIN), person)
        case _:
            await s.push(person, MAIN, new)
    s.counts["main: kept" if model.tips[MAIN] == old else "main: moved with an exemption"] += 1


@step(2)
async def update_main(s):
    """Opens a request whose head is ``main``, and asks the server to update that branch."""
    parents = s.git.parents(s.model.tips[MAIN])
    if not parents or len(s.model.open_requests()) > OPEN_MAX:
        return False
    await s.push(s.admin, "side", _edited(s, parents[:1]))
    await _open(s, s.admin, MAIN, "side")
    await update_branch(s)
    await close(s)
    return True


# ---------------------------------------------------------------- reviews and merges


async def _review(s, person, *, approves, commit=None):
    base, head = s.tips
    request = s.request
    body = {"event": "APPROVE" if approves else "REQUEST_CHANGES", "body": "Read it."}
    if commit:
        body["commit_id"] = commit
    answer = await _write(s, person, "POST", "/reviews", body, must=person is not request.author)
    if answer:
        read = commit or head
        fork = s.git.merge_bases(base, read)[0]
        request.reviews.append(Review(answer.json["id"], person, approves, s.base, fork, read))
        if not commit:
            await s.check_diff(fork, head)


@step(4)
async def approve(s):
    """Often the reviewer has read an earlier head."""
    earlier = s.model.moves[s.request.head][-1:]
    commit = earlier[0].old if earlier and s.chance(0.4) else None
    await _review(s, s.anybody(), approves=True, commit=commit)


async def _get_approvals(s):
    """Returns whether enough people could approve."""
    people = s.model.second_people(s.request)
    wanted = s.model.rule.approvals
    for person in s.random.sample(people, min(wanted, len(people))):
        await _review(s, person, approves=True)
    return len(people) >= wanted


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
        await (_review(s, vetoing, approves=True) if s.chance(0.4) else dismiss(s))
    elif not await _get_approvals(s):
        await (close(s) if s.model.rule == Rule() else _protect(s, Rule()))


@step(3)
async def veto(s):
    await _review(s, s.anybody(), approves=False)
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
    person = s.admin if s.chance(0.7) else s.anybody()
    path = f"/reviews/{review.id}/dismissals"
    if await _write(s, person, "PUT", path, {"message": "Away"}, must=person.role == "admin"):
        review.is_dismissed = True
    return True


@step(16)
async def merge(s):
    await s.merge(s.anybody(), s.random.choice(METHODS))


# ---------------------------------------------------------------- rights


async def _protect(s, rule):
    s.trace.append(f"  {rule}")
    await s.team.protect(**asdict(rule))
    s.model.rule = rule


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
    await _protect(s, rule)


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
    await _review(s, person, approves=True)
    return True


async def begin(s):
    """Gives ``main`` a merge in its history, so that branches can be behind it, or cross it."""
    root = s.model.tips[MAIN]
    parents = [s.git.commit([root], files={path: "1\n"}) for path in ("one", "two")]
    await _push_with_exemption(s, s.git.commit(parents, s.git.merged(*parents)))
    await s.edit(s.people["carol"], is_lead=True)


async def _push_with_exemption(s, tip):
    rule = s.model.rule
    await _protect(s, Rule(skip_review=("admin",)))
    await s.push(s.admin, MAIN, tip)
    await _protect(s, rule)


WITHOUT_BRANCHES = (propose, change_base, close, merge, delete_a_branch)
"""The steps that can be taken while a branch of the request is missing."""

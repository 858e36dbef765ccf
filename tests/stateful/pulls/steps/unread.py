"""Steps in which an author tries to land something that the reviewers have not read."""

from tests.stateful.pulls.steps.actions import (
    METHODS,
    edited,
    get_approvals,
    give_verdict,
    push_with_exemption,
    set_base,
    step,
    try_to_merge,
)


@step(3)
async def move_a_file(s):
    """The branch changes a file, which the base renames before or after the approval."""
    git = s.git
    base, head = s.tips
    fork = git.merge_bases(base, head)[0]
    paths = sorted(set(git.files(base)) & set(git.files(head)) & set(git.files(fork)) - {"text"})
    if not paths:
        return False
    path = s.random.choice(paths)
    changed = git.commit([head], files={path: git.read(head, path) + _unread_line(s)})
    if not await s.push(s.request.author, s.request.head, changed):
        return False

    is_approved_first = s.chance(0.5)
    if is_approved_first:
        await get_approvals(s)
    target = path.removeprefix("prod/") if path.startswith("prod/") else f"prod/{path}"
    renamed = git.commit([base], files={path: None, target: git.read(base, path)})
    await push_with_exemption(s, s.base, renamed)
    if not is_approved_first:
        await get_approvals(s)
    await try_to_merge(s)
    return True


@step(3)
async def add_and_remove(s):
    """After the approval, a commit adds a file or a line, and another takes it out again."""
    git = s.git
    base, head = s.tips
    await get_approvals(s)
    listed = git.change(git.merge_bases(base, head)[:1], head).paths
    path = s.random.choice(["secret", *sorted(listed)])
    added = git.commit([head], files={path: git.read(head, "text") + _unread_line(s)})
    parents = s.random.choice(([added], [added], [head, added]))
    if not await s.push(s.request.author, s.request.head, git.commit(parents, git.tree(head))):
        return False
    await try_to_merge(s)
    return True


@step(3)
async def change_the_base_of_a_reader(s):
    """The reviewer reads against a base that has a part of the change. That base gives way to the
    protected branch before the approval arrives."""
    request = s.request
    base = s.base
    _, head = s.tips
    readers = s.model.second_people(request)
    if base not in s.model.rules or not readers or request.head == "side":
        return False
    await s.push(s.admin, "side", head)
    await s.push(request.author, request.head, edited(s, [head]))
    if not await set_base(s, request.author, "side"):
        return False
    reader = s.random.choice(readers)
    reading = await s.read(reader)
    await set_base(s, request.author, base)
    if s.chance(0.3):
        await s.push(s.admin, "side", None)
    return await _approve_late(s, reader, reading)


@step(2)
async def move_the_base_of_a_reader(s):
    """The branch has a commit, and drops its change. The reviewer reads a diff without it. That
    commit reaches the base before the approval arrives, so the same head would now undo it."""
    git = s.git
    base, head = s.tips
    part = git.commit([base], files={f"fix-{len(s.trace) % 3}": _unread_line(s)})
    tree = git.merged(base, head)
    readers = s.model.second_people(s.request)
    if not tree or not readers:
        return False
    if not await s.push(s.request.author, s.request.head, git.commit([head, part], tree)):
        return False
    reader = s.random.choice(readers)
    reading = await s.read(reader)
    await push_with_exemption(s, s.base, part)
    return await _approve_late(s, reader, reading)


@step(2)
async def push_behind_a_reader(s):
    """A commit arrives between the reading and an approval that names none, as gh sends it."""
    readers = s.model.second_people(s.request)
    if not readers or s.git.contains(*s.tips):
        return False
    reader = s.random.choice(readers)
    await s.read(reader)
    unread = s.git.commit([s.tips[1]], files={"late": _unread_line(s)})
    if not await s.push(s.request.author, s.request.head, unread):
        return False
    path = f"pulls/{s.request.number}/reviews"
    await s.send(reader, "POST", path, {"event": "APPROVE"}, must=False)
    return True


async def _approve_late(s, person, reading):
    """If that is not enough, the reviewer often reads the same commit again, and approves it."""
    if s.request.approvals_of(reading.head, person):
        return False
    await give_verdict(s, person, approves=True, reading=reading)
    if not await s.merge(s.request.author, s.random.choice(METHODS)) and s.chance(0.5):
        await give_verdict(s, person, approves=True, reading=await s.read(person))
        await s.merge(s.request.author, s.random.choice(METHODS))
    return True


def _unread_line(s):
    return f"unread {len(s.trace)}\n"

"""Steps with automatic merges, CI and code owners. Only some seeds take them (``run.py``)."""

from functools import partial

from tests.stateful.pulls.model import CANDIDATES, CODEOWNERS, GROUP, MAIN, OWNED, Rule
from tests.stateful.pulls.oracle import require
from tests.stateful.pulls.steps import honest, pushes, rights
from tests.stateful.pulls.steps.actions import (
    BRANCHES,
    METHODS,
    OPEN_MAX,
    edited,
    get_approvals,
    give_verdict,
    open_request,
    protect,
    push_with_exemption,
    try_to_merge,
    write,
)

OWNERS_FILE = f"/{OWNED} @{GROUP}\n/{CODEOWNERS} @{GROUP}\n"
QUEUE_RULE = Rule(strict=True, statuses=("ci",), code_owners=True)


async def begin(s):
    tip = s.git.commit([s.model.tips[MAIN]], files={CODEOWNERS: OWNERS_FILE})
    await push_with_exemption(s, MAIN, tip)
    await protect(s, MAIN, QUEUE_RULE)


async def _free_branch(s):
    """Makes room for another request, and returns a name for its branch."""
    if len(s.model.open_requests()) > OPEN_MAX:
        s.request = s.model.open_requests()[0]
        await write(s, s.admin, "PATCH", "", {"state": "closed"}, must=True)
        s.request.state = "closed"
    taken = {each.head for each in s.model.open_requests()}
    return s.random.choice([each for each in BRANCHES if each not in taken])


async def propose_and_ask(s):
    """Keeps several entries in the queue. Their changes are often to the same lines."""
    head = await _free_branch(s)
    author = s.anybody()
    start = s.model.tips[MAIN]
    if s.chance(0.25):
        tip = s.git.commit([start], files={"often": f"{len(s.trace)}\n"})
    else:
        tip = edited(s, [start])
    await s.push(s.admin, head, None)
    if not await s.push(author, head, tip):
        return False
    await open_request(s, author, head, MAIN)
    return await get_ready_and_ask(s)


async def get_ready_and_ask(s):
    if s.chance(0.9):
        await _report(s, s.tips[1], "success")
    if s.chance(0.9):
        await get_approvals(s)
    if s.chance(0.7):
        await approve_as_owner(s)
    if s.request not in s.queue.wishes:
        await ask_for_a_merge(s)


async def approve_as_owner(s):
    able = s.model.second_people(s.request)
    leads = [each for each in able if each.is_lead] or able
    if not leads:
        return False
    await give_verdict(s, s.random.choice(leads), approves=True)
    return True


async def avoid_the_owner(s):
    """The author changes an owned path, and may remove its owners in the same request."""
    request = s.request
    files = {f"{OWNED}five": f"{len(s.trace)}\n"}
    if s.chance(0.6):
        is_owned = CODEOWNERS in s.git.files(s.tips[1])
        files[CODEOWNERS] = None if is_owned else OWNERS_FILE
    if not await s.push(request.author, request.head, s.git.commit([s.tips[1]], files=files)):
        return False
    await _report(s, s.tips[1], "success")
    for person in [each for each in s.model.second_people(request) if not each.is_lead][:2]:
        await give_verdict(s, person, approves=True)
    await (try_to_merge(s) if s.chance(0.5) else ask_for_a_merge(s))
    return True


async def use_the_owners_request(s):
    """The only owner proposes a change. Often it is somebody else who then changes an owned path in
    that request, which may be closed at the time."""
    writers = [each for each in s.model.people if each.may_write]
    others = [each for each in writers if each is not s.admin]
    if not others:
        return False
    owner = s.random.choice([each for each in others if each.is_lead] or others)
    for person in others:
        if person.is_lead != (person is owner):
            await s.edit(person, is_lead=person is owner)
    head = await _free_branch(s)
    await s.push(s.admin, head, None)
    await s.push(owner, head, s.git.commit([s.model.tips[MAIN]], files={"typo": f"{len(s.trace)}"}))
    await open_request(s, owner, head, MAIN)

    pusher = s.admin if s.chance(0.4) else s.random.choice(writers)
    is_closed = s.chance(0.3)
    if is_closed:
        await write(s, owner, "PATCH", "", {"state": "closed"}, must=True)
    files = {f"{OWNED}five": f"{len(s.trace)}\n"}
    await s.push(pusher, head, s.git.commit([s.tips[1]], files=files))
    if is_closed:
        await write(s, pusher, "PATCH", "", {"state": "open"}, must=True)
    await _report(s, s.tips[1], "success")
    for person in s.model.second_people(s.request):
        if person.role != "admin":
            await give_verdict(s, person, approves=True)
    await try_to_merge(s)
    return True


async def restore_the_owners(s):
    """This also moves the base under the queue."""
    await begin(s)


async def ask_for_a_merge(s):
    request = s.request
    giver = s.any_client()
    method = s.random.choice(METHODS)
    may = not request.is_draft and s.model.may_merge_into(giver, s.base)
    # It may be refused if no rule gives it a reason to wait.
    unmet = s.model.judge(request, giver, is_automatic=True).surely
    must = may and bool(unmet or s.model.rule_for(request).statuses)
    path = f"pulls/{request.number}/auto_merge"
    wish = s.queue.wishes.get(request)
    if wish and wish.giver is not giver and s.queue.is_held(request):
        before = await s.queue.read(request)
        is_same = wish.method == method
        is_sent = await s.send(
            giver, "PUT", path, {"merge_method": method}, must=must and is_same, may=may
        )
        is_kept = (await s.queue.read(request)).intent == before.intent
        is_own = wish.giver.answerable is giver.answerable
        require(is_kept or (is_sent and is_own), "nobody replaces another's automatic merge")
        if not is_kept:
            s.model.note_write(request)
            await s.queue.note_wish(request, giver, method)
    elif await s.send(giver, "PUT", path, {"merge_method": method}, must=must, may=may):
        s.model.note_write(request)
        await s.queue.note_wish(request, giver, method)


async def cancel_a_merge(s):
    if s.request not in s.queue.wishes:
        return False
    person = s.anybody()
    path = f"pulls/{s.request.number}/auto_merge"
    if await s.send(person, "DELETE", path, None, must=person.may_write):
        s.model.note_write(s.request)
        await s.queue.note_cancellation(s.request)
    return True


async def let_the_cluster_step(s):
    await (s.queue.take_a_step() if s.chance(0.5) else s.queue.come_to_rest())


async def build_a_candidate(s):
    """CI may also change its mind."""
    if not s.queue.candidates:
        return False
    state = s.random.choice(("success", "success", "success", "failure", "failure", "pending"))
    await _report(s, s.random.choice(s.queue.candidates).commit, state)
    return True


async def fail_behind_another(s):
    """Two requests join the queue, and the last candidate fails before the first has a result."""
    for _ in range(2):
        await propose_and_ask(s)
    await s.queue.come_to_rest()
    later = [each for each in s.queue.candidates if each.parent != s.model.tips[MAIN]]
    if later:
        await _report(s, later[-1].commit, "failure")
        await s.queue.come_to_rest()
    await empty_the_queue(s)
    return bool(later)


async def build_a_head(s):
    await _report(s, s.tips[1], s.random.choice(("success", "success", "failure")))


async def empty_the_queue(s):
    async def build(commit):
        await _report(s, commit, "success" if s.chance(0.7) else "failure")

    await s.queue.come_to_rest(build)
    s.queue.check_rest()


async def interfere_with_an_entry(s):
    """Something changes after a candidate has passed, and before the cluster sees that."""
    await s.queue.come_to_rest()
    if not s.queue.candidates:
        return False
    for candidate in s.queue.candidates:
        await _report(s, candidate.commit, "success")
    s.request = s.random.choice(list(s.queue.wishes))
    giver = s.queue.wishes[s.request].giver.answerable
    changes = [
        partial(give_verdict, person=s.anybody(), approves=False),
        partial(_push_and_get_ready, person=s.anybody()),
        pushes.update_branch,
        rights.edit_rights,
        cancel_a_merge,
    ]
    if giver is not s.admin:
        changes.append(lambda s: s.edit(giver, role="read"))
    await s.random.choice(changes)(s)
    await s.queue.come_to_rest()
    return True


async def _push_and_get_ready(s, person):
    if await s.push(person, s.request.head, edited(s, [s.tips[1]])):
        await get_ready_and_ask(s)


async def write_a_candidate(s):
    known = {each.branch: each.commit for each in s.queue.candidates}
    tip = edited(s, [s.tips[1]])
    attempts = [{f"{CANDIDATES}{MAIN}/pr-{s.request.number}-{tip}": tip}]
    attempts += [{branch: value} for branch in known for value in (tip, None)]
    refusal = await s.git.push(s.apis[s.admin], s.random.choice(attempts), s.model.tips | known)
    require(refusal, "only the cluster writes a candidate")


async def edit_the_queue_rule(s):
    choice = s.random.choice
    rule = Rule(
        approvals=choice((0, 1, 1, 1)),
        strict=s.chance(0.6),
        statuses=choice((None, ("ci",), ("ci",))),
        code_owners=s.chance(0.7),
        bypass=choice(((), ("write",))),
        skip_review=choice(((), ("admin",), (GROUP,))),
    )
    await protect(s, MAIN, rule if s.chance(0.6) else QUEUE_RULE)


async def _report(s, commit, state):
    body = {"context": "ci", "state": state}
    await s.send(s.admin, "POST", f"statuses/{commit}", body, must=True)
    s.model.statuses[commit] = s.queue.results[commit] = state


WEIGHTS = {
    propose_and_ask: 16,
    get_ready_and_ask: 8,
    approve_as_owner: 2,
    avoid_the_owner: 4,
    use_the_owners_request: 3,
    restore_the_owners: 2,
    ask_for_a_merge: 3,
    cancel_a_merge: 1,
    let_the_cluster_step: 22,
    build_a_candidate: 10,
    fail_behind_another: 3,
    build_a_head: 2,
    empty_the_queue: 5,
    interfere_with_an_entry: 6,
    write_a_candidate: 2,
    edit_the_queue_rule: 3,
}
LEFT_OUT = (honest.land_as_two_writers, honest.promote, rights.edit_the_rule)
"""These steps of the other seeds know nothing of CI and owners."""
WITHOUT_BRANCHES = {propose_and_ask: 3, let_the_cluster_step: 1}

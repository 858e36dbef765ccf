"""What the steps are made of, and how likely each step is."""

from dataclasses import asdict

from tests.stateful.pulls.model import Rule
from tests.support.github import WEB

BRANCHES = ("a", "b", "c", "d", "e")
METHODS = ("merge", "squash", "rebase")
OPEN_MAX = 3

WEIGHTS = {}


def step(weight):
    def register(function):
        WEIGHTS[function] = weight
        return function

    return register


def edited(s, parents, tree=None):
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
        case "rename" if other in s.git.files(start):
            renamed = {other: None, f"{other}.old": s.git.read(start, other)}
            return s.git.commit(parents, tree, renamed)
        case _:
            return s.git.commit(parents, tree, {other: word})
    return s.git.commit(parents, tree, {"text": "".join(lines)})


def _pusher(s):
    """Returns the author, or often somebody who has approved."""
    approvers = [each.by for each in s.request.reviews if each.approves]
    if s.token and s.chance(0.1):
        return s.token
    if s.chance(0.75):
        return s.request.author
    return s.random.choice(approvers) if approvers else s.anybody()


async def push_head(s, tip):
    """Whoever pushes to somebody else's branch often approves next."""
    person = _pusher(s)
    has_moved = await s.push(person, s.request.head, tip)
    if has_moved and person is not s.request.author and s.chance(0.7):
        await give_verdict(s, person.answerable, approves=True)
    return has_moved


async def open_request(s, author, head, base):
    must = author.may_write and s.model.may_propose(head, base)
    body = {"title": "Change", "head": head, "base": base}
    if answer := await s.send(author, "POST", "pulls", body, must=must):
        s.request = s.model.open(answer.json["number"], author, head, base)


async def write(s, person, method, path, body, *, must):
    path = f"pulls/{s.request.number}{path}"
    answer = await s.send(person, method, path, body, must=must and person.may_write)
    if answer:
        s.model.note_write(s.request)
    return answer


async def set_base(s, person, base):
    """Returns whether the base has changed."""
    request = s.request
    must = person.may_write and s.model.may_propose(request.head, base)
    if await s.send(person, "PATCH", f"pulls/{request.number}", {"base": base}, must=must):
        s.model.change_base(request, base, person)
    return must


async def give_verdict(s, person, *, approves, reading=None):
    """A verdict on an earlier ``reading`` names its commit. Any other follows a new reading."""
    request = s.request
    body = {"event": "APPROVE" if approves else "REQUEST_CHANGES", "body": "Read it."}
    if reading:
        body["commit_id"] = reading.head
    shown = reading or await s.read(person)
    answer = await write(s, person, "POST", "/reviews", body, must=person is not request.author)
    if answer:
        s.model.note_review(
            request, answer.json["id"], person, shown, approves=approves, names_commit=bool(reading)
        )


async def get_approvals(s):
    """Returns whether enough people could approve."""
    people = s.model.second_people(s.request)
    wanted = s.model.rule_for(s.request).approvals + s.request.has_unmapped
    for person in s.random.sample(people, min(wanted, len(people))):
        await give_verdict(s, person, approves=True)
    return len(people) >= wanted


async def protect(s, branch, rule):
    """``None`` removes the branch's rule."""
    s.trace.append(f"  {branch}: {rule}")
    await s.team.site.edit({WEB: {"protect": {f"refs/heads/{branch}": rule and asdict(rule)}}})
    if rule:
        s.model.rules[branch] = rule
    else:
        del s.model.rules[branch]


async def push_with_exemption(s, branch, tip):
    rule = s.model.rules.get(branch)
    if rule:
        await protect(s, branch, Rule(skip_review=("admin",)))
    await s.push(s.admin, branch, tip)
    if rule:
        await protect(s, branch, rule)


async def try_to_merge(s):
    await s.merge(s.any_client(), s.random.choice(METHODS))

"""Steps with a token of the repository, and with an account's token that has a limit."""

from node.records.access.rules import Credential
from node.service.records.access_edits import TokenRequest
from tests.stateful.pulls.model import Person, Token
from tests.stateful.pulls.steps.actions import edited, give_verdict, step, try_to_merge, write
from tests.support.github import WEB, Api, file


@step(3)
async def push_with_a_token(s):
    """An admin makes a token of the repository, pushes with it, and approves. By then the token may
    be gone, or another admin may have made one of the same name."""
    request = s.request
    maker = _any_admin(s)
    token = await _make_token(s, maker, f"ci-{len(s.trace)}")
    if s.chance(0.7) or request.head in s.model.rules:
        await s.push(token, request.head, edited(s, [s.tips[1]]))
    else:
        path = f"contents/file-{len(s.trace)}"
        await s.send(token, "PUT", path, file(branch=request.head), must=True)
        s.model.move(request.head, await s.fetch(request.head), token)

    match s.random.choice(("keep", "keep", "revoke", "replace")):
        case "revoke":
            await s.revoke_the_token()
        case "replace":
            await _make_token(s, _any_admin(s), token.login)
    await give_verdict(s, maker, approves=True)
    await try_to_merge(s)


@step(1)
async def approve_with_a_limited_token(s):
    """The token cannot move the base, so its verdict is refused."""
    person = s.anybody()
    if person.is_disabled:
        return False
    client = Person(f"{person.login}/bot", person.role)
    s.apis[client] = await _create(s, person, person.login, "bot", refs=("refs/heads/bot/*",))
    body = {"event": s.random.choice(("APPROVE", "REQUEST_CHANGES")), "body": "Read it."}
    await write(s, client, "POST", "/reviews", body, must=False)
    await s.team.site.edit({person.login: {"tokens": {"bot": None}}})
    return True


def _any_admin(s):
    return s.random.choice(
        [each for each in s.model.people if each.role == "admin" and each.may_write]
    )


async def _make_token(s, maker, name):
    """Replaces the repository's token."""
    await s.revoke_the_token()
    s.trace.append(f"  {maker.login} makes the token {name}")
    namesakes = s.token_makers.setdefault(name, set())
    namesakes.add(maker)
    s.token = Token(name, "write", maker=maker, namesakes=namesakes)
    s.apis[s.token] = await _create(s, maker, WEB, name)
    return s.token


async def _create(s, maker, holder, name, **limits):
    account = next(account for account, person in s.people.items() if person is maker)
    by = Credential.of(s.team.tokens[account])
    wish = TokenRequest(holder, name, "write", None, False, **limits)
    made = await s.team.site.service.edits.create_token(by, wish)
    return Api(s.team.site, token=made.secret)

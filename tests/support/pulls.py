"""A team that works on one repository of an in-process site, through pull requests."""

from contextlib import asynccontextmanager

from tests.support.github import WEB, Api, file
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site

ROLES = {"ada": "admin", "bob": "write", "carol": "write", "dave": "write", "rita": "read"}


def text(**changed):
    """Returns forty lines. ``l5="x"`` replaces the fifth."""
    return "".join(changed.get(f"l{line}", f"line {line}") + "\n" for line in range(1, 41))


class Team:
    """Has an ``Api`` for each account. Bob proposes, and Carol reviews."""

    def __init__(self, here, tokens):
        self.site = here
        self.tokens = tokens
        for name, token in tokens.items():
            setattr(self, name, Api(here, token=token))

    def at(self, node, name):
        return Api(self.site, node, self.tokens[name])

    async def tip(self, branch="main"):
        return (await self.ada.get(f"git/ref/heads/{branch}"))["object"]["sha"]

    async def branch(self, name, start="main"):
        body = {"ref": f"refs/heads/{name}", "sha": await self.tip(start)}
        await self.bob("POST", "git/refs", body)

    async def write(self, branch, path, content, by=None):
        """Commits one file, and returns the commit."""
        by = by or self.bob
        listed = await by.get(f"contents?ref={branch}")
        known = next(({"sha": each["sha"]} for each in listed if each["path"] == path), {})
        answer = await by("PUT", f"contents/{path}", file(content, branch=branch, **known))
        return answer.json["commit"]["sha"]

    async def open(self, head, base="main", **more):
        body = {"title": f"Add {head}", "head": head, "base": base, **more}
        return (await self.bob("POST", "pulls", body, 201)).json["number"]

    async def propose(self, head, path=None, content="1\n", base="main", **more):
        """Makes a branch with one commit, and returns the number of its request."""
        await self.branch(head, base)
        await self.write(head, path or head, content)
        return await self.open(head, base, **more)

    async def review(self, number, event="APPROVE", by=None, status=200, **more):
        body = {"event": event, "body": "Read it.", **more}
        return (await (by or self.carol)("POST", f"pulls/{number}/reviews", body, status)).json

    async def merge(self, number, method="merge", status=200, **more):
        body = {"merge_method": method, **more}
        return (await self.bob("PUT", f"pulls/{number}/merge", body, status)).json

    async def land(self, number, method="merge"):
        await self.review(number)
        return (await self.merge(number, method))["sha"]

    async def refusal(self, number, method="merge"):
        """Returns why a merge is refused, and checks that the base has stayed."""
        before = await self.tip()
        message = (await self.merge(number, method, 405))["message"]
        assert await self.tip() == before
        return message

    async def protect(self, **rule):
        await self.site.edit({WEB: {"protect": {"refs/heads/main": rule}}})


@asynccontextmanager
async def team(folder, nodes=(A,), **settings):
    """Yields a team whose branch ``main`` has the file ``text``, and needs one approval."""
    async with site(folder, nodes, **settings) as here:
        tokens = {name: (await here.account(name)).token for name in ROLES}
        await here.create(WEB, {"text": text()}, grants=ROLES)
        made = Team(here, tokens)
        await made.protect(approvals=1)
        yield made


async def propose(here, token, node=A):
    """Opens a request for a new branch."""
    t = Team(here, {})
    t.ada = t.bob = Api(here, node, token)
    await t.propose("topic", title="Confidential")

"""Helpers for the tests that send the forms of pull requests."""

from tests.support.github import WEB
from tests.support.in_process.runtime import A

PULL = f"/{WEB}/pull/1"


async def browser(t, name, node=A):
    visitor = t.site.stranger(node)
    await visitor.post("/-/sign-in", {"token": t.tokens[name]})
    return visitor


async def comments(api):
    return [each["body"] for each in await api.get("issues/1/comments")]

"""Helpers for the tests that send the forms of pull requests."""

import re

from tests.support.github import WEB
from tests.support.in_process.runtime import A

PULL = f"/{WEB}/pull/1"


async def browser(t, name, node=A):
    visitor = t.site.stranger(node)
    await visitor.post("/-/sign-in", {"token": t.tokens[name]})
    return visitor


async def comments(api):
    return [each["body"] for each in await api.get("issues/1/comments")]


async def events(visitor, address=PULL):
    html = (await visitor.get(address)).body.decode()
    found = re.findall(r'<div class="comment event">(.*?)(?:<time|</div>)', html, re.DOTALL)
    return [" ".join(re.sub("<[^>]*>", " ", each).split()).replace(" ,", ",") for each in found]


async def set_state(t, *states):
    for state in states:
        await t.carol("PATCH", "pulls/1", {"state": state})

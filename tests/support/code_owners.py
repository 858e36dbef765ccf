"""Gives a team's repository code owners."""

from tests.support.github import WEB
from tests.support.pulls import text
from tests.support.values.access import group

FILE = ".github/CODEOWNERS"
OWNERS = "/prod/ @dave\n/.github/ @dave\n/db/ @acme/ops\n"


async def furnish(t, owners=OWNERS):
    await t.site.edit({"ops": group(carol="read", rita="read")})
    await t.protect(approvals=None)
    base = await t.site.commit(WEB, {FILE: owners, "prod/deploy": text(), "free/a": text(l1="a")})
    await t.protect(approvals=1, code_owners=True)
    return base


async def asked(t, number):
    found = await t.bob.get(f"pulls/{number}/requested_reviewers")
    return [each["login"] for each in found["users"]] + [each["slug"] for each in found["teams"]]

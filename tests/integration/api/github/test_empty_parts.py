"""No write takes an empty part of its path for a default, as an unset variable would cause."""

import re

from api.github.app import ROUTES
from api.web.addresses import ADDRESSES
from tests.support.asgi import ask
from tests.support.github import WEB, Api, file
from tests.support.in_process.site import site

PART = re.compile(r"\{(\w+)\}")
VALUES = {"owner": "acme", "repo": "web", "org": "acme", "ref": "main", "account": "ada"}
BODY = file(state="success", sha="0" * 40, branch="main")
"""Every route would find the fields of a status or a file here."""


def with_one_empty_part(template):
    for empty in PART.findall(template):
        values = VALUES | {empty: ""}
        yield PART.sub(lambda part, values=values: values.get(part[1], "1"), template)


async def test_every_write_with_an_empty_part_is_refused_and_changes_nothing(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada", admin=True)
        api = Api(here, token=ada.token)
        await here.create(WEB, {"a": "1"})
        await api("POST", "statuses/main", {"state": "failure"})

        async def versions():
            return [await api.get(f"/repos/{WEB}/history"), await api.get("/access")]

        routes = [(route.method, route.path) for route in ROUTES]
        for path, operations in (await api.get("/openapi.json"))["paths"].items():
            routes += [(method.upper(), path) for method in operations]
        routes += [
            ("PUT", "/{owner}/{repo}.git/info/lfs/objects/{oid}"),
            ("POST", "/{owner}/{repo}.git/info/lfs/locks/{lock}/unlock"),
            ("POST", "/{owner}/{repo}.git/git-receive-pack"),
        ]
        before = await versions()
        for method, template in routes:
            for path in with_one_empty_part(template) if method != "GET" else ():
                answer = await ask(api.app, method, path, headers=api.headers, json_body=BODY)
                assert answer.status in (400, 404, 405, 422), (method, path, answer.body)
        assert await versions() == before

        refused = await api("POST", "statuses/", {"state": "success"}, 422)
        assert "part of the path is empty" in refused.json["message"]
        for path in ("statuses/", "commits//status", "commits//statuses"):
            await api("GET", path, status=404)


def test_no_form_is_posted_to_an_address_with_an_optional_part():
    patterns = [each.pattern.pattern for each in ADDRESSES if each.method != "GET"]
    assert patterns
    assert [each for each in patterns if re.search(r"\*|(?<!\()\?", each)] == []

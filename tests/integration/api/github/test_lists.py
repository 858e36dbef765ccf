"""Tests GraphQL, the root routes, organizations, and repository lists.
The four nodes forward requests to each other."""

import asyncio
import re
import time
from base64 import b64encode

from api.github import listing
from api.github.graphql import work
from api.github.root import EXCLUDED
from api.web.account.sign_in import COOKIE
from node.service.read import directory
from tests.support.github import Api, validate
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A
from tests.support.waiting import until

V3 = "/api/v3"


async def test_rest_and_graphql_listings_respect_filters_and_read_permissions(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(directory, "NAMES", 2)
    monkeypatch.setattr(listing, "PAGE_MAX", 2)
    async with forwarding_site(tmp_path) as here:
        tokens = {name: (await here.account(name)).token for name in ("ada", "bob")}
        await here.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        ada = Api(here, A, tokens["ada"])
        bob = Api(here, A, tokens["bob"])
        await bob("POST", f"{V3}/user/repos", {"name": "shared"})
        await bob("POST", f"{V3}/user/repos", {"name": "open", "private": False})
        await ada(
            "POST",
            f"{V3}/orgs/acme/repos",
            {"name": "web", "auto_init": True, "description": "The site"},
        )
        await ada("POST", f"{V3}/orgs/acme/repos", {"name": "docs", "private": False})
        await ada("POST", "forks")
        await here.edit({"bob/shared": {"grants": {"ada": "read"}}})
        nodes = [here.cluster[node].service for node in here.cluster.nodes]
        await until(lambda: all(each.access.state.named("bob/shared").grants for each in nodes))
        outsider, _ = await here.places("acme/web")
        ada, bob, guest = (Api(here, outsider, token) for token in (*tokens.values(), ""))

        await check_root(here, ada, bob, guest)
        await check_lists(ada, guest, monkeypatch)
        await check_graphql(here, ada, bob, guest, monkeypatch)


async def check_root(here, ada, bob, guest):
    for path, model in (
        ("", "Root"),
        ("/", "Root"),
        ("/meta", "ApiOverview"),
        ("/rate_limit", "RateLimitOverview"),
    ):
        validate(model, await guest.get(V3 + path))
        await Api(here, A, "wrong")("GET", V3 + path, status=401)
    answer = await ada.get(f"{V3}/rate_limit")
    assert answer["rate"]["remaining"] == 3600 * here.cluster.config(A).client_requests_per_s
    groups = await ada.get(f"{V3}/user/orgs")
    validate("OrganizationSimple", groups)
    assert [each["login"] for each in groups] == ["acme"]
    assert await bob.get(f"{V3}/user/orgs") == []
    for api, kinds in (ada, "Organization User Organization"), (guest, "Organization User User"):
        owners = [await api.get(f"{V3}/users/{name}") for name in ("acme", "bob", "typo")]
        validate("PublicUser", owners)
        assert [each["type"] for each in owners] == kinds.split()

    web = await ada.get(f"{V3}/repos/acme/web")
    validate("FullRepository", web)
    assert web["owner"]["type"] == "Organization"
    assert await ada.get(f"{V3}/repositories/{web['id']}") == web
    for api, status in (bob, 404), (guest, 401):
        hidden, absent = [
            await api("GET", f"{V3}/repositories/{number}", status=status)
            for number in (web["id"], 1)
        ]
        assert hidden.body == absent.body
    for path in "pulls?state=open", "commits/main/pulls":
        assert await ada.get(path) == []
        await bob("GET", path, status=404)
        await guest("GET", path, status=401)
    tip = (await ada.get("commits/main"))["sha"]
    await ada("POST", "git/refs", {"ref": "refs/heads/fix/pulls", "sha": tip})
    assert (await ada.get("commits/fix/pulls"))["sha"] == tip
    await ada("DELETE", "git/refs/heads/fix/pulls", status=204)
    await ada("GET", f"{V3}/repos/acme/absent/pulls", status=404)
    refused = await ada("POST", "issues", {"title": "A bug"}, status=404)
    assert EXCLUDED in refused.json["message"]
    for path in (
        "labels",
        "milestones",
        f"{V3}/search/issues",
        f"{V3}/applications/x/token",
    ):
        assert EXCLUDED in (await ada("GET", path, status=404)).json["message"]
    assert EXCLUDED in (await guest("POST", "/login/device/code", status=404)).json["message"]


async def check_lists(ada, guest, monkeypatch):
    async def names(path, api=ada):
        return " ".join(each["full_name"] for each in await api.get(V3 + path))

    expected = {
        "/user/repos": "acme/docs acme/web ada/web bob/open bob/shared",
        "/user/repos?visibility=public": "acme/docs bob/open",
        "/user/repos?type=private&sort=created&direction=desc": "acme/web ada/web bob/shared",
        "/user/repos?type=private&visibility=public": "",
        "/user/repos?type=owner": "ada/web",
        "/user/repos?affiliation=owner,collaborator": "ada/web bob/shared",
        "/user/repos?affiliation=organization_member&visibility=private": "acme/web",
        "/orgs/acme/repos?type=public": "acme/docs",
        "/orgs/acme/repos?type=internal": "",
        "/users/bob/repos?type=owner": "bob/open bob/shared",
    }
    for path, listed in expected.items():
        deadline = time.monotonic() + 30
        # A list is a local read, so it may lag behind a write.
        while (found := await names(path)) != listed:
            assert time.monotonic() < deadline, (path, found)
            await asyncio.sleep(0.05)
    assert await names("/users/bob/repos", guest) == "bob/open"
    assert await names("/users/bob/repos?type=private", guest) == ""
    page = await ada("GET", f"{V3}/user/repos?per_page=1&page=2")
    validate("Repository", page.json)
    assert page.json[0]["full_name"] == "acme/web"
    assert re.findall(r'page=(\d)>; rel="last"', page.headers["link"]) == ["5"]

    with monkeypatch.context() as patch:
        patch.setattr(listing, "COUNTED_MAX", 2)
        answer = await ada("GET", f"{V3}/user/repos?per_page=1")
        assert re.findall(r'rel="(\w+)"', answer.headers["link"]) == ["next"]
        patch.setattr(listing, "SCAN_S", 0)
        await ada("GET", f"{V3}/repositories/1", status=503)

    for query in (
        "type=x",
        "visibility=x",
        "affiliation=owner,x",
        "since=2026-01-01",
        "before=2026-01-01",
        "type=forks",
    ):
        await ada("GET", f"{V3}/user/repos?{query}", status=422)


async def check_graphql(here, ada, bob, guest, monkeypatch):
    async def ask(query, api=ada, **variables):
        return (await api("POST", "/api/graphql", {"query": query, "variables": variables})).json

    async def error(query, api=ada):
        found = (await ask(query, api))["errors"][0]
        return f"{found.get('type')}: {found['message']}"

    fields = (
        "{description viewerPermission createdAt defaultBranchRef{name} "
        'ref(qualifiedName:"refs/tags/v9"){id}}'
    )
    one = f'{{repository(owner:"acme",name:"web"){fields}}}'
    web = await ada.get(f"{V3}/repos/acme/web")
    here.forwarded.clear()
    assert (await ask(one))["data"]["repository"] == {
        "description": "The site",
        "viewerPermission": "ADMIN",
        "createdAt": web["created_at"],
        "defaultBranchRef": {"name": "main"},
        "ref": None,
    }
    assert here.forwarded
    assert (
        await error(one, bob)
        == "NOT_FOUND: Could not resolve to a Repository with the name 'acme/web'."
    )
    await guest("POST", "/api/graphql", {"query": one}, 401)

    listed = """query($after:String){repositoryOwner(login:"acme"){\
repositories(first:1,after:$after){
        totalCount pageInfo{hasNextPage endCursor} nodes{name isFork}}}}"""
    first = (await ask(listed))["data"]["repositoryOwner"]["repositories"]
    answer = await ask(listed, after=first["pageInfo"]["endCursor"])
    second = answer["data"]["repositoryOwner"]["repositories"]
    assert first["nodes"] + second["nodes"] == [
        {"name": name, "isFork": False} for name in ("docs", "web")
    ]
    assert first["totalCount"] == 2
    assert first["pageInfo"]["hasNextPage"] is True
    assert second["pageInfo"]["hasNextPage"] is False
    assert (await ask(listed, bob))["data"]["repositoryOwner"]["repositories"]["totalCount"] == 1

    create = (
        'mutation{createRepository(input:{name:"x",visibility:PRIVATE,ownerId:"%s"})'
        "{repository{id}}}"
    )
    assert (await error(create % web["owner"]["node_id"], bob)).startswith(
        "FORBIDDEN: This needs admin on acme"
    )
    assert "must be the caller" in await error(
        create % (await ada.get(f"{V3}/user"))["node_id"], bob
    )
    archive = 'mutation{archiveRepository(input:{repositoryId:"%s"}){repository{isArchived}}}'
    assert (await error(archive % web["node_id"], bob)).startswith("NOT_FOUND")
    assert await ask(archive % web["node_id"]) == {
        "data": {"archiveRepository": {"repository": {"isArchived": True}}}
    }

    # Cookies and saved passwords are not accepted, because another site could make the browser send
    # them.
    foreign = {"origin": "https://example.org"}
    body = {"query": "{viewer{login}}"}
    token = ada.headers["Authorization"].split()[1]
    await guest("POST", "/api/graphql", body, 401, cookie=f"{COOKIE}={token}", **foreign)
    saved = b64encode(f"ada:{token}".encode()).decode()
    await guest("POST", "/api/graphql", body, 400, authorization=f"Basic {saved}", **foreign)

    refused = {
        '{repository(owner:"acme",name:"web"){issue(number:1){id}}}': EXCLUDED,
        '{repository(owner:"acme",name:"web/keys"){id}}': "UNPROCESSABLE",
        '{search(type:REPOSITORY,first:1,query:"language:go"){repositoryCount}}': (
            "Cannot search for language:go"
        ),
        "{viewer{repositories(first:1,isFork:false){totalCount}}}": "whether they are forks",
        (
            '{repository(owner:"acme",name:"web")'
            "{releases(first:1,orderBy:{field:CREATED_AT,direction:ASC}){nodes{id}}}}"
        ): "new",
        "{viewer{repositories(first:101){totalCount}}}": "must be 0 to 100",
        '{repository(owner:"acme",name:"web")' + "{parent" * 20 + "{id" + "}" * 22: "levels deep",
        "{viewer(a:" + "[" * 480 + "]" * 480 + "){id}}": "nested too deeply",
        "{viewer{id}} fragment a on Query{...a}": "fragment",
        "{...a} fragment a on Query{...a}": "levels deep",
        "{__schema{types{fields{name}}}}": "10000 fields",
        "{viewer{" + "login " * 1000 + "}}": "1000 tokens",
    }
    for query, message in refused.items():
        assert message in await error(query)
    await ada("POST", "/api/graphql", {"query": " " * 40_000}, 413)
    monkeypatch.setattr(work, "CALLS_MAX", 2)
    assert "more than 2 lookups" in await error(one)

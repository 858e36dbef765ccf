"""Internal repositories: every account may read them, and everything else treats them as
private."""

import json

from node.records.access.state import AccessState
from tests.support.asgi import ask
from tests.support.github import Api, validate
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, tokens, user

WIKI = "/api/v3/repos/acme/wiki"


async def names(api, path):
    return [each["full_name"] for each in await api.get(path)]


async def test_an_internal_repository_is_read_by_every_account_and_by_nothing_else(
    tmp_path, capsys
):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.edit({"ada": user("ada"), "eve": user("eve"), "acme": group(ada="admin")})
        await here.create("acme/web", tokens=tokens("acme/web", "write"))
        await here.create("acme/site", public=True)
        ada, eve, job, guest = (
            Api(here, token=each) for each in ("ada-all", "eve-all", "acme/web-write", "")
        )
        new = {"name": "wiki", "visibility": "internal", "private": False, "auto_init": True}
        shown = (await ada("POST", "/api/v3/orgs/acme/repos", new, 201)).json
        validate("FullRepository", shown)
        assert shown["visibility"] == "internal"
        assert shown["private"] is True

        for path in (
            WIKI,
            f"{WIKI}/readme",
            "/repos/acme/wiki/refs",
            "/acme/wiki.git/info/refs?service=git-upload-pack",
        ):
            for client, status in ((eve, 200), (job, 404), (guest, 401)):
                assert (
                    await ask(client.app, "GET", path, headers=client.headers)
                ).status == status, path
        await eve("POST", f"{WIKI}/git/blobs", {"content": "x"}, 403)
        await eve("POST", f"{WIKI}/forks", None, 403)
        assert (await ada("POST", f"{WIKI}/forks", None, 202)).json["visibility"] == "private"
        assert (await ada.get(f"{WIKI}/collaborators/eve/permission"))["permission"] == "read"

        listed = "/api/v3/orgs/acme/repos"
        assert await names(eve, listed) == ["acme/site", "acme/wiki"]
        assert await names(job, listed) == ["acme/site", "acme/web"]
        assert await names(guest, listed) == ["acme/site"]
        assert await names(ada, f"{listed}?type=private") == ["acme/web"]
        assert await names(eve, "/api/v3/user/repos?visibility=internal") == ["acme/wiki"]
        assert (
            await names(job, f"{listed}?type=internal")
            == await names(guest, f"{listed}?type=internal")
            == []
        )
        query = """{search(query:"user:acme is:internal",type:REPOSITORY,first:9){nodes{...on \
Repository{name visibility}}}
            organization(login:"acme"){repositories(first:9,privacy:PRIVATE){nodes{name}}}}"""
        found = (await ada("POST", "/api/graphql", {"query": query})).json["data"]
        assert found["search"]["nodes"] == [{"name": "wiki", "visibility": "INTERNAL"}]
        assert found["organization"]["repositories"]["nodes"] == [{"name": "web"}, {"name": "wiki"}]
        assert "acme/wiki" in (await shell.run("repo list", token="eve-read")).out
        assert "acme/wiki" in await (await here.account("kim")).reads("/")
        assert "acme/wiki" not in await here.stranger().reads("/")

        # Each way of setting one visibility ends the other, also for clients that know only public
        # and private.
        for change, visibility in (
            ("--public", "public"),
            ("--internal", "internal"),
            ("--private", "private"),
            ({"visibility": "internal", "private": True}, "internal"),
            ({"description": "Notes"}, "internal"),
            ({"private": False}, "public"),
            ({"visibility": "internal"}, "internal"),
            ({"private": True}, "private"),
        ):
            await (
                shell.run(f"repo edit acme/wiki {change}")
                if isinstance(change, str)
                else ada("PATCH", WIKI, change)
            )
            await here.service.access.refresh()
            assert (await ada.get(WIKI))["visibility"] == visibility, change
        await shell.run("repo edit acme/wiki --internal --public", code=2)
        await ada("PATCH", "/access", {"acme/wiki": {"public": True, "internal": True}}, 422)
        await ada("PATCH", "/access", {"acme/wiki": {"internal": True}})
        roles = json.loads((await shell.run("repo access acme/wiki --json")).out)["access"]
        assert {"who": "all", "may": "read", "because": "internal: every account"} in roles


async def test_a_list_reads_no_internal_repository_for_a_client_that_is_not_an_account(
    tmp_path, monkeypatch
):
    # Its list is complete, so lists use the index.
    async with forwarding_site(tmp_path, (A,), replicas=1) as here:
        await here.create("acme/wiki", internal=True)
        await here.create("acme/web", internal=True, tokens=tokens("acme/web", "write"))
        job = Api(here, token="acme/web-write")
        named = AccessState.named
        read = set()
        monkeypatch.setattr(
            AccessState, "named", lambda state, name: read.add(name) or named(state, name)
        )
        assert await names(Api(here), "/api/v3/orgs/acme/repos?type=internal") == []
        assert await names(job, "/api/v3/orgs/acme/repos?type=internal") == ["acme/web"]
        query = (
            '{search(query:"user:acme is:internal",type:REPOSITORY,first:9){nodes{...on '
            "Repository{name}}}}"
        )
        answer = await job("POST", "/api/graphql", {"query": query})
        assert answer.json["data"]["search"]["nodes"] == [{"name": "web"}]
        assert read & {"acme/web", "acme/wiki"} == {"acme/web"}

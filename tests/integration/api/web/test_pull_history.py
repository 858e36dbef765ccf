"""What leads from one pull request to others: later mentions, and an owner's list."""

import re
from itertools import chain

import pytest

from node.protocol.messages import Commit, History, Prepare, SnapshotWanted
from node.records.pulls import inbox as inbox_records
from node.service.pulls import cross_references
from node.service.pulls.attention import inbox, owner_pulls
from tests.support.github import WEB, file
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.page_forms import visit
from tests.support.pulls import Team, team

pytestmark = pytest.mark.usefixtures("unpaced_queries")


async def test_a_pull_request_shows_the_later_ones_that_mention_it(tmp_path, monkeypatch):
    monkeypatch.setattr(cross_references, "WAIT_S", 60)
    async with team(tmp_path) as t:

        async def mentions(number=1):
            page = await visit(t, "rita", f"/{WEB}/pull/{number}")
            return re.findall(r"(\w+) mentioned this in #(\d+) .*?(Open|Closed|Merged)", page.words)

        await t.propose("first", body="Not yet #2, and not #1")
        await t.propose("revert", title="Revert #1")
        await t.propose("others", body="`#1`, #12, other/web#1 and\n```\n#1\n```")
        await t.propose("address", body=f"See https://git.example.org/{WEB}/pull/1/files")
        await t.land(2)
        assert await mentions() == [("bob", "2", "Merged"), ("bob", "4", "Open")]
        assert await mentions(2) == []

        said = await t.carol("POST", "issues/3/comments", {"body": "Like Acme/Web#1."})
        await t.bob("PATCH", "pulls/4", {"body": "Nothing"})
        assert await mentions() == [("bob", "2", "Merged"), ("carol", "3", "Open")]
        page = await visit(t, "rita", f"/{WEB}/pull/1")
        assert f'/pull/3#issuecomment-{said.json["id"]}"' in page.html

        monkeypatch.setattr(cross_references, "LATER_MAX", 1)
        assert "Much later pull requests" in (await visit(t, "rita", f"/{WEB}/pull/1")).words


@pytest.mark.long
async def test_an_owners_pull_requests_are_in_one_list(tmp_path, monkeypatch):
    async with forwarding_site(tmp_path) as here:
        t = Team(here, {name: (await here.account(name)).token for name in ("bob", "rita")})
        for name in ("acme/web", "acme/api", "acme/secret", "other/web"):
            grants = {"bob": "write"} | ({} if "secret" in name else {"rita": "read"})
            await here.edit({name.partition("/")[0]: {"kind": "group"}})
            await here.create(name, {"text": "1\n"}, grants=grants)
            await _propose(t.bob, name, "one")
        await _propose(t.bob, "acme/web", "two")
        await t.bob("PUT", "/api/v3/repos/acme/api/pulls/1/merge", {}, 200)

        async def listed(query, name="rita"):
            page = await visit(t, name, f"/-/pulls?{query}")
            assert "has not answered" not in page.words
            return re.findall(r"(\w+/\w+#\d+) by", page.words)

        page = await (await visit(t, "rita", "/acme")).press("All its pull requests")
        assert "Pull requests of acme" in page.words
        assert await listed("q=org:Acme") == ["acme/web#2", "acme/web#1"]
        assert await listed("q=org:acme+one", "bob") == ["acme/secret#1", "acme/web#1"]
        assert await listed("q=org:acme&state=all") == ["acme/api#1", "acme/web#2", "acme/web#1"]
        assert await listed("q=org:acme+is:merged+author:bob+base:main") == ["acme/api#1"]
        assert await listed("q=org:acme+author:@me") == []
        assert await listed("q=org:acme+repo:acme/secret") == []
        assert "add org:NAME" in (await visit(t, "rita", "/-/pulls?q=one")).words
        assert "Add two" in (await visit(t, "rita", "/acme/web/pulls?q=org:acme")).words
        assert "Add two" not in (await visit(t, "rita", "/acme/web/pulls?q=org:other")).words

        for name, body in (("api", "#1"), ("secret", "#1"), ("web", "#12")):
            edit = {"body": f"Needs acme/web{body}."}
            await t.bob("PATCH", f"/api/v3/repos/acme/{name}/pulls/1", edit, 200)
        page = await visit(t, "rita", "/acme/web/pull/1")
        page = await page.press("Find mentions in other repositories of acme")
        assert re.findall(r"(\w+/\w+#\d+) by", page.words) == ["acme/api#1"]

        fields = "issueCount nodes {... on PullRequest {number repository {name}}}"
        query = f'{{search(type: ISSUE, first: 2, query: "org:acme is:pr") {{{fields}}}}}'
        found = (await t.rita("POST", "/api/graphql", {"query": query}, 200)).json["data"]["search"]
        assert found["issueCount"] == 3
        assert found["nodes"][0] == {"number": 1, "repository": {"name": "web"}}

        async def pages(query):
            page = await visit(t, "bob", f"/-/pulls?{query}")
            found = [re.findall(r"(\w+/\w+#\d+) by", page.words)]
            while "Next →" in page.labels:
                page = await page.press("Next →")
                found.append(re.findall(r"(\w+/\w+#\d+) by", page.words))
            return found

        everything = ["acme/web#1", "acme/secret#1", "acme/api#1", "acme/web#2"]
        assert await pages("q=org:acme&state=all&before=nonsense") == [everything]
        for module in (inbox, owner_pulls):
            monkeypatch.setattr(module, "PULLS_MAX", 1)
        filled = list(filter(None, await pages("q=org:acme&state=all")))
        assert filled == [[each] for each in everything]

        # The nodes have different repositories, so each stops elsewhere.
        monkeypatch.setattr(inbox, "PULLS_MAX", 10)
        monkeypatch.setattr(owner_pulls, "SCANNED_MAX", 1)
        assert list(chain(*await pages("q=org:acme&state=all"))) == everything
        first, *later = await pages("q=org:acme+two")
        assert first == []
        assert list(chain(*later)) == ["acme/web#2"]


@pytest.mark.long
async def test_an_owners_list_takes_the_newest_copy_and_says_when_it_may_not_have(tmp_path):
    async with forwarding_site(tmp_path) as here:
        t = Team(here, {"bob": (await here.account("bob")).token})
        await here.create(WEB, {"text": "1\n"}, grants={"bob": "write"})
        outsider, (first, second, lagging) = await here.places(WEB)
        bob = t.at(first, "bob")
        await _propose(bob, WEB, "one")
        visitor = here.stranger(outsider)
        await visitor.post("/-/sign-in", {"token": t.tokens["bob"]})
        await t.at(lagging, "bob").get("pulls/1")
        assert "acme/web#1" in await visitor.reads("/-/pulls?q=org:acme")

        network = here.cluster.network
        usual = network.rule
        writes = Prepare | Commit | History | SnapshotWanted
        network.rule = lambda sender, to, message: (
            None
            if lagging in (sender, to) and isinstance(message, writes)
            else usual(sender, to, message)
        )
        await bob("PATCH", "pulls/1", {"state": "closed"})
        assert "No open pull request matches" in await visitor.reads("/-/pulls?q=org:acme")
        assert await here.cluster[lagging].journal.with_open_pulls(1)

        await switch_off(here, [first, second])
        page = await visitor.reads("/-/pulls?q=org:acme")
        assert "has not answered in time" in page


async def test_an_owners_pages_separate_pull_requests_of_the_same_time(tmp_path, monkeypatch):
    cursor_of = inbox_records.cursor_of
    monkeypatch.setattr(inbox_records, "cursor_of", lambda at, number, _: cursor_of(at, number, 0))
    monkeypatch.setattr(inbox, "PULLS_MAX", 1)
    async with team(tmp_path) as t:
        for branch in ("one", "two"):
            await t.propose(branch)
        page = await visit(t, "rita", "/-/pulls?q=org:acme")
        assert re.findall(r"#(\d+) by", page.words) == ["2"]
        page = await page.press("Next →")
        assert re.findall(r"#(\d+) by", page.words) == ["1"]
        assert "Next →" not in page.labels
        assert "#2 by" in (await page.press("← First")).words


async def _propose(api, name, branch):
    at = f"/api/v3/repos/{name}"
    tip = (await api.get(f"{at}/git/ref/heads/main"))["object"]["sha"]
    await api("POST", f"{at}/git/refs", {"ref": f"refs/heads/{branch}", "sha": tip}, 201)
    await api("PUT", f"{at}/contents/{branch}", file(branch=branch), 201)
    await api(
        "POST", f"{at}/pulls", {"title": f"Add {branch}", "head": branch, "base": "main"}, 201
    )

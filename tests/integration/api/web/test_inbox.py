"""The page of the pull requests that wait for the viewer, across repositories and nodes."""

import asyncio
import json
import re

import pytest
from structlog.testing import capture_logs

from node.protocol.messages import Commit, History, Prepare, SnapshotWanted
from node.protocol.model.names import RepositoryName
from node.records.pulls import inbox as matching
from node.service.pulls.attention import inbox, open_pulls
from tests.support.github import WEB
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.runtime import A
from tests.support.in_process.site import Visitor, words
from tests.support.in_process.terminal import terminal
from tests.support.pulls import ROLES, Team, team, text
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("unpaced_queries")

INCOMPLETE = "A part of the cluster has not answered"


async def page_of(t, name, node=A, path="/-/pulls"):
    visitor = Visitor(t.site.apps[node])
    await visitor.post("/-/sign-in", {"token": t.tokens[name]})
    answer = await visitor.get(path)
    assert answer.status == 200, words(answer)
    return answer


async def lists_of(t, name, node=A, *, is_complete=True):
    """Returns the links to the requests that wait for this account, and to its own."""
    page = (await page_of(t, name, node)).body.decode()
    assert (INCOMPLETE not in page) == is_complete
    return [re.findall(r'ink" href="/([^"]+/pull/\d+)"', part) for part in page.split('id="own"')]


async def count_of(t, name, node):
    return json.loads((await page_of(t, name, node, "/-/pulls/count?now=1")).body)["count"]


def links(*numbers, name=WEB):
    return [f"{name}/pull/{number}" for number in numbers]


async def ask_carol(t, branch):
    number = await t.propose(branch)
    await t.bob("POST", f"pulls/{number}/requested_reviewers", {"reviewers": ["carol"]})
    return number


@pytest.mark.long
async def test_a_request_waits_while_a_review_is_requested_or_a_verdict_is_outdated(tmp_path):
    async with team(tmp_path) as t:
        assert "Nothing waits for you" in words(await page_of(t, "carol"))
        await ask_carol(t, "topic")
        await t.propose("other", title="<b>Other</b>")
        assert await lists_of(t, "carol") == [links(1), []]
        assert await lists_of(t, "bob") == [links(2), links(2, 1)]
        own = words(await page_of(t, "bob"))
        assert "<b>Other</b>" in own
        assert "Waiting for carol" in own

        for event, said in (("REQUEST_CHANGES", "requested changes"), ("APPROVE", "approved")):
            review = await t.review(1, event)
            assert await lists_of(t, "carol") == [[], []]
            await t.write("topic", "text", text(l1=event))
            assert f"Changed since you {said}" in words(await page_of(t, "carol"))
        await t.ada("PUT", f"pulls/1/reviews/{review['id']}/dismissals", {"message": "Old"})
        assert "ada answered" in words(await page_of(t, "carol"))

        await t.land(1)
        await t.bob("PATCH", "pulls/2", {"state": "closed"})
        assert await lists_of(t, "bob") == [[], []]
        assert await t.site.cluster[A].journal.with_open_pulls(10) == []
        await t.bob("PATCH", "pulls/2", {"state": "open"})
        assert await lists_of(t, "bob") == [links(2), links(2)]
        assert (await t.site.stranger().get("/-/pulls")).status == 401


async def test_the_page_follows_rights_names_the_trash_and_a_restart(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        await ask_carol(t, "topic")
        assert await lists_of(t, "carol") == [links(1), []]
        await t.site.edit({WEB: {"grants": {"carol": None}}})
        assert await lists_of(t, "carol") == [[], []]
        await t.site.edit({WEB: {"grants": {"carol": "write"}}, "ada": {"admin": True}})

        await t.ada("PATCH", "/api/v3/admin/users/carol", {"login": "caroline"})
        await shell.run(f"repo rename {WEB} acme/Shop")
        assert await lists_of(t, "carol") == [links(1, name="acme/Shop"), []]
        await shell.run("repo delete acme/shop --yes")
        assert await lists_of(t, "carol") == [[], []]
        await shell.run(f"repo undelete acme/shop --as {WEB}")
        await t.site.restart(A)
        await until(lambda: t.site.service.status.state().write_ready)
        assert await lists_of(t, "carol") == [links(1), []]


async def test_a_view_reads_only_changed_records_and_says_what_it_leaves_out(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        attention = t.site.service.pulls.attention
        unanswered = attention.unanswered
        released = asyncio.Event()
        reads = []

        async def held_back(register, stored):
            reads.append(sorted(each.pull.number for each in stored))
            await released.wait()
            return await unanswered(register, stored)

        for branch in ("one", "two"):
            await ask_carol(t, branch)
        await t.site.create("acme/idle", {"text": "1\n"})
        t.tokens["eve"] = (await t.site.account("eve")).token
        monkeypatch.setattr(attention, "unanswered", held_back)
        with monkeypatch.context() as impatient:
            impatient.setattr(open_pulls, "WAIT_S", 0.01)
            assert await lists_of(t, "carol", is_complete=False) == [[], []]
            assert await lists_of(t, "eve") == [[], []], "she learns nothing of the repository"
        released.set()
        assert await lists_of(t, "carol") == [links(2, 1), []]
        await t.write("one", "more", "1\n")
        assert await lists_of(t, "carol") == [links(2, 1), []]
        assert reads == [[1, 2], [1]]

        for module in (inbox, matching):
            monkeypatch.setattr(module, "PULLS_MAX", 1)
        assert await lists_of(t, "carol") == [links(2), []]
        assert "most recently updated" in words(await page_of(t, "carol"))


@pytest.mark.long
async def test_the_newest_copy_counts_and_one_node_may_be_down(tmp_path):
    with capture_logs():
        async with forwarding_site(tmp_path) as here:
            tokens = {name: (await here.account(name)).token for name in ROLES}
            await here.create(WEB, {"text": text()}, grants=ROLES)
            outsider, (first, second, lagging) = await here.places(WEB)
            t = Team(here, tokens)
            t.ada, t.bob, t.carol = (t.at(first, name) for name in ("ada", "bob", "carol"))
            network = here.cluster.network
            usual = network.rule

            async def version(node):
                return (await here.cluster[node].replica(RepositoryName.parse(WEB))).applied

            def without(kinds, nodes):
                def rule(sender, to, message):
                    is_lost = isinstance(message, kinds) and not {sender, to}.isdisjoint(nodes)
                    return None if is_lost else usual(sender, to, message)

                return rule

            await ask_carol(t, "one")
            await t.at(lagging, "bob").get("pulls/1")
            assert await lists_of(t, "carol", outsider) == [links(1), []]
            assert await count_of(t, "carol", outsider) == 1

            network.rule = without((Prepare, Commit, History, SnapshotWanted), [lagging])
            await t.bob("PATCH", "pulls/1", {"state": "closed"})
            for node in (outsider, lagging):
                assert await count_of(t, "carol", node) == 0
                assert await lists_of(t, "carol", node) == [[], []]
            await ask_carol(t, "two")
            await switch_off(here, [first])
            for node in (outsider, lagging):
                assert await lists_of(t, "carol", node) == [links(2), []]
            assert await version(lagging) < await version(second)

            await switch_off(here, [second])
            assert await lists_of(t, "carol", outsider, is_complete=False) == [links(1), []]
            assert await count_of(t, "carol", outsider) is None


@pytest.mark.long
@pytest.mark.slow
async def test_a_write_that_only_a_dead_node_knows_to_be_committed_is_not_passed_over(tmp_path):
    with capture_logs():
        async with forwarding_site(tmp_path) as here:
            tokens = {name: (await here.account(name)).token for name in ROLES}
            await here.create(WEB, {"text": text()}, grants=ROLES)
            outsider, (first, *others) = await here.places(WEB)
            t = Team(here, tokens)
            t.ada = t.bob = t.at(first, "bob")
            await t.propose("one")
            network = here.cluster.network
            usual = network.rule
            network.rule = lambda sender, to, message: (
                None
                if first in (sender, to) and isinstance(message, Commit | History)
                else usual(sender, to, message)
            )
            await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]})
            network.down.add(first)
            assert any([await here.cluster[node].journal.in_doubt() for node in others])
            page = words(await page_of(t, "carol", outsider))
            assert "Your review is requested" in page or INCOMPLETE in page
            network.down.discard(first)
            network.rule = usual

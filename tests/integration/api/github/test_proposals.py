"""A proposal is a pull request like any other, except for who may push to it, and merge it."""

import asyncio
import os

import pytest

from node.protocol.features import Feature
from node.protocol.model.ids import ZERO_OID
from node.records.pulls.destinations import ToNumber, ToTopic
from node.records.pulls.errors import AlreadyWritten, HeadMoved
from node.service.pulls.proposals import Offer
from node.service.pulls.writes import Caller
from node.service.records.access_edits import TokenRequest
from tests.support.code_owners import asked, furnish
from tests.support.github import WEB, Api, validate
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.proposers import Proposer
from tests.support.pulls import team, text

pytestmark = pytest.mark.usefixtures("unpaced_queries")

PULL_REF = "refs/pull/1/head"
LFS = dict.fromkeys(("Accept", "Content_Type"), "application/vnd.git-lfs+json")


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


@pytest.fixture
def p(t):
    return Proposer(t)


async def head_of(t, number=1):
    return (await t.bob.get(f"pulls/{number}"))["head"]["sha"]


async def test_a_proposal_is_reviewed_updated_and_merged_without_a_branch(t, p):
    refs = await p.clone.refs(t.bob)
    await p.propose("fix", "title=Typo", "description=See @carol")
    pull = await t.bob.get("pulls/1")
    validate("PullRequest", pull)
    assert (pull["title"], pull["body"], pull["user"]["login"]) == ("Typo", "See @carol", "rita")
    assert (pull["commits"], pull["changed_files"]) == (1, 1)

    await t.review(1)
    head = await p.propose(content="2\n")
    assert await head_of(t) == head
    assert await p.clone.refs(t.bob) == refs
    assert "the result has changed since carol approved" in await t.refusal(1)
    await t.site.edit({WEB: {"delete_merged_branches": True}})
    merged = await t.land(1)
    assert [each["number"] for each in await t.bob.get(f"commits/{head}/pulls")] == [1]
    assert await p.clone.branches(t.bob) == {"main": merged}

    assert "already has this commit" in await p.push()
    await p.propose(content="3\n")
    assert [each["number"] for each in await t.bob.get("pulls")] == [2]


async def test_a_push_that_proposes_nothing_is_refused_and_writes_nothing(t, p):
    version = (await Queue(t).register()).position.version
    assert "already has this commit" in await p.push()
    head = p.commit()
    assert "name a topic" in await p.push("refs/for/main")
    assert "does not begin with a branch" in await p.push("refs/for/mian/fix")
    assert "the title must" in await p.push("refs/for/main/fix", "title=a\tb")
    assert "there is no pull request #1" in await p.push(PULL_REF)
    assert "non-commit" in await p.push(commit=p.clone.tree(head))
    unrelated = p.clone.git("commit-tree", "-m", "Other", p.clone.tree(head))
    assert "no history in common" in await p.push(commit=unrelated)
    assert "close its pull request" in await p.clone.push(
        t.rita, {"main/fix": None}, {}, "refs/for/"
    )
    for prefix in ("refs/heads/", "refs/tags/", "refs/home/metadata/"):
        assert (await p.push(f"{prefix}new")).startswith("403")
    assert (await p.clone.push(t.rita, {"absent": None}, {})).startswith("403")
    assert (await Queue(t).register()).position.version == version


async def test_only_the_author_pushes_and_writers_if_allowed(t, p):
    await p.propose()
    p.commit(content="2\n")
    assert "rita has not allowed writers" in await p.push(PULL_REF, by=t.ada)
    await t.ada("PATCH", "pulls/1", {"maintainer_can_modify": True}, 403)
    await t.rita("PATCH", "pulls/1", {"maintainer_can_modify": True})
    await t.ada("PATCH", "pulls/1", {"title": "Keeps the choice"})
    await t.site.edit({WEB: {"grants": {"dave": "read"}}})
    assert "only rita can push" in await p.push(PULL_REF, by=t.dave)
    await t.dave("PATCH", "pulls/1", {"state": "closed"}, 403)

    assert await p.push(PULL_REF, by=t.carol) == ""
    assert await head_of(t) == p.head
    await t.review(1)
    assert "carol has pushed to rita:fix" in await t.refusal(1)

    await p.propose(by=t.bob, content="3\n")
    assert (await t.bob.get("pulls/2"))["user"]["login"] == "bob"
    assert await head_of(t) != p.head
    number = await t.propose("topic")
    assert "push to refs/heads/topic" in await p.push(f"refs/pull/{number}/head", by=t.bob)
    await t.rita("PATCH", f"pulls/{number}", {"state": "closed"}, 403)
    await t.rita("PUT", f"pulls/{number}/update-branch", {}, 403)
    await t.rita("POST", f"pulls/{number}/requested_reviewers", {"reviewers": ["ada"]}, 403)


async def test_no_exemption_lets_the_author_approve_or_merge(t, p):
    await t.protect(approvals=1, skip_review=["admin"], bypass=["admin"])
    await p.propose(by=t.ada)
    await t.review(1, by=t.ada, status=422)
    await t.review(1)
    refused = await t.ada("PUT", "pulls/1/merge", {}, 405)
    assert "other than its author" in refused.json["message"]
    await t.ada("PUT", "pulls/1/auto_merge", {}, 403)
    await t.merge(1)


async def test_a_token_for_proposing_reaches_only_its_accounts_proposals(t, p):
    request = TokenRequest("bob", "agent", "propose", None, False)
    agent = Api(t.site, A, (await t.site.service.edits.create_token(OPERATOR, request)).secret)
    await p.propose(by=agent)
    await p.propose("other", content="2\n")
    await t.rita("PATCH", "pulls/2", {"maintainer_can_modify": True})

    await agent("POST", "issues/1/comments", {"body": "Why"}, 201)
    await agent("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]}, 201)
    await agent("PATCH", "pulls/1", {"state": "closed"})
    await agent("POST", "issues/2/comments", {"body": "Why"}, 403)
    await t.review(2, by=agent, status=403)
    p.commit(content="3\n")
    assert "own proposals" in await p.push("refs/pull/2/head", by=agent)
    assert (await p.push("refs/heads/new", by=agent)).startswith("403")


async def test_the_author_closes_reopens_and_updates_it(t, p):
    await p.propose()
    await t.rita("PATCH", "pulls/1", {"state": "closed"})
    p.commit(content="2\n")
    assert "#1 is closed" in await p.push(PULL_REF)
    assert await p.push() == ""
    refused = await t.rita("PATCH", "pulls/1", {"state": "open"}, 422)
    assert "already exists for rita:fix: #2" in refused.json["message"]
    await t.rita("PATCH", "pulls/2", {"state": "closed"})
    await t.rita("PATCH", "pulls/1", {"state": "open"})

    await t.review(1)
    await t.land(await t.propose("topic"))
    await t.bob("PUT", "pulls/1/update-branch", {}, 403)
    await t.rita("PUT", "pulls/1/update-branch", {}, 202)
    assert (await t.bob.get("pulls/1"))["commits"] == 2
    assert "git pull --rebase origin refs/pull/1/head" in await p.push()
    await t.merge(1)


async def test_it_stays_its_authors_after_a_rename(t, p, capsys):
    await p.propose()
    async with terminal(t.site, capsys) as shell:
        await shell.run("user rename rita rose")
    await t.site.service.access.require_fresh()
    assert len(await t.bob.get("pulls?head=rose:fix")) == 1
    for label in ("fix", "acme:fix", "bob:fix"):
        assert await t.bob.get(f"pulls?head={label}") == []
    head = await p.propose(content="2\n")
    (pull,) = await t.bob.get("pulls")
    assert (pull["head"]["sha"], pull["head"]["label"]) == (head, "rose:fix")


async def test_code_owners_are_asked_after_each_push(t):
    await furnish(t)
    p = Proposer(t)
    for path, owners in (("prod/deploy", ["dave"]), ("db/schema", ["dave", "ops"])):
        await p.propose(path=path)
        await t.site.service.pulls.owners.job.run_until_idle()
        assert await asked(t, 1) == owners
    await t.review(1)
    assert "@dave for prod/deploy" in await t.refusal(1)


async def test_a_push_ends_an_automatic_merge_and_the_next_one_lands(t, p):
    queue = Queue(t)
    await p.propose()
    await queue.ask(1)
    await p.propose(content="2\n")
    ended = await queue.once(1, lambda pull: pull.intent is None)
    assert ended.departures[-1].detail.startswith("rita")
    await queue.ask(1)
    await t.review(1)
    assert (await queue.landed(1)).commit == await t.tip()


async def test_a_released_proposal_lands_through_the_queue(t, p):
    queue = Queue(t)
    head = await p.propose()
    await t.land(await t.propose("topic"))
    await t.protect(**STRICT)
    await t.review(1)
    await t.bob("PUT", "pulls/1/release", {"sha": head})
    await queue.report(head)
    await queue.ask(1, "merge")
    candidate = await queue.candidate(1)
    await queue.report(candidate.commit)
    assert (await queue.landed(1)).commit == candidate.commit == await t.tip()


async def test_an_approval_does_not_cover_what_a_former_base_has_hidden(t, p):
    hidden = p.commit("hidden")
    assert await p.push("refs/heads/side", by=t.bob) == ""
    p.main = hidden
    head = p.commit()
    assert await p.push("refs/for/side/fix") == ""
    await t.rita("PATCH", "pulls/1", {"base": "main"})
    await t.review(1, commit_id=head)
    assert "carol has approved a merge into side" in await t.refusal(1)


async def test_a_lock_stops_the_merge_unless_its_holder_has_proposed_the_change(t, p):
    await t.dave("POST", f"/{WEB}.git/info/lfs/locks", b'{"path": "text"}', 201, **LFS)
    await p.propose(path="text", content=text(l1="rita"))
    await t.review(1)
    assert "dave has locked text" in await t.refusal(1)
    await p.propose(by=t.dave, path="text", content=text(l1="dave"), onto=p.main)
    await t.land(2)


async def test_pre_receive_judges_a_proposal(tmp_path):
    hook = tmp_path / "hook"
    hook.write_text(
        "#!/bin/sh\nread old new ref\n"
        '[ "$ref" != refs/for/main/fix ] || ! git cat-file -e "$new:secret"\n'
    )
    hook.chmod(0o755)
    async with team(tmp_path, pre_receive=hook) as t:
        p = Proposer(t)
        head = await p.propose()
        p.commit("secret")
        assert "pre-receive" in await p.push()
        assert await head_of(t) == head


async def test_nothing_is_proposed_before_the_cluster_has_the_level(t, p, monkeypatch):
    monkeypatch.setattr(Feature.PROPOSALS, "level", 99)
    p.commit()
    assert "needs cluster level 99" in await p.push(by=t.bob)
    assert (await p.push()).startswith("403")


async def test_a_built_commit_is_offered_once_and_only_on_the_expected_head(t, p):
    def offer(expected):
        pack = p.clone.run("pack-objects", "-q", "--revs", "--stdout", stdin=b"HEAD\n").stdout
        return Offer(p.head, pack, expected=expected)

    proposals = t.site.service.pulls.proposals
    rita = await Queue(t).caller("rita")
    keyed = Caller(rita.name, rita.by, key="once")
    first = p.commit(message="")
    opened = await proposals.offer(keyed, ToTopic("main", "fix"), offer(ZERO_OID))
    assert opened.value.pull.title == "fix"
    p.commit(content="2\n")
    with pytest.raises(HeadMoved):
        await proposals.offer(rita, ToTopic("main", "fix"), offer(ZERO_OID))
    await proposals.offer(rita, ToNumber(1), offer(first))
    await t.rita("PATCH", "pulls/1", {"state": "closed"})
    with pytest.raises(AlreadyWritten):
        await proposals.offer(keyed, ToTopic("main", "fix"), offer(ZERO_OID))


@pytest.mark.long
async def test_racing_pushes_and_their_copies_open_one_proposal_each(tmp_path):
    async with team(tmp_path, (A, B, C)) as t:
        p = Proposer(t)
        heads = [p.commit(content=os.urandom(size).hex(), onto=p.main) for size in (9, 9, 99_999)]
        pushes = (
            p.push(f"refs/for/main/{head}", by=t.at(node, "rita"), commit=head)
            for head in heads
            for node in (A, B, C)
        )
        assert set(await asyncio.gather(*pushes)) == {""}
        for node in (A, B, C):
            bob = t.at(node, "bob")
            listed = await bob.get("pulls")
            assert sorted(each["head"]["sha"] for each in listed) == sorted(heads)
            for each in listed:
                assert len(await bob.get(f"pulls/{each['number']}/files")) == 1

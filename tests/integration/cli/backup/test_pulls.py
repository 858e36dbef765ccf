"""Pull requests stay with their repository wherever it goes, and with no other one."""

import asyncio
import json
import re

import pytest
from structlog.testing import capture_logs

from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.github import WEB, Api, files
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.garbage import SOON, short_delays  # noqa: F401
from tests.support.in_process.git_node import git
from tests.support.in_process.moves import node_ids
from tests.support.in_process.operator_terminal import OperatorTerminal
from tests.support.in_process.outposts import world
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.pulls import ROLES, Team, propose
from tests.support.waiting import until

pytestmark = pytest.mark.slow
in_both_hashes = pytest.mark.parametrize("object_format", ["sha1", "sha256"])


async def reviewed(here, shell, object_format="sha1"):
    """Returns a team that has merged #1, and is discussing #2."""
    t = Team(here, {name: (await here.account(name)).token for name in ROLES})
    await shell.run(f"repo create {WEB} --object-format {object_format}")
    await here.edit({WEB: {"grants": ROLES}})
    await t.bob("POST", f"/repos/{WEB}/commits", files({"text": "1\n"}, branch="main"))
    await t.protect(approvals=1)
    await t.propose("one")
    await t.dave("POST", f"statuses/{await t.tip('one')}", {"state": "success"})
    await t.land(1, "squash")
    await t.propose("two")
    await t.review(2, comments=[{"path": "two", "line": 1, "body": "Why?"}])
    await t.rita("POST", "issues/2/comments", {"body": "Thanks"}, 201)
    return t


async def said(shell, name=WEB):
    """Returns what people have written in a repository's requests."""

    async def read(path):
        answer = await shell.rest("GET", f"/api/v3/repos/{name}/{path}")
        assert answer.ok, answer
        return answer.body

    found = []
    for pull in await read("pulls?state=all"):
        found.append((pull["title"], pull["state"], pull["head"]["sha"], pull["merge_commit_sha"]))
        for path in ("pulls/{}/reviews", "pulls/{}/comments", "issues/{}/comments"):
            texts = await read(path.format(pull["number"]))
            found += [(each["id"], each["user"]["login"], each["body"]) for each in texts]
    return found


async def proof(shell, name=WEB):
    return json.loads((await shell.run(f"repo reviews {name} --json", code=1)).out)["rows"]


def check_kept_evidence(before, after, cause):
    (merge,) = (row for row in before if row["request"])
    (kept,) = (row for row in after if row["request"])
    assert merge["approvers"] == ["carol"]
    assert merge["statuses"]
    assert kept | {"at": None} == merge | {"at": None, "version": None}
    unknown = [row["detail"] for row in after if row["finding"] == "unknown"]
    if cause == "recovery":  # it gives the repository a new ID
        unknown.remove("the name led to another repository")
    assert len(unknown) == 2
    assert all(cause in detail for detail in unknown)
    assert "pushed" not in {row["finding"] for row in after}


@in_both_hashes
async def test_requests_survive_a_rename_the_trash_and_a_restore(
    tmp_path, capsys, monkeypatch, object_format
):
    saved = tmp_path / "saved"
    async with site(tmp_path / "old", trash_days=7) as here, terminal(here, capsys) as shell:
        t = await reviewed(here, shell, object_format)
        texts = await said(shell)
        assert len(texts) == 6
        rows = await proof(shell)
        await shell.run(f"repo rename {WEB} acme/shop")
        await shell.run("repo delete acme/shop --yes")
        await shell.run(f"repo undelete acme/shop --as {WEB}")
        assert (await said(shell), await proof(shell)) == (texts, rows)
        await shell.run(f"backup {saved}")
        assert json.loads((saved / "backups/000001.json").read_text())["format"] == 8

    async with site(tmp_path / "new") as here, terminal(here, capsys) as shell:
        await shell.run(f"restore {saved} --trust-names")
        assert await said(shell) == texts
        after = await proof(shell)
        assert [row for row in rows if row not in after] == []
        t = Team(here, t.tokens)
        await t.merge(2)
        assert await t.propose("three") == 3
        assert [row["request"] for row in await proof(shell) if row["approvers"]] == [1, 2]


@pytest.mark.long
@in_both_hashes
async def test_requests_survive_a_recovery_and_the_move_to_other_nodes(
    tmp_path, capsys, object_format
):
    with capture_logs():
        async with forwarding_site(tmp_path, node_ids(5)) as here:
            token = (await here.account("root", admin=True)).token
            shell = OperatorTerminal(here, A, token, capsys)
            t = await reviewed(here, shell, object_format)
            tokens = t.tokens
            await t.write("two", "late", "1\n")
            outsider, (*dead, survivor) = await here.places(WEB)
            shell = OperatorTerminal(here, outsider, token, capsys)
            texts = await said(shell)
            rows = await proof(shell)
            await Api(here, survivor, token).get("pulls")
            await switch_off(here, dead)
            for node in dead:
                await shell.run(f"node drain {node}")
            await shell.run(f"repo recover {WEB} --accept-loss")
            await here.cluster.rebalanced(outsider, 60)

            voters = (await shell.rest("GET", f"/repos/{WEB}/voters")).body
            assert outsider in voters["voters"], "it reads the copy that has moved to it"
            assert await said(shell) == texts
            check_kept_evidence(rows, await proof(shell), "recovery")

            t = Team(here, {})
            t.ada = t.bob = Api(here, outsider, tokens["bob"])
            t.carol = Api(here, outsider, tokens["carol"])
            await t.review(2)
            assert "not known whether carol has pushed" in await t.refusal(2)
            await t.write("two", "later", "1\n")
            await t.land(2)
            (merge,) = (row for row in await proof(shell) if row["request"] == 2)
            assert merge["pushers"] == ["bob"]


@pytest.mark.long
@in_both_hashes
async def test_a_collection_keeps_requests_and_removes_deleted_texts_and_replaced_heads(
    tmp_path, capsys, object_format
):
    async with site(tmp_path, **SOON) as here, terminal(here, capsys) as shell:
        t = await reviewed(here, shell, object_format)
        texts = await said(shell)
        comment = (await t.bob("POST", "issues/2/comments", {"body": "SECRET 1"}, 201)).json
        await t.bob("DELETE", f"issues/comments/{comment['id']}")
        head = await t.tip("two")
        await t.write("two", "key", "SECRET 2\n")
        await t.bob("PATCH", "pulls/2", {"body": "SECRET 3"})
        await t.bob("PATCH", "git/refs/heads/two", {"sha": head, "force": True})
        await t.bob("PATCH", "pulls/2", {"body": "Fine"})
        await t.bob("DELETE", "git/refs/heads/one")

        def secrets():
            folder = here.cluster[A].store.path(WEB)
            objects = git("cat-file", "--batch-all-objects", "--batch", cwd=folder)
            return set(re.findall(rb"SECRET \d", objects))

        replica = await here.cluster[A].replica(RepositoryName.parse(WEB))
        await replica.write_out()
        assert len(secrets()) == 3
        assert (await shell.rest("POST", f"/repos/{WEB}/sweep", {"now": True})).ok
        await until(lambda: not replica.register.marked_packs and not secrets(), 60, every_s=0.1)
        assert await said(shell) == texts
        assert [row["request"] for row in await proof(shell) if row["approvers"]] == [1]
        await t.merge(2)


@pytest.mark.long
async def test_an_export_has_requests_as_json_and_forks_and_clones_have_none(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        t = await reviewed(here, shell)
        mirror = tmp_path / "web.git"
        assert "2 pull requests" in (await shell.run(f"repo export {WEB} {mirror}")).out

        def saved(number, folder=mirror):
            return json.loads((folder / "pulls" / f"{number}.json").read_text())

        assert saved(1)["merged_by"]["login"] == "bob"
        assert [each["state"] for each in saved(2)["reviews"]] == ["APPROVED"]
        assert [each["body"] for each in saved(2)["line_comments"]] == ["Why?"]
        (comment,) = saved(2)["conversation"]
        await t.rita("DELETE", f"issues/comments/{comment['id']}")
        # The nodes' clocks are years behind, so the export relies on a later updated_at.
        await asyncio.sleep(1)
        await t.rita("POST", "issues/1/comments", {"body": "Late"}, 201)
        await shell.run(f"repo export {WEB} {mirror}")
        assert [len(saved(number)["conversation"]) for number in (1, 2)] == [1, 0]
        ran = await shell.run(f"repo export --all {tmp_path / 'all'} --json")
        (everything,) = json.loads(ran.out)["repositories"]
        assert saved(1, tmp_path / everything["folder"]) == saved(1)

        objects = await asyncio.to_thread(
            git, "cat-file", "--batch-all-objects", "--batch", cwd=mirror
        )
        assert b"Why?" not in objects
        await shell.run(f"repo fork {WEB} acme/fork")
        assert await said(shell, "acme/fork") == []
        name = RepositoryName.parse("acme/fork")
        fork = await here.service.reads.read(name, Consistency.LINEARIZABLE)
        assert not any(ref.startswith(PULLS_PREFIX) for ref in fork.refs)


@pytest.mark.long
async def test_an_export_keeps_a_request_whose_number_is_used_again(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await reviewed(here, shell)
        mirror = tmp_path / "web.git"
        await shell.run(f"repo export {WEB} {mirror}")
        path = mirror / "pulls" / "2.json"
        lost = json.loads(path.read_text()) | {
            "title": "Lost",
            "created_at": "2001-02-03T04:05:06Z",
        }
        path.write_text(json.dumps(lost))

        kept = path.with_name("2-20010203T040506Z.json")
        assert str(kept) in (await shell.run(f"repo export {WEB} {mirror}")).out
        assert json.loads(kept.read_text()) == lost
        assert json.loads(path.read_text())["title"] == "Add two"


@pytest.mark.long
async def test_an_outpost_gets_the_branches_but_not_the_requests(tmp_path):
    async with world(tmp_path) as w:
        await propose(w.site, w.tokens["ada"])
        await w.add_outpost()
        assert "refs/heads/topic" in await w.equal()
        assert any(ref.startswith(PULLS_PREFIX) for ref in w.register().refs)
        assert not any(ref.startswith(PULLS_PREFIX) for ref in w.register("eu").refs)


@pytest.mark.long
async def test_an_outposts_node_reads_and_writes_the_requests_at_home(tmp_path):
    async with world(tmp_path) as w:
        t = Team(w.site, w.tokens)
        await t.branch("topic")
        head = await t.write("topic", "new", "1\n")
        await w.add_outpost()
        await w.equal()
        far = t.at(w.leader(), "bob")
        await far("POST", "pulls", {"title": "Far", "head": "topic", "base": "main"})
        await far("POST", "issues/1/comments", {"body": "Please read it."})
        assert (await t.ada.get("pulls/1"))["comments"] == 1
        assert len(await far.get(f"commits/{head}/pulls")) == 1

        veto = await t.review(1, "REQUEST_CHANGES", by=t.ada)
        await far("PUT", "pulls/1/merge", {}, 405)
        await t.ada("PUT", f"pulls/1/reviews/{veto['id']}/dismissals", {"message": "Fine"})
        merged = (await far("PUT", "pulls/1/merge", {})).json["sha"]
        assert (await w.equal())["refs/heads/main"] == merged
        assert not any(ref.startswith(PULLS_PREFIX) for ref in w.register("eu").refs)

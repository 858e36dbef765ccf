"""Tests an outpost from the point of view of clients and operators."""

import json
import re
import shlex

import pytest

from tests.support.cluster.harness import free_port_range
from tests.support.in_process.insides import replicas
from tests.support.in_process.outposts import MAIN, WEB, world
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.ssh_port import ssh_port
from tests.support.in_process.terminal import Terminal, terminal
from tests.support.values.ssh import need, ssh_command

TAKEN = "taken by the outpost eu, not home yet: version"


def gauges(w):
    return {
        each.name: each.value
        for each in w.cluster[w.leader()].runtime.readings()
        if each.name.startswith("outpost_")
    }


@pytest.mark.long
async def test_conflicting_pushes_made_during_a_partition_can_be_merged(tmp_path, capsys):
    async with world(tmp_path, ("us", "eu", "eu")) as w:
        shell = Terminal(w.site.url(A), w.tokens["ada"], tmp_path, capsys)
        assert (
            "accepts pushes while its region is cut off"
            in (await shell.run(f"repo edit {WEB} --outpost eu")).out
        )
        (neighbor,) = set(w.nodes("eu")) - {w.leader()}
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", neighbor)
        await bob.commit("linked")
        assert "outpost" not in await bob.push()
        await ada.git("pull")
        await w.equal()

        await w.cut()
        ours = await ada.commit("us")
        theirs = await bob.commit("eu")
        await ada.push()
        assert TAKEN in await bob.push("main", "main:topic")
        assert "refs/home" not in (await bob.git("ls-remote")).out
        local = Terminal(w.site.url(w.leader()), w.tokens["ada"], tmp_path, capsys)
        await w.wait_for(
            lambda: w.cluster[w.leader()].service.outposts.of(WEB)[0].report.unsent == 2
        )
        assert "2 refs not home, the oldest for" in (await local.run(f"repo outposts {WEB}")).out
        await w.wait_for(lambda: w.cluster[A].service.outposts.of(WEB)[0].report is None)
        assert "not reachable from this node" in (await shell.run(f"repo outposts {WEB}")).out

        readings = gauges(w)
        assert readings["outpost_unsent_refs"] == 2
        assert readings["outpost_unsent_seconds"] > 0

        w.heal()
        kept = f"refs/conflicts/eu/heads/main/{theirs[:10]}"
        assert await w.equal() == {MAIN: ours, "refs/heads/topic": theirs, kept: theirs}
        await w.wait_for(
            lambda: (
                not any(
                    w.cluster[node].service.outposts.of(WEB)[0].in_use for node in w.nodes("eu")
                )
            )
        )
        await w.wait_for(
            lambda: (
                gauges(w)
                == {"outpost_unsent_seconds": 0, "outpost_unsent_refs": 0, "outpost_conflicts": 1}
            )
        )

        def reported_conflicts():
            report = w.cluster[A].service.outposts.of(WEB)[0].report
            return report and report.conflicts

        await w.wait_for(reported_conflicts)
        visitor = await w.site.account("root", admin=True)
        for page in ("/-/cluster", f"/{WEB}/settings", f"/{WEB}"):
            assert "1 conflict" in await visitor.reads(page)
        assert re.search(
            f"{WEB}@eu +cut-off +keep-both +1 conflict", (await shell.run("status")).out
        )
        for refspec in (f"{ours}:{kept}x", f"+{ours}:{kept}", f"{ours}:refs/home/3/heads/main"):
            assert "reserved for gitquorum" in await ada.push(refspec, ok=False)
        (conflict,) = json.loads((await shell.run(f"repo conflicts {WEB} --json")).out)["conflicts"]
        for command in conflict["commands"]:
            assert "outpost" not in (await bob.git(*shlex.split(command)[1:])).err
        assert (await w.equal()).keys() == {MAIN, "refs/heads/topic"}
        assert {"us", "eu"} <= {each.name for each in bob.path.iterdir()}
        assert "has no conflicts" in (await shell.run(f"repo conflicts {WEB}")).out

        assert (
            "all its pushes are home" in (await shell.run(f"repo edit {WEB} --no-outpost eu")).out
        )
        assert w.register().refs.keys() == {MAIN, "refs/heads/topic"}


@pytest.mark.long
async def test_rest_responses_name_the_outpost_that_served_the_request(tmp_path, capsys):
    async with world(tmp_path) as w:
        shell = Terminal(w.site.url(A), w.tokens["ada"], tmp_path, capsys)
        version = w.site.service.access.refs.sum
        for options, said in {
            "--outpost asia": "no region 'asia'; this cluster has: us, eu",
            "--outpost us": "home region of acme/web is us",
            "--outpost eu --policy newest": "keep-both",
            "--writes always": "need --outpost",
            "--no-outpost eu": "has no outpost in 'eu'",
        }.items():
            assert said in (await shell.run(f"repo edit {WEB} {options}", code=2)).err
        assert (
            await w.call(A, "PUT", f"/repos/{WEB}/outposts/eu", b'{"policy": "newest"}')
        ).status == 422
        assert (await w.call(A, "PUT", f"/repos/{WEB}/outposts/eu", b"{}", who="bob")).status == 403
        assert w.site.service.access.refs.sum == version

        await w.add_outpost()
        near = w.leader()
        commit = json.dumps({"message": "Work", "files": [{"path": "a", "content": "a"}]}).encode()
        made = await w.call(near, "POST", f"/repos/{WEB}/commits", commit)
        assert made.status == 201
        assert made.json["outcome"] == "outpost"
        assert made.json["outpost"] == "eu"
        assert made.json["repo_id"] == WEB
        assert made.headers["x-gitquorum-outpost"] == "eu"
        assert "x-gitquorum-version" not in made.headers
        answer = await w.call(A, "GET", f"/transactions/{made.json['transaction_id']}")
        assert answer.json["outcome"] == "outpost"
        assert await w.equal() == {MAIN: made.json["commit"]}
        for path in (f"/repos/{WEB}/refs", f"/api/v3/repos/{WEB}/git/matching-refs"):
            shown = await w.call(near, "GET", path)
            assert shown.headers["x-gitquorum-outpost"] == "eu"
            assert b"refs/home" not in shown.body
            for asked in (
                {"X_Gitquorum_Consistency": "linearizable"},
                {"X_Gitquorum_Min_Version": "1"},
            ):
                assert "x-gitquorum-version" in (await w.call(near, "GET", path, **asked)).headers
        assert (await w.call(near, "GET", f"/repos/{w.outpost().id}/refs")).status == 404
        assert [
            each["repo_id"] for each in (await w.call(near, "GET", "/repos")).json["repositories"]
        ].count(WEB) == 1

        await shell.run(f"repo fork {WEB} acme/fork")
        assert replicas(w.cluster[A].runtime).peek("acme/fork").register.refs.keys() == {MAIN}
        await shell.run(f"repo rename {WEB} acme/shop")
        await w.cluster[near].service.access.refresh()
        made = await w.call(
            near, "POST", "/repos/acme/shop/commits", commit.replace(b'"a"', b'"b"'), who="bob"
        )
        assert made.json["outcome"] == "outpost"
        assert await w.equal() == {MAIN: made.json["commit"]}


@pytest.mark.long
async def test_a_node_without_a_replica_forwards_ssh_clients_to_the_outpost(tmp_path):
    need("ssh")
    async with world(
        tmp_path,
        ("us", "eu", "eu"),
        ssh_port=free_port_range(1),
        ssh_host_keys=tmp_path / "ssh.key",
    ) as w:
        await w.add_outpost()
        (w.site.outsider,) = set(w.nodes("eu")) - {w.leader()}
        ada = await w.clone("ada", A)
        async with ssh_port(w.site) as base:
            await w.site.edit({"acme": {"members": {"ada": "write"}}})
            tip = await ada.commit("ssh")
            assert (
                TAKEN
                in (
                    await ada.git(
                        "push", f"{base}/{WEB}.git", "main", GIT_SSH_COMMAND=ssh_command(tmp_path)
                    )
                ).err
            )
        assert await w.equal() == {MAIN: tip}


@pytest.mark.long
async def test_restoring_a_backup_brings_back_conflict_refs_and_unsent_outpost_pushes(
    tmp_path, capsys
):
    async with world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", w.leader())
        with w.paused():
            ours = await ada.commit("us")
            theirs = await bob.commit("eu")
            await ada.push(), await bob.push()
        await w.equal()
        with w.paused():
            unsent = await bob.commit("later")
            await bob.push("main:topic")
            shell = Terminal(w.site.url(A), w.tokens["ada"], tmp_path, capsys)
            assert (
                "1 repository and the accounts"
                in (await shell.run(f"backup {tmp_path / 'saved'}")).out
            )
            assert w.unsent() == {"refs/heads/topic"}
    async with site(tmp_path / "new") as new, terminal(new, capsys) as shell:
        assert (
            "merge 2 refs in refs/recovered/"
            in (await shell.run(f"restore {tmp_path / 'saved'}")).out
        )
        assert {
            ref: each.oid
            for ref, each in replicas(new.cluster[A].runtime).peek(WEB).register.refs.items()
        } == {
            MAIN: ours,
            f"refs/recovered/eu/heads/main/{theirs[:10]}": theirs,
            f"refs/recovered/eu/heads/topic/{unsent[:10]}": unsent,
        }

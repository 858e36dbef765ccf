"""Outposts with real git: the conflict policies, and the rules that involve I/O (H6, H9 to H11)."""

import json
import os
import shlex
from dataclasses import replace
from hashlib import sha256
from unittest.mock import patch

import pytest

from node.common.ports.errors import PackRefused, ReadUnavailable
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.lfs import LfsUpdate
from node.records.access.records import RecordRefused
from node.records.access.rules import AccessRefused, Credential
from node.service.outposts import reconciler
from node.service.outposts.carrier import Carrier
from node.service.write.command import Command
from tests.support.in_process.insides import replicas
from tests.support.in_process.outposts import MAIN, WEB, resolved, world
from tests.support.in_process.runtime import OPERATOR, A, push_to
from tests.support.in_process.terminal import Terminal


def kept(branch, oid, region="eu"):
    return f"refs/conflicts/{region}/heads/{branch}/{oid[:10]}"


async def test_the_home_region_rechecks_outpost_pushes_against_its_current_rules(tmp_path):
    """The home region rechecks an outpost's pushes when they arrive, and stores refused pushes as
    conflicts (H6)."""
    program = tmp_path / "pre-receive"
    program.write_text(f"#!/bin/sh\n! [ -e {tmp_path}/strict ] || ! grep -q vetoed\n")
    program.chmod(0o755)
    async with world(tmp_path, pre_receive=program) as w:
        await w.add_outpost()
        ada = await w.clone("ada", w.leader())
        bob = await w.clone("bob", w.leader())
        with w.paused():
            his = await bob.commit("bob")
            await bob.push("main:fine", "main:vetoed", "main:release")
            await w.site.edit({WEB: {"protect": {"refs/heads/release": {"push": ["admin"]}}}})
            (tmp_path / "strict").touch()
        refs = {
            MAIN: w.first,
            "refs/heads/fine": his,
            kept("vetoed", his): his,
            kept("release", his): his,
        }
        assert await w.equal() == refs
        with w.paused():
            await bob.push("main:shared")
            await ada.git("pull", "origin", "shared")
            hers = await ada.commit("ada")
            await ada.push("main:shared", "main:own")
            await w.site.edit({"bob": {"disabled": True}})
        assert await w.equal() == refs | {kept("shared", hers): hers, "refs/heads/own": hers}
        assert any(
            "bob is disabled" in each["reason"]
            for each in w.logs
            if each["event"] == "conflict kept"
        )


@pytest.mark.long
async def test_large_files_are_copied_between_home_and_outpost_in_both_directions(tmp_path):
    """Large files are copied before refs are updated, so that no LFS pointer refers to a missing
    file (H9)."""

    async def upload(node, content):
        name = sha256(content).hexdigest()
        assert (
            await w.call(node, "PUT", f"/{WEB}.git/info/lfs/objects/{name}", content)
        ).status == 200
        return name

    async with world(tmp_path, ("us", "eu", "eu", "us"), replicas=2) as w:
        old = await upload(A, b"from home")
        await w.add_outpost()
        assert old in w.register("eu").files
        new = await upload(w.leader(), b"from the outpost")
        await w.wait_for(lambda: new in w.register().files)
        await w.equal()
        for node in w.regions:
            await w.wait_for(lambda node=node: not w.cluster[node].runtime.activity.files.wanted)
            assert (
                await w.call(node, "GET", f"/{WEB}.git/info/lfs/objects/{new}")
            ).body == b"from the outpost"

        home = w.register()
        voter = w.cluster[A].runtime.cluster.catalog.wanted(WEB)[0]
        drop = LfsUpdate(drops=(old, new), searched=home.position.version)
        await w.cluster[voter].service.outposts._scheduler._parts.carrier.change(
            ChangeKind.DROP, home, lfs=drop
        )
        bob = await w.clone("bob", w.leader())
        await bob.commit("plain")
        await bob.push()
        await w.equal()
        assert not w.register().files
        await bob.commit(
            "large", f"version https://git-lfs.github.com/spec/v1\noid sha256:{old}\nsize 9\n"
        )
        await bob.push()
        await w.equal()
        assert w.register().files.keys() == {old}


@pytest.mark.long
async def test_the_later_push_wins_regardless_of_the_order_of_reconciliation(tmp_path):
    """Under last-writer-wins, the time of the push decides, not the order of arrival (H10)."""
    async with world(tmp_path, ("us", "eu", "asia")) as w:
        for region in ("eu", "asia"):
            await w.add_outpost(region, policy="last-writer-wins")
        ada = await w.clone("ada", w.leader("eu"))
        bob = await w.clone("bob", w.leader("asia"))
        hers = await ada.commit("eu")
        his = await bob.commit("asia")
        with w.paused("asia"):
            with w.paused("eu"):
                await ada.push("main:a")
                await bob.push("main:a", "main:b")
                await ada.push("main:b")
            await w.equal("eu")
        winners = {MAIN: w.first, "refs/heads/a": his, "refs/heads/b": hers}
        assert await w.equal("eu", "asia") == winners | {
            kept("a", hers, "asia"): hers,
            kept("b", his, "asia"): his,
        }


@pytest.mark.long
async def test_the_manual_policy_blocks_pushes_to_a_branch_until_its_conflict_is_merged(
    tmp_path, capsys
):
    async with world(tmp_path) as w:
        await w.add_outpost(policy="manual")
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", w.leader())
        with w.paused():
            ours = await ada.commit("us")
            theirs = await bob.commit("eu")
            await ada.push(), await bob.push()
        await w.wait_for(lambda: kept("main", theirs) in w.refs("eu") and w.idle())
        assert w.refs()[MAIN] == ours
        assert w.refs("eu")[MAIN] == theirs
        await bob.commit("more")
        assert f"merge or delete {kept('main', theirs)}" in await bob.push(ok=False)
        shell = Terminal(w.site.url(w.leader()), w.tokens["bob"], tmp_path, capsys)
        ran = await shell.run(f"repo conflicts {WEB} --json")
        for command in json.loads(ran.out)["conflicts"][0]["commands"]:
            await bob.git(*shlex.split(command)[1:])
        assert await w.equal() == {MAIN: (await bob.git("rev-parse", "HEAD")).out.strip()}


@pytest.mark.long
async def test_home_and_outpost_converge_despite_ref_name_clashes_and_a_lost_reply(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", w.leader())
        await ada.push("main:x", "main:gone")
        await w.equal()
        push = Carrier.push
        lost = []

        async def losing(carrier, made, source, target, *rest):
            outcome = await push(carrier, made, source, target, *rest)
            if target.repository == WEB and not lost:
                lost.append(outcome)
                return replace(outcome, kind=OutcomeKind.UNKNOWN, reason="lost")
            return outcome

        many = [f"refs/heads/n{number}" for number in range(7)]
        long = "/".join(["l" * 200] * 5) + "l" * 9
        with patch.object(reconciler, "PAGE", 3), patch.object(Carrier, "push", losing):
            with w.paused():
                ours = await ada.commit("us")
                theirs = await bob.commit("eu")
                await ada.git("tag", "v1"), await bob.git("tag", "-am", "v1", "v1")
                await ada.push("main:a", "v1", ":gone", "main:trunk", f"main:{long}")
                await w.site.service.pushes.set_head(
                    await resolved(w), "refs/heads/trunk", by=OPERATOR
                )
                await bob.push(":x")
                await bob.push(
                    "main:a/b", "main:x/y", "v1", f"main:{long}", *(f"main:{ref}" for ref in many)
                )
            refs = await w.equal()
        tag = (await bob.git("rev-parse", "v1")).out.strip()
        assert refs == {
            MAIN: w.first,
            **dict.fromkeys(
                ("refs/heads/a", "refs/tags/v1", "refs/heads/trunk", f"refs/heads/{long}"), ours
            ),
            **dict.fromkeys(
                (
                    *many,
                    "refs/heads/x/y",
                    kept("a/b", theirs),
                    f"refs/conflicts/eu/conflicts/{theirs}",
                ),
                theirs,
            ),
            f"refs/conflicts/eu/tags/v1/{tag[:10]}": tag,
        }
        assert lost[0].kind == OutcomeKind.COMMITTED
        assert w.register("eu").head == "refs/heads/trunk"


@pytest.mark.long
async def test_a_ref_refused_by_the_home_region_does_not_delay_other_refs(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", w.leader())
        push = Carrier.push

        async def refusing(carrier, made, *rest):
            if any(update.ref == "refs/heads/large" for update in made.updates):
                raise PackRefused("too large")
            return await push(carrier, made, *rest)

        with patch.object(Carrier, "push", refusing), patch.object(reconciler, "PAGE", 2):
            with w.paused():
                await bob.push("main:large")
                await bob.push("main:small")
            await w.wait_for(lambda: "refs/heads/small" in w.refs())
            await ada.push("main:later")
            await w.wait_for(lambda: "refs/heads/later" in w.refs("eu"))
            assert w.unsent() == {"refs/heads/large"}
        assert "refs/heads/large" in await w.equal()


@pytest.mark.long
async def test_an_outpost_serves_reads_from_its_local_copy(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", w.leader())
        refs = f"/repos/{WEB}/refs"
        with w.paused():
            await ada.push("main:new")
            near = await w.call(w.leader(), "GET", refs)
            assert len(near.json["refs"]) == 1
            assert near.headers["x-gitquorum-consistency"] == "local"
            assert (
                len(
                    (
                        await w.call(w.leader(), "GET", refs, X_Gitquorum_Consistency="bounded=1")
                    ).json["refs"]
                )
                == 2
            )
            assert (
                await w.call(w.leader(), "GET", f"/api/v3/repos/{WEB}/git/ref/home/3/heads/main")
            ).status == 404
            await bob.commit("random", os.urandom(20_000).hex())
            await bob.push()
            assert await w.site.service.quotas.count("acme") > 20_000


@pytest.mark.long
async def test_an_outpost_that_is_cut_off_takes_pushes_under_a_quota(tmp_path):
    async with world(tmp_path) as w:
        await w.site.edit({"acme": {"quota_bytes": 10_000_000}})
        await w.add_outpost()
        bob = await w.clone("bob", w.leader())
        await w.cut()
        tip = await bob.commit("eu")
        await bob.push()
        assert w.refs("eu")[MAIN] == tip


@pytest.mark.long
async def test_a_push_to_a_trashed_repository_moves_no_branch(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        bob = await w.clone("bob", w.leader())
        with w.paused():
            tip = await bob.commit("eu")
            await bob.push()
            await w.site.service.names.delete(await resolved(w), by=OPERATOR, key=None)
        await w.wait_for(lambda: not w.lists.get(WEB).outposts)
        assert w.refs() == {MAIN: w.first, kept("main", tip): tip}


async def test_an_outpost_sends_all_its_pushes_home_before_it_is_removed(tmp_path):
    """Removing an outpost loses no push unless an operator accepts the loss (H11)."""
    async with world(tmp_path, ("us", "eu", "asia")) as w:
        await w.add_outpost(), await w.add_outpost("asia")
        home = w.site.service
        name = await resolved(w)
        near = w.leader()
        key = w.outpost().id
        bob = await w.clone("bob", near)
        service = w.cluster[near].service
        with pytest.raises(RecordRefused, match="remove the outposts first"):
            await home.names.delete(name, by=OPERATOR, key=None, permanent=True)
        with pytest.raises(AccessRefused):
            await home.outposts.remove(
                name, "asia", by=Credential.of(w.tokens["ada"]), accept_loss=True
            )
        await home.outposts.remove(name, "asia", by=OPERATOR, accept_loss=True)

        with w.paused():
            tip = await bob.commit("eu")
            await bob.push("main:topic")
            routed = service.access.nearest(await resolved(w, near))
            listed = w.cluster[near].runtime.cluster.catalog.version
            assert (
                await home.names.delete(name, by=OPERATOR, key=None)
            ).kind is OutcomeKind.COMMITTED
            with pytest.raises(RecordRefused, match="remove the outposts first"):
                await home.names.purge(WEB, by=OPERATOR)
            await w.wait_for(
                lambda: w.cluster[near].runtime.cluster.catalog.get(WEB).state == "trash"
            )
            await w.wait_for(lambda: w.register("eu").labeled)

            async def lagging(*_):
                return listed

            with patch.object(w.cluster[near].runtime.cluster.catalog, "confirm", lagging):
                late = await push_to(
                    service,
                    routed,
                    [Command("refs/heads/late", ZERO_OID, tip)],
                    EMPTY_PACK,
                    by=OPERATOR,
                )
            assert late.kind == OutcomeKind.REJECTED
            assert w.outpost().state == "removing"
            await home.names.undelete(WEB, None, by=OPERATOR)
            await service.access.refresh()
            with pytest.raises(ReadUnavailable, match="is being removed"):
                await w.cluster[near].runtime.cluster.catalog.confirm(routed)
        await w.wait_for(lambda: w.lists.get(key).state == "erased")
        assert w.refs() == {MAIN: w.first, "refs/heads/topic": tip}
        assert w.lists.get(WEB).outposts == ()
        assert not replicas(w.cluster[near].runtime).peek(key).register.exists

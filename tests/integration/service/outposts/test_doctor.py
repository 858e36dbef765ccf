"""Tests the ``doctor`` report for an outpost that is stuck until an operator intervenes."""

import asyncio
import os
import shlex
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from node.cli.client.rest import acting_with
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.running.statuses import node_status
from node.cli.diagnose.doctor import outposts
from node.protocol.model.reasons import Reason
from node.records.access.credentials import operators
from node.service.cluster.nodes import NodeUpdate
from tests.support.in_process.outposts import MAIN, WEB, resolved, world
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.terminal import Terminal


async def findings(w, nodes=None, who="ada"):
    """Runs the outpost check of ``doctor``, treating the nodes as a local cluster."""

    def check():
        places = [
            ClusterNode(node, int(w.site.url(node).rpartition(":")[2]), w.site.folder)
            for node in nodes or w.regions
        ]
        with acting_with(SimpleNamespace(secret=lambda _: w.tokens[who])):
            return outposts.outposts_reconciled(
                {each: node_status(replace(each, address=each.url)) for each in places}
            )

    return await asyncio.to_thread(check)


def report(w):
    return w.cluster[w.leader()].service.outposts.of(WEB)[0].report


def limit_packs(w, node, size_bytes):
    git = w.cluster[node].store._git
    git.limits = replace(git.limits, pack_bytes_max=size_bytes)
    w.cluster[node].store._shared.limits = git.limits


async def test_doctor_reports_a_stuck_backlog_until_the_cause_is_fixed(tmp_path):
    program = tmp_path / "pre-receive"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    async with world(tmp_path, pack_bytes_max=200_000, pre_receive=program) as w:
        assert await findings(w) == []
        await w.add_outpost(policy="manual")
        near = w.leader()
        bob = await w.clone("bob", w.leader())
        limit_packs(w, near, 200_000)
        with w.paused():
            for name in "abc":
                tip = await bob.commit(name, os.urandom(100_000).hex())
                await bob.push()
            program.chmod(0o644)
        await w.wait_for(lambda: report(w).problem)
        assert await findings(w, who="bob") == []
        assert [each.state for each in await findings(w)] == ["note"]
        with patch("node.service.checks.outposts.FAILING_S", 0.1):
            (found,) = await findings(w)
        assert found.state == "problem"
        assert "has not been reconciled" in found.detail
        program.chmod(0o755)
        assert (await w.equal())[MAIN] == tip
        assert [each.state for each in await findings(w)] == ["ok"]

        ada = await w.clone("ada", A)
        with w.paused():
            await ada.commit("us"), await bob.commit("eu")
            await ada.push(), await bob.push()
        await w.wait_for(lambda: report(w).conflicts and not report(w).problem)
        (found,) = await findings(w)
        assert found.state == "problem"
        assert found.fix.endswith(f"gitquorum repo conflicts {WEB}")


@pytest.mark.long
async def test_the_suggested_command_unblocks_a_removal_after_a_region_is_lost(tmp_path, capsys):
    async with world(tmp_path) as w:
        await w.add_outpost()
        near = w.leader()
        key = w.outpost().id
        home = w.site.service
        await w.cut()
        await w.wait_for(
            lambda: (
                report(w).problem == Reason.HOME_UNREACHABLE.sentence()
                and home.outposts.of(WEB)[0].report is None
            )
        )
        assert [(each.state, "cannot reach home" in each.detail) for each in await findings(w)] == [
            ("note", True)
        ]
        await home.names.delete(await resolved(w), by=OPERATOR, key=None)
        await w.site.create(WEB)
        (found,) = await findings(w)
        assert found.state == "problem"
        assert "restore the link" in found.fix
        assert "accept-loss" not in found.fix

        await home.nodes.update("operator", near, NodeUpdate(draining=True))
        own = w.cluster[A].runtime.cluster.outposts.own
        await w.wait_for(
            lambda: key in own and own[key].problem == Reason.VOTERS_UNREACHABLE.sentence()
        )
        (found,) = await findings(w, [A])
        assert found.state == "problem"
        assert f"the removal of {WEB}@eu waits" in found.detail
        command = found.fix.partition("gitquorum ")[2] + " --yes"
        assert shlex.split(command)[2] == key
        shell = Terminal(w.site.url(A), w.tokens["ada"], tmp_path, capsys)
        operator = operator_secret(w)
        await shell.run(command, code=1)
        await shell.run(
            command.replace("--no-outpost eu", "--no-outpost us"), token=operator, code=2
        )
        await shell.run(command, token=operator)
        assert await findings(w, [A]) == []
        assert w.lists.get(key).state == "abandoned"


def operator_secret(w):
    return operators.secret(
        "gitquorum", A, w.cluster[A].clock.wall_ms() // 1000, w.cluster.signers[A].sign
    )

"""An intent to merge holds only in the repository in which it was given."""

import pytest
from structlog.testing import capture_logs

from node.protocol.model.metadata_refs import INTENTS_REF
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.fakes.journal import MemoryJournal
from tests.support.github import WEB
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.moves import node_ids
from tests.support.in_process.operator_terminal import OperatorTerminal
from tests.support.in_process.outposts import world
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import ROLES, Team, team, text

pytestmark = [pytest.mark.slow, pytest.mark.long]


async def test_a_rename_keeps_an_intent_and_an_undeletion_ends_it(tmp_path, capsys):
    async with team(tmp_path, trash_days=7) as t, terminal(t.site, capsys) as shell:
        await t.protect(**STRICT)
        q = Queue(t)
        one, two = [await q.ready(name) for name in ("one", "two")]
        await q.ask(one)
        await q.ask(two)
        first = await q.candidate(one)
        second = await q.candidate(two)

        await shell.run(f"repo fork {WEB} acme/fork")
        fork = await q.service.reads.read(RepositoryName.parse("acme/fork"), Consistency.LOCAL)
        assert INTENTS_REF not in fork.refs

        await shell.run(f"repo rename {WEB} acme/shop")
        status = {"context": "ci", "state": "success"}
        await t.dave("POST", f"/api/v3/repos/acme/shop/statuses/{first.commit}", status)
        assert (await Queue(t, name="acme/shop").landed(one)).commit == first.commit

        await shell.run("repo delete acme/shop --yes")
        await shell.run("repo undelete acme/shop --as acme/store")
        await shell.run(f"repo rename acme/store {WEB}")
        await q.report(second.commit)
        assert (await q.ended(two)).cause == "restored"
        assert await q.branches() == []


async def test_a_restore_starts_no_merge(tmp_path, capsys, monkeypatch):
    saved = tmp_path / "saved"
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        number = await t.propose("one")
        await Queue(t).ask(number)
        await shell.run(f"backup {saved}")

    make = MemoryJournal.__init__
    monkeypatch.setattr(
        MemoryJournal,
        "__init__",
        lambda self, node, **more: make(self, node, **more | {"journal": "another founding"}),
    )
    async with site(tmp_path / "new") as here, terminal(here, capsys) as shell:
        await shell.run(f"restore {saved} --trust-names")
        t = Team(here, t.tokens)
        q = Queue(t)
        restored = await q.register()
        await q.idle()
        assert (await q.register()).refs == restored.refs
        assert (await q.ended(number)).cause == "restored"

        await t.review(number)
        await q.idle()
        assert (await q.pull(number)).is_open
        assert INTENTS_REF not in (await q.register()).refs
        await q.ask(number)
        await q.landed(number)


async def test_a_recovery_starts_no_merge(tmp_path, capsys):
    with capture_logs():
        async with forwarding_site(tmp_path, node_ids(5)) as here:
            root = (await here.account("root", admin=True)).token
            t = Team(here, {name: (await here.account(name)).token for name in ROLES})
            await here.create(WEB, {"text": text()}, grants=ROLES)
            await t.protect(approvals=1)
            number = await t.propose("one")
            outsider, (*dead, survivor) = await here.places(WEB)
            q = Queue(t, here.cluster[survivor].service)
            await q.ask(number)

            await switch_off(here, dead)
            shell = OperatorTerminal(here, outsider, root, capsys)
            for node in dead:
                await shell.run(f"node drain {node}")
            await shell.run(f"repo recover {WEB} --accept-loss")
            assert (await q.ended(number)).cause == "restored"


async def test_an_automatic_merge_runs_at_home_and_reaches_an_outpost(tmp_path):
    async with world(tmp_path) as w:
        t = Team(w.site, w.tokens)
        await t.protect(approvals=0, statuses=["ci"], strict=True)
        t.dave = t.ada
        q = Queue(t)
        number = await t.propose("one")
        await q.report(await t.tip("one"))
        await q.ask(number)
        candidate = await q.candidate(number)
        await w.add_outpost()
        await w.equal()
        assert INTENTS_REF not in w.register("eu").refs

        await q.report(candidate.commit)
        await q.landed(number)
        refs = await w.equal()
        assert refs["refs/heads/main"] == candidate.commit
        assert f"refs/heads/{candidate.branch}" not in refs

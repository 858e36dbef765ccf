"""Imported pull requests tell nobody, and keep their commits."""

import pytest
from msgspec.structs import replace

from tests.integration.service.delivery.post import mailing, say, shorten_pauses
from tests.support.code_owners import asked, furnish
from tests.support.github import WEB
from tests.support.hooks import Hooks
from tests.support.imported_pulls import (
    GONE,
    Source,
    body_of,
    changed,
    comment,
    on_line,
    review,
    source_pull,
)
from tests.support.in_process.garbage import SOON, short_delays  # noqa: F401
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.pulls import Team, team
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.usefixtures("unpaced_queries")]


async def test_an_import_and_its_update_tell_no_hook_and_send_no_mail(tmp_path, monkeypatch):
    shorten_pauses(monkeypatch)
    async with mailing(tmp_path, hook_targets=(TARGET,)) as (t, post):
        await furnish(t)
        hooks = Hooks(t.site)
        await hooks.add("ci")
        service = t.site.service.pulls
        old = Source(t)

        async def push(content, *options, by=t.ada):
            tips = {"topic-1": old.commit("prod/deploy", content)}
            known = await old.clone.branches(t.ada)
            assert await old.clone.push(by, tips, known, options=options) == ""
            await until(lambda: not service.owners._pushed)
            return old.head

        said = {"body": "@rita", "comments": (comment(1, "@dave"),), "reviews": (review(2),)}
        pulls = [old.pull(2, author=GONE, **said), old.pull(3, state="merged", **said)]
        head = await push("1\n", "imported-refs")
        pulls.append(source_pull(1, old.main, head, has_branch=True, **said))
        await old.send(*pulls)
        head = await push("2\n", "imported-refs")
        await old.send(changed(pulls[2], head_commit=head), changed(pulls[0], title="Other"))
        await service.abandoned._round()
        assert await post.news() == {}
        assert hooks.actions("ci") == []
        assert await asked(t, 1) == []

        await push("3\n", by=t.bob)
        await say(t.rita, "Still needed?")
        assert set(await post.news()) == {"dave", "bob", "carol"}
        assert {action for action, _ in hooks.actions("ci")} == {
            "synchronize",
            "review_requested",
            "created",
        }


async def test_only_an_admin_can_mark_a_push_as_an_import(tmp_path):
    async with team(tmp_path, hook_targets=(TARGET,)) as t:
        await furnish(t)
        hooks = Hooks(t.site)
        await hooks.add("ci")
        old = Source(t)
        pull = old.pull(1, has_branch=True)
        assert await old.push("refs/heads/topic-1", "imported-refs", by=t.ada) == ""
        await old.send(pull)

        tips = {"topic-1": old.commit("prod/deploy", "1\n")}
        known = await old.clone.branches(t.ada)
        assert await old.clone.push(t.bob, tips, known, options=["imported-refs"]) == ""
        await until(lambda: not t.site.service.pulls.owners._pushed)
        assert await asked(t, 1)
        await until(lambda: "synchronize" in dict(hooks.actions("ci")))


async def test_a_batch_cannot_bring_back_a_removed_commit(tmp_path, capsys):
    async with team(tmp_path, **SOON) as t, terminal(t.site, capsys) as shell:
        old = Source(t)
        pull = old.pull(1, state="closed")
        secret = pull.head_commit
        stacked = source_pull(2, old.main, old.commit(content="later\n", onto=secret))
        await old.send(pull)
        await shell.run(f"repo sweep {WEB} --yes --commit {secret}")

        for each in (changed(pull, title="Other"), stacked):
            await t.ada("POST", "pulls/imported", body_of([each], old.pack([each])), status=422)
        await t.bob("GET", f"commits/{secret}", status=422)
        assert await old.send(old.pull(3)) == ["created"]


async def test_the_commits_survive_a_sweep_and_a_restore_and_are_no_evidence(tmp_path, capsys):
    saved = tmp_path / "saved"
    async with team(tmp_path / "old", **SOON) as t, terminal(t.site, capsys) as shell:
        old = Source(t)
        reviewed = old.commit(content="replaced\n", onto=old.main)
        secret = old.pull(5, state="closed")
        pulls = [
            old.pull(1),
            old.pull(2, state="closed", has_branch=True, reviews=(review(1, commit=reviewed),)),
            old.pull(3, state="merged", has_branch=True, comments=(on_line(1),)),
            source_pull(4, None, "1" * 40, state="merged", merge_commit="2" * 40),
        ]
        pulls.append(old.pull(7, has_branch=True, author=GONE))
        assert await old.push("refs/heads/topic-7", "imported-refs", by=t.ada) == ""
        pulls[2] = replace(pulls[2], merge_commit=old.main, reviews=(review(2),))
        await old.send(*pulls, secret, source_pull(6, None, None, state="closed"))
        await shell.run(f"repo sweep {WEB} --yes")
        await shell.run(f"backup {saved}")

    async with site(tmp_path / "new", **SOON) as here, terminal(here, capsys) as shell:
        await shell.run(f"restore {saved} --trust-names")
        restored = Team(here, t.tokens)
        await restored.bob.get(f"commits/{reviewed}")
        await shell.run(f"repo sweep {WEB} --now --yes --commit {secret.head_commit}")
        await restored.bob("GET", f"commits/{secret.head_commit}", status=422)
        for pull in pulls[:3]:
            shown = await restored.bob.get(f"pulls/{pull.number}/commits")
            assert [each["sha"] for each in shown] == [pull.head_commit]
        report = await shell.run(f"repo reviews {WEB} main --csv", code=1)
        assert "Change" not in report.out
        old.t = restored
        assert await old.send(*pulls) == ["unchanged"] * 5
        await restored.review(7)
        await restored.review(7, by=restored.dave)
        assert (await restored.bob.get("pulls/7"))["review_decision"] == "approved"
        await restored.review(1)
        await restored.at(A, "dave")("PUT", "pulls/1/merge", {})

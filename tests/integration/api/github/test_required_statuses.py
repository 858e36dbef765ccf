"""A ref whose rule requires statuses moves only to a commit that has them, by every way of
writing."""

import asyncio
import json
from unittest.mock import AsyncMock

import pytest

from node.common.ports.errors import FetchFailed
from node.common.ports.objects import EMPTY_PACK
from node.protocol.messages import Commit, Pong, Prepare
from node.protocol.model.names import RepositoryName
from node.records.access.protection import reporters
from node.records.access.rules import Credential
from node.service.metadata import statuses
from node.service.metadata.required import RequiredStatuses
from node.service.read.reads import Consistency
from node.service.write.command import Command
from tests.support.github import NATIVE, WEB, Api, file, files
from tests.support.in_process.outposts import MAIN, world
from tests.support.in_process.runtime import A, B, C, push_to
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, tokens, user
from tests.support.values.git import git

LACKS = "lacks required statuses"


async def furnished(here, rules):
    """Creates ``main`` and a later commit on ``topic``, and then the owner's rules.
    Returns both commits."""
    await here.edit(
        {"ada": user("ada"), "bob": user("bob"), "acme": group(ada="admin", bob="write")}
    )
    first = await here.create(WEB, {"a": "1"})
    second = await here.commit(WEB, {"a": "2"}, branch="topic", onto=first)
    await here.edit({"acme": {"protect": rules}})
    return first, second


async def report(api, commit, **states):
    for context, state in states.items():
        await api("POST", f"statuses/{commit}", {"context": context, "state": state})


@pytest.mark.usefixtures("unpaced_queries")
async def test_every_route_that_moves_a_ref_needs_the_statuses(tmp_path):
    async with site(tmp_path) as here:
        rules = {
            pattern: {"statuses": ["ci"]}
            for pattern in ("HEAD", "refs/heads/release/*", "refs/tags/v*")
        }
        first, second = await furnished(here, rules)
        ada = Api(here, token="ada-all")
        bob = Api(here, token="bob-all")
        tag = await ada.create("tags", tag="v2", message="Two", object=second, type="commit")
        blob = (await ada.get("contents/a"))["sha"]
        new_commits = [
            ("PUT", "contents/b", file()),
            ("DELETE", "contents/a", {"message": "Work", "sha": blob}),
            ("POST", "merges", {"base": "main", "head": "topic"}),
            ("POST", NATIVE, files({"b": "1"})),
        ]
        moves = [
            ("POST", "git/refs", {"ref": "refs/heads/release/1", "sha": second}),
            ("POST", "git/refs", {"ref": "refs/tags/v2", "sha": tag}),
            ("POST", "releases", {"tag_name": "v3", "target_commitish": "topic"}),
            (
                "POST",
                f"/repos/{WEB}/restore-ref",
                {"ref": "refs/heads/release/2", "to": second, "expected": None},
            ),
            ("PATCH", "git/refs/heads/main", {"sha": second}),
            ("PATCH", f"/repos/{WEB}", {"head": "refs/heads/topic"}),
        ]
        default_branch = ("PATCH", f"/api/v3/repos/{WEB}", {"default_branch": "topic"})
        before = await ada.get(f"/repos/{WEB}/refs")
        for method, path, body in [*new_commits, *moves, default_branch]:
            answer = await ada(method, path, body, 409 if "restore-ref" in path else 422)
            assert f"{LACKS}: ci is missing" in answer.body.decode(), path
        response = await bob("POST", "git/refs", {"ref": "refs/tags/main", "sha": second}, 422)
        assert "would hide refs/heads/main" in response.json["message"]
        for name, commit in (
            ("origin/main", first),
            ("origin/release/9", second),
            ("origin", second),
        ):
            tag = {"ref": f"refs/tags/{name}", "sha": commit}
            refused = await bob("POST", "git/refs", tag, 422)
            assert "would hide refs/heads/" in refused.json["message"]
        refused = await bob("POST", "releases", {"tag_name": "origin/HEAD"}, 403)
        assert "would hide refs/heads/main" in refused.body.decode()
        assert (
            "default branch first"
            in (await ada("DELETE", "git/refs/heads/main", None, 422)).json["message"]
        )
        assert await ada.get(f"/repos/{WEB}/refs") == before
        assert await ada.get("releases") == []
        assert (
            LACKS
            in (
                await ada(
                    "POST", "/api/v3/orgs/acme/repos", {"name": "new", "auto_init": True}, 422
                )
            ).json["message"]
        )

        await report(bob, second, ci="success")
        for method, path, body in moves:
            await ada(method, path, body)
        assert (await ada.get(f"/repos/{WEB}"))["head"] == "refs/heads/topic"
        assert (
            LACKS
            in (
                await ada("PATCH", "git/refs/heads/release/1", {"sha": first, "force": True}, 422)
            ).json["message"]
        )
        await ada("DELETE", "git/refs/heads/release/1")


async def test_a_branch_that_moves_while_it_is_checked_does_not_become_the_default(
    tmp_path, monkeypatch
):
    async with site(tmp_path) as here:
        _, second = await furnished(here, {"HEAD": {"statuses": ["ci"]}})
        ada = Api(here, token="ada-all")
        unmet = RequiredStatuses.unmet
        await report(ada, second, ci="success")

        async def then_moved(*arguments):
            found = await unmet(*arguments)
            await ada("PUT", "contents/b", file(branch="topic"))
            return found

        monkeypatch.setattr(RequiredStatuses, "unmet", then_moved)
        answer = await ada("PATCH", f"/repos/{WEB}", {"head": "refs/heads/topic"}, 422)
        assert "try again" in answer.json["detail"]
        assert (await ada.get(f"/repos/{WEB}"))["head"] == MAIN


async def test_statuses_are_read_with_a_majority_and_only_where_a_rule_requires_them(
    tmp_path, monkeypatch
):
    async with site(tmp_path, (A, B, C), suspect_after_s=60) as here:
        _, second = await furnished(here, {"HEAD": {"statuses": ["ci"]}})
        near = Api(here, A, "bob-all")
        far = Api(here, C, "bob-all")
        move = ("PATCH", "git/refs/heads/main", {"sha": second})
        await report(far, second, ci="success")
        here.cluster.network.rule = lambda _, to, sent: (
            None if to == C and isinstance(sent, Prepare | Commit | Pong) else 0.001
        )
        await report(near, second, ci="failure")
        service = here.cluster[C].service
        assert "ci has failed" in dict((await _push_main(service, second)).rejections)[MAIN]

        async def unreadable(*_):
            raise FetchFailed("git failed")

        await report(near, second, ci="success")
        with monkeypatch.context() as patch:
            patch.setattr(statuses, "of_commits", unreadable)
            assert "Cannot read the required statuses" in (await near(*move, 503)).json["message"]
            await near("PUT", "contents/b", file(branch="topic"))
        await near(*move)


async def _push_main(service, commit):
    """Pushes without the read with which a client begins, and which would let the node catch up."""
    name = RepositoryName.parse(WEB)
    old = (await service.reads.read(name, Consistency.LOCAL)).refs[MAIN].oid
    return await push_to(
        service, name, [Command(MAIN, old, commit)], EMPTY_PACK, by=Credential.of("bob-all")
    )


@pytest.mark.usefixtures("unpaced_queries")
async def test_stock_git_and_the_commands_name_what_is_missing(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        first, second = await furnished(here, {})
        ada = Api(here, token="ada-all")
        client = here.client(WEB)

        async def push(who, *refs, to=WEB):
            return await asyncio.to_thread(
                git, "-C", client, "push", shell.remote(to, f"{who}-all"), *refs, check=False
            )

        await shell.run(
            "repo protect acme HEAD --status build --status lint --status test", token="ada-all"
        )
        await shell.run("repo protect acme HEAD --no-status", token="bob-all", code=3)
        warned = await shell.run(
            f"repo protect {WEB} main --status docs --strict --bypass ada --yes"
        )
        assert "the rule of acme for HEAD applies too" in warned.err
        shown = (await shell.run(f"repo protect {WEB}")).out
        assert "docs; strict; bypass: ada" in shown
        assert shown.splitlines()[-1].split() == [
            "HEAD",
            "write",
            "admin",
            "build,",
            "lint,",
            "test",
            "acme",
        ]
        ran = await shell.run(f"repo protect {WEB} --json")
        assert json.loads(ran.out)["acme:HEAD"]["statuses"][0] == "build"
        assert "statuses docs, strict, bypass by ada" in (await shell.run("access log")).out

        await report(ada, second, BUILD="success", lint="pending", test="failure")
        said = await push("bob", "topic:main", "topic:other")
        assert f"{second[:12]} {LACKS}: docs is missing, lint is pending, test has failed)" in said
        assert "[new branch]" in said
        await report(ada, second, lint="success", test="success")
        assert "rejected" not in await push("ada", "topic:main")

        # Strict refuses a rewind to a commit that has passed, even if the rules allow force pushes.
        await report(ada, first, build="success", lint="success", test="success", docs="success")
        await here.edit({WEB: {"grants": {"bob": "admin"}}})
        assert "must contain the current one" in await push("bob", "--force", "main")
        await shell.run(f"repo protect {WEB} main --no-status")
        assert "forced update" in await push("bob", "--force", "main")

        # Any first branch would become the default branch, so a new repository gets its first
        # commit through another ref.
        assert LACKS in (await shell.run(f"repo import {client} acme/new", code=1)).err
        await shell.run("repo create acme/new")
        assert LACKS in await push("bob", "topic", to="acme/new")
        assert "rejected" not in await push("bob", "main:refs/ci/first", to="acme/new")
        for context in ("build", "lint", "test"):
            await ada(
                "POST",
                f"/api/v3/repos/acme/new/statuses/{first}",
                {"context": context, "state": "success"},
            )
        assert "rejected" not in await push("bob", "main", to="acme/new")
        await shell.run("repo protect 'acme/*' HEAD --status build --bypass root --yes")
        await shell.run(f"repo import {client} acme/imported")

        for wrong in (
            "main --strict",
            "--status ci",
            "main --status ci --off",
            "main --status ci --no-status",
        ):
            await shell.run(f"repo protect acme {wrong}", code=2)


@pytest.mark.usefixtures("unpaced_queries")
async def test_an_option_changes_only_the_setting_that_it_names(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await furnished(here, {})

        async def after(options):
            said = await shell.run(f"repo protect {WEB} main {options} --yes")
            rule = here.service.access.state.named(WEB).protect[MAIN]
            return rule.statuses, rule.strict, rule.bypass, "still exempts ada" in said.err

        assert await after("--status ci --strict --bypass ada") == (("ci",), True, ("ada",), False)
        assert await after("--status lint") == (("lint",), True, ("ada",), True)
        assert await after("--no-strict") == (("lint",), False, ("ada",), False)
        assert await after("--no-bypass --strict") == (("lint",), True, (), False)
        for wrong in (
            "other --no-strict",
            "main --bypass ada --no-bypass",
            "main --strict --no-status",
            "main --no-bypass --off",
        ):
            await shell.run(f"repo protect {WEB} {wrong}", code=2)


@pytest.mark.long
async def test_an_outpost_reads_the_statuses_at_home_and_home_checks_them_again(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        bob = await w.clone("bob", w.leader())
        home = Api(w.site, token=w.tokens["ada"])
        await w.site.edit({WEB: {"protect": {MAIN: {"statuses": ["ci"]}}}})
        await w.cluster[w.leader()].service.access.refresh()
        passed = await bob.commit("one")
        failed = await bob.commit("two")
        await bob.push("main:topic")
        await w.equal()
        assert "ci is missing" in await bob.push(ok=False)
        for commit in (passed, failed):
            await report(home, commit, ci="success")
        await bob.push(f"{passed}:{MAIN}")
        assert (await w.equal())[MAIN] == passed
        with w.paused():
            await bob.push()
            await report(home, failed, ci="failure")
        refs = await w.equal()
        assert refs[MAIN] == passed
        assert refs[f"refs/conflicts/eu/heads/main/{failed[:10]}"] == failed

        await report(home, failed, ci="success")
        await w.cut()
        assert "cannot read the required statuses" in await bob.push(ok=False)
        await bob.push("main:other")


@pytest.mark.usefixtures("unpaced_queries")
async def test_the_pages_set_an_owners_rules_and_show_them_as_inherited(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        bob = await here.account("bob")
        await here.edit({"acme": group(ada="admin", bob="write")})
        await here.create(WEB, grants={"bob": "admin"})
        rule = {
            "do": "protect",
            "pattern": "HEAD",
            "statuses": "ci/build, <b>lint",
            "strict": "yes",
            "sure": "yes",
        }
        assert (await bob.post("/-/admin/groups/acme", rule | {"token": bob.token})).status == 404
        for page in ("/-/admin/groups/acme", "/-/account"):
            assert (await ada.post(page, rule)).status == 403
            assert (await ada.post(page, rule | {"statuses": "", "token": ada.token})).status == 422
            assert (await ada.post(page, rule | {"token": ada.token})).status == 303
            assert (
                "statuses: ci/build, <b>lint · merge queue (strict) Edit Remove"
                in await ada.reads(page)
            )
        own = rule | {"pattern": "main", "token": bob.token}
        assert "reports count" in words(
            await bob.post(f"/{WEB}/settings", {"do": "protect", "pattern": "a", "statuses": "ci"})
        )
        assert "names no token" in words(
            await bob.post(f"/{WEB}/settings", own | {"reporters": "token:CI"})
        )
        await here.edit({WEB: {"tokens": {"CI": tokens("web", "write")["write"]}}})
        assert (
            await bob.post(f"/{WEB}/settings", own | {"reporters": "Ada token:CI"})
        ).status == 303
        assert "reported by: ada, token:CI" in await bob.reads(f"/{WEB}/settings")
        text = await bob.reads(f"/{WEB}/settings")
        assert "merge queue (strict) · inherited from acme Only an admin of acme" in text
        removal = {"do": "unprotect", "pattern": "HEAD", "sure": "yes"}
        await bob.post(f"/{WEB}/settings", removal | {"token": bob.token})
        assert "inherited" in await bob.reads(f"/{WEB}/settings")
        await ada.post("/-/admin/groups/acme", removal | {"token": ada.token})
        assert "inherited" not in await bob.reads(f"/{WEB}/settings")


@pytest.mark.usefixtures("unpaced_queries")
async def test_only_the_reports_of_the_named_reporters_count(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        _, second = await furnished(here, {})
        await here.edit({WEB: {"tokens": tokens("web", "write")}, "qa": group(bob="read")})
        ada, bob, job = (Api(here, token=each) for each in ("ada-all", "bob-all", "web-write"))

        async def refusal():
            return (await ada("PATCH", "git/refs/heads/main", {"sha": second}, 422)).json["message"]

        await shell.run(f"repo protect {WEB} main --reporter bob", code=2)
        await shell.run("repo protect acme main --status ci --reporter token:write", code=2)
        await shell.run(f"repo protect {WEB} main --status ci --reporter nobody", code=2)
        await shell.run(f"repo protect {WEB} main --status ci --reporter token:typo", code=2)
        assert (
            "every writer's reports count"
            in (await shell.run(f"repo protect {WEB} main --status ci")).err
        )
        await report(bob, second, ci="failure")
        await report(job, second, ci="pending")
        await report(ada, second, ci="success")
        await shell.run("user rename bob rob")
        for reporter, state in (
            ("rob", "has failed"),
            ("qa", "has failed"),
            ("token:write", "is pending"),
            ("root", "is missing"),
        ):
            await shell.run(f"repo protect {WEB} main --reporter {reporter}")
            assert f"ci {state} (only reports by {reporter} count)" in await refusal()

        # Neither the command nor GitHub's API resets the reporters in passing.
        await shell.run(f"repo protect {WEB} main --reporter token:write --reporter rob")
        assert "every writer" not in (await shell.run(f"repo protect {WEB} main --status ci")).err
        await ada(
            "PUT",
            "branches/main/protection",
            {"required_status_checks": {"contexts": ["ci"]}, "enforce_admins": True},
        )
        assert "reported by: token:write, rob" in (await shell.run(f"repo protect {WEB}")).out
        await report(job, second, ci="success")
        await report(ada, second, ci="failure")
        await ada("PATCH", "git/refs/heads/main", {"sha": second})

        await shell.run(f"repo protect {WEB} main --reporter rob")
        assert "nobody's statuses count" in (await shell.run("user disable rob --dry-run")).out
        await shell.run(f"repo protect {WEB} main --reporter write")
        assert "reporters" not in (await shell.run("access export")).out


async def refusal_of(api, commit):
    return (await api("PATCH", "git/refs/heads/main", {"sha": commit}, 422)).json["message"]


@pytest.mark.usefixtures("unpaced_queries")
@pytest.mark.parametrize("reporter", ["qa", "admin"])
async def test_a_failure_without_stored_rights_counts_until_a_reporter_replaces_it(
    tmp_path, monkeypatch, reporter
):
    monkeypatch.setattr("api.github.statuses.rights_of_report", AsyncMock(return_value=None))
    async with site(tmp_path) as here:
        _, commit = await furnished(here, {})
        rule = {"statuses": ["ci"], "reporters": [reporter]}
        await here.edit({"qa": group(ada="read"), WEB: {"protect": {MAIN: rule}}})
        ada = Api(here, token="ada-all")
        bob = Api(here, token="bob-all")
        await report(ada, commit, ci="success")
        await report(bob, commit, ci="failure")
        await report(bob, commit, ci="success")
        assert "ci has failed (bob may have been a reporter" in await refusal_of(ada, commit)
        await report(ada, commit, ci="success")
        await ada("PATCH", "git/refs/heads/main", {"sha": commit})


@pytest.mark.usefixtures("unpaced_queries")
async def test_a_status_has_the_role_of_its_token_and_a_limited_number_of_groups(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(reporters, "GROUPS_MAX", 1)
    async with site(tmp_path) as here:
        _, commit = await furnished(here, {"HEAD": {"statuses": ["ci"], "reporters": ["admin"]}})
        await here.edit({"qa": group(ada="read")})
        ada = Api(here, token="ada-write")
        await report(ada, commit, ci="success")
        assert "ci is missing" in await refusal_of(ada, commit)
        await report(ada, commit, ci="failure")
        await here.edit({"acme": {"protect": {"HEAD": {"reporters": ["qa"]}}}})
        assert "may have been a reporter" in await refusal_of(ada, commit)
        await report(ada, commit, ci="success")
        await ada("PATCH", "git/refs/heads/main", {"sha": commit})

"""An import brings the source's protection rules, or names them and fails. The cluster is real, and
so is a source that is another cluster. The other hosts are mocks."""

from unittest.mock import Mock

import pytest

from node.cli.importing.baseline import digest_of
from node.cli.importing.protection.rule import spelled_out
from tests.support.fakes.source_host import migration
from tests.support.github import Api

pytestmark = pytest.mark.slow

MAIN = "refs/heads/main"
REVIEWED = {"force": [], "approvals": 2}


@pytest.fixture
def hosted(tmp_path, capsys, monkeypatch):
    return lambda product="gitea": migration(tmp_path, capsys, monkeypatch, product)


def protect(move, **fields):
    move.answer("web", "/branch_protections", [{"rule_name": "main", **fields}])


async def rules(move, name="acme/web"):
    return (await move.records()).get(name, {}).get("protect", {})


async def tip(move, ref=MAIN):
    listed = (await move.shell.rest("GET", "/repos/acme/web/refs")).body["refs"]
    return {each["name"]: each["oid"] for each in listed}.get(ref)


async def digests_of(move):
    return (await move.shell.rest("GET", "/access")).body["records"]["acme/web"]["imported"]


def killed_before_writing(patch):
    """The import gets no further than its exemption, and cannot remove that."""

    def die(*_, **__):
        patch.setattr("node.cli.client.exemptions.change", Mock())
        raise OSError

    patch.setattr("node.cli.importing.repository._Import._write", die)


async def refusal_of_write(move, status, **headers):
    api = Api(move.here, token=move.shell.token)
    body = {"message": "Unreviewed", "content": "eA=="}
    answer = await api("PUT", "/api/v3/repos/acme/web/contents/new", body, status, **headers)
    return answer.json["message"]


def missing(move):
    return move.found["web"]["import"]["missing_rules"]


@pytest.mark.long
async def test_an_update_moves_the_branches_that_the_import_has_protected(hosted):
    async with hosted() as move:
        work = move.add("web")
        work.git("branch", "release/1")
        checks = {"enable_status_check": True, "status_check_contexts": ["ci"]}
        listed = [
            {"rule_name": "main", "required_approvals": 2},
            {"rule_name": "release/*", "required_approvals": 1, **checks},
        ]
        move.answer("web", "/branch_protections", listed)
        assert await move.run() == {"web": "imported"}
        brought = {
            MAIN: REVIEWED,
            "refs/heads/release/*": {"force": [], "statuses": ["ci"], "approvals": 1},
        }
        assert await rules(move) == brought

        newest = work.commit("newest")
        work.git("branch", "release/2")
        assert await move.run("--update") == {"web": "updated"}
        assert await tip(move) == newest
        assert await tip(move, "refs/heads/release/2") == newest
        assert await rules(move) == brought

        work.git("commit", "--amend", "-m", "rewritten")
        work.git("branch", "-D", "release/1")
        await move.run("--update --prune")
        assert await tip(move) != newest
        assert await tip(move, "refs/heads/release/1") is None
        assert await rules(move) == brought


@pytest.mark.long
async def test_an_update_edits_no_rule_that_is_not_in_its_way(hosted):
    async with hosted() as move:
        work = move.add("web")
        protect(move, required_approvals=2)
        await move.run()
        before = (await move.shell.rest("GET", "/access/log")).body["changes"]
        work.git("branch", "topic")
        assert await move.run("--update") == {"web": "updated"}
        assert (await move.shell.rest("GET", "/access/log")).body["changes"] == before


@pytest.mark.long
async def test_an_imported_rule_follows_the_source_and_is_never_deleted(hosted):
    async with hosted() as move:
        work = move.add("web")
        await move.run()
        for approvals in (2, 3, 2):
            protect(move, required_approvals=approvals)
            assert await move.run("--update") == {"web": "updated"}
            assert (await rules(move))[MAIN]["approvals"] == approvals
        move.answer("web", "/branch_protections", [])
        newest = work.commit("newest")
        await move.run("--update --prune")
        assert await tip(move) == newest
        assert await rules(move) == {MAIN: REVIEWED}


@pytest.mark.long
@pytest.mark.parametrize("change", [{"approvals": 1}, None])
async def test_a_rule_that_an_admin_has_weakened_stays_so(hosted, change):
    async with hosted() as move:
        move.add("web")
        protect(move, required_approvals=2)
        await move.run()
        await move.here.edit({"acme/web": {"protect": {MAIN: change}}})
        chosen = await rules(move)
        for options in ("", "--update", "--update --prune"):
            await move.run(options)
            assert await rules(move) == chosen
            assert "weakened or removed here" in move.found["web"]["notes"][0]

        protect(move, required_approvals=3)
        assert await move.run("--update", code=1) == {"web": "differs"}
        assert missing(move) == [f"the rule {MAIN}: an admin has chosen a weaker one here"]
        assert await rules(move) == chosen


@pytest.mark.long
async def test_an_update_does_not_pass_a_rule_that_an_admin_has_changed(hosted):
    async with hosted() as move:
        work = move.add("web")
        protect(move, required_approvals=2)
        await move.run()
        await move.here.edit({"acme/web": {"protect": {MAIN: {"push": []}}}})
        before = await tip(move)
        work.commit("newest")
        assert await move.run("--update", code=1) == {"web": "failed"}
        assert await tip(move) == before
        assert await rules(move) == {MAIN: REVIEWED | {"push": []}}


@pytest.mark.long
async def test_a_rule_that_an_admin_has_removed_stays_removed_after_a_restore(hosted, tmp_path):
    async with hosted() as move:
        move.add("web")
        protect(move, required_approvals=2)
        await move.run()
        await move.shell.run("repo protect acme/web main --off --yes")
        await move.shell.run(f"backup {tmp_path}/saved")
        await move.shell.run("repo delete acme/web --permanent --yes")
        await move.shell.run(f"restore {tmp_path}/saved --only acme/web")
        await move.run("--update")
        assert await rules(move) == {}


@pytest.mark.long
async def test_a_killed_update_leaves_nobody_exempt(hosted, monkeypatch):
    async with hosted() as move:
        work = move.add("web")
        protect(move, required_approvals=2)
        await move.run()
        before = await digests_of(move)
        work.commit("newest")
        with monkeypatch.context() as patch:
            killed_before_writing(patch)
            await move.run("--update", code=1)
        assert f"exempt from {MAIN}" in await digests_of(move)
        assert await rules(move) == {MAIN: REVIEWED}
        for headers in ({}, {"X_Gitquorum_Exemption": "guessed"}):
            assert "only by a merge" in await refusal_of_write(move, 422, **headers)

        await move.run("--update")
        assert await digests_of(move) == before


async def test_a_killed_update_leaves_an_archived_repository_archived(hosted, monkeypatch):
    async with hosted() as move:
        work = move.add("web", archived=True)
        await move.run()
        newest = work.commit("newest")
        with monkeypatch.context() as patch:
            killed_before_writing(patch)
            await move.run("--update", code=1)
        assert "exempt from archived" in await digests_of(move)
        assert "is archived" in await refusal_of_write(move, 403)

        await move.run("--update")
        assert await tip(move) == newest
        assert (await move.records())["acme/web"]["archived"]


async def test_an_exemption_that_an_earlier_release_has_left_is_found_and_removed(hosted):
    async with hosted() as move:
        move.add("web")
        protect(move, required_approvals=2)
        await move.run()
        left = REVIEWED | {"force": ["root"], "skip_review": ["root"]}
        digests = {MAIN: digest_of(spelled_out(left))}
        await move.here.edit({"acme/web": {"protect": {MAIN: left}, "imported": digests}})
        found = (await move.shell.run("doctor --json", code=1)).out
        assert f"has left root exempt from the rule {MAIN} of acme/web" in found

        await move.run("--update")
        assert await rules(move) == {MAIN: REVIEWED}


@pytest.mark.long
async def test_what_cannot_be_enforced_is_named_and_fails_until_it_is_accepted(hosted):
    async with hosted() as move:
        move.add("web")
        protect(move, required_approvals=2, require_signed_commits=True)
        move.answer(
            "web", "/tag_protections", [{"name_pattern": "v*", "whitelist_usernames": ["root"]}]
        )
        assert await move.run(code=1) == {"web": "differs"}
        assert missing(move) == [
            "the rule main: it requires signed commits",
            "the rule v* for tags: it names people, teams or keys of the source",
        ]
        assert await rules(move) == {MAIN: REVIEWED, "refs/tags/v*": {"push": ["admin"]}}
        assert await move.run("--missing-rules") == {"web": "unchanged"}
        assert move.found["web"]["notes"][:2] == [f"left out: {each}" for each in missing(move)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("product", "refused", "status", "branches"),
    [
        ("gitea", "/branch_protections", 403, "/branches"),
        ("gitlab", "/protected_branches", 403, "/repository/branches"),
        ("github", "/branches/main/protection", 404, "/branches"),
    ],
)
async def test_a_branch_whose_rule_the_token_may_not_read_is_reserved_for_admins(
    hosted, product, refused, status, branches
):
    async with hosted(product) as move:
        move.add("web")
        move.answer("web", refused, {"message": "no"}, status)
        move.answer("web", branches, [{"name": "main", "protected": True}, {"name": "topic"}])
        assert await move.run(code=1) == {"web": "differs"}
        assert missing(move)[0].startswith("the rule main: it cannot be read")
        assert await rules(move) == {MAIN: {"push": ["admin"]}}


@pytest.mark.long
async def test_a_better_token_replaces_a_stand_in_and_a_worse_one_keeps_the_rule(hosted):
    async with hosted() as move:
        move.add("web")
        move.answer("web", "/branches", [{"name": "main", "protected": True}])
        move.answer("web", "/branch_protections", {}, 403)
        await move.run(code=1)
        protect(move, required_approvals=2)
        await move.run("--update")
        assert await rules(move) == {MAIN: REVIEWED}
        for status in (403, 500):
            move.answer("web", "/branch_protections", {}, status)
            await move.run("--update", code=1)
            assert await rules(move) == {MAIN: REVIEWED}


@pytest.mark.long
async def test_github_has_classic_rules_with_patterns_and_rulesets(hosted):
    async with hosted("github") as move:
        move.add("web", default_branch="main").git("branch", "release/1")
        branches = [
            {"name": "main", "protected": True, "protection": {"enabled": False}},
            {"name": "release/1", "protected": True, "protection": {"enabled": True}},
        ]
        move.answer("web", "/branches", branches)
        classic = {
            "required_status_checks": {"strict": True, "contexts": ["ci"]},
            "required_pull_request_reviews": {"required_approving_review_count": 1},
            "enforce_admins": {"enabled": False},
        }
        move.answer("web", "/branches/release/1/protection", classic)
        nodes = [{"pattern": "release/*", "matchingRefs": {"nodes": [{"name": "release/1"}]}}]
        page = {"pageInfo": {"hasNextPage": False}, "nodes": nodes}
        answer = {"data": {"repository": {"branchProtectionRules": page}}}
        move.host.answer("POST /api/graphql", 200, answer)

        def ruleset(number, target, include, *rules):
            conditions = {"ref_name": {"include": [include], "exclude": []}}
            body = {"id": number, "name": f"set {number}", "target": target}
            move.answer(
                "web", f"/rulesets/{number}", body | {"conditions": conditions, "rules": rules}
            )
            return body

        reviews = {"type": "pull_request", "parameters": {"required_approving_review_count": 2}}
        listed = [
            ruleset(1, "branch", "~DEFAULT_BRANCH", reviews, {"type": "deletion"}),
            ruleset(2, "tag", "refs/tags/v*", {"type": "update"}),
            ruleset(3, "branch", "~ALL", {"type": "required_signatures"}),
            {"id": 4, "enforcement": "evaluate"},
        ]
        move.answer("web", "/rulesets", listed)
        await move.run(code=1)
        assert missing(move) == ["the rule set 3: it has required_signatures"]
        exempt = {"bypass": ["admin"], "skip_review": ["admin"]}
        assert await rules(move) == {
            "HEAD": REVIEWED,
            "refs/tags/v*": {"force": []},
            "refs/heads/release/*": {
                "force": [],
                "statuses": ["ci"],
                "strict": True,
                "approvals": 1,
                **exempt,
            },
        }


async def test_a_plan_of_github_without_protection_fails_no_import(hosted):
    async with hosted("github") as move:
        move.add("web", private=True)
        move.answer("web", "/rulesets", {"message": "Upgrade to GitHub Pro"}, 403)
        move.answer("web", "/branches", [])
        assert await move.run() == {"web": "imported"}


@pytest.mark.long
async def test_gitlab_separates_pushing_from_merging(hosted):
    def levels(push, merge):
        return {
            "push_access_levels": [{"access_level": push}],
            "merge_access_levels": [{"access_level": merge}],
        }

    async with hosted("gitlab") as move:
        move.add("web")
        listed = [
            {"name": "main", **levels(0, 30)},
            {"name": "*-stable", **levels(40, 40)},
            {"name": "develop", **levels(40, 30)},
        ]
        move.answer("web", "/protected_branches", listed)
        tags = [{"name": "v*", "create_access_levels": [{"access_level": 40}]}]
        move.answer("web", "/protected_tags", tags)
        approvals = {"rule_type": "any_approver", "approvals_required": 2}
        move.answer("web", "/approval_rules", [approvals | {"protected_branches": listed[:1]}])
        await move.run()
        assert await rules(move) == {
            MAIN: REVIEWED,
            "refs/heads/**/*-stable": {"push": ["admin"], "force": []},
            "refs/heads/develop": {"force": [], "approvals": 0, "skip_review": ["admin"]},
            "refs/tags/v*": {"push": ["admin"]},
        }


async def test_a_single_import_reads_another_clusters_rules_with_gits_password(hosted):
    async with hosted() as move:
        await move.here.account("bob")
        await move.here.edit({"old": {"kind": "group"}})
        await move.here.create("old/web", {"a": "b"})
        own = {MAIN: REVIEWED, "refs/tags/v*": {"push": ["bob"]}}
        inherited = {MAIN: {"statuses": ["ci"]}}
        await move.here.edit({"old/web": {"protect": own}, "old": {"protect": inherited}})
        printed = await move.shell.run(
            f"repo import {move.shell.remote('old/web')} acme/web", code=1
        )
        assert "the rule refs/tags/v*: it names people" in printed.err
        assert "the repository:" not in printed.err
        assert move.shell.token not in printed.err + printed.out
        assert await rules(move) == {
            MAIN: REVIEWED | {"statuses": ["ci"]},
            "refs/tags/v*": {"push": ["admin"]},
        }


async def test_a_writer_who_may_not_set_rules_does_not_succeed(hosted):
    async with hosted() as move:
        bob = await move.here.account("bob")
        await move.here.create("old/web", {"a": "b"}, protect={"refs/heads/next": REVIEWED})
        await move.here.create("acme/web", grants={"bob": "write"})
        line = f"repo import --update {move.shell.remote('old/web')} acme/web"
        printed = await move.shell.run(line, token=bob.token, code=1)
        assert "the rule refs/heads/next: the protection rules were not written" in printed.err

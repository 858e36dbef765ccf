"""An import brings an owner's people with their rights, and gives nothing to a namesake.
The cluster is real, and Gitea is a mock."""

import json
import stat
from contextlib import asynccontextmanager

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.command import options
from node.cli.importing.people import edits
from node.protocol.features import Feature
from node.records.pulls.owners.names import OwnerNames
from tests.support.fakes.gitea_people import GiteaPeople
from tests.support.fakes.source_host import migration
from tests.support.values.ssh import public_line

pytestmark = pytest.mark.slow

MAIN = "refs/heads/main"
UPDATE = "--update --yes"


@pytest.fixture
def hosted(tmp_path, capsys, monkeypatch):
    @asynccontextmanager
    async def organization():
        async with migration(tmp_path, capsys, monkeypatch) as move:
            acme = GiteaPeople(move, tmp_path / "acme.txt")
            acme.web = move.add("web", private=True)
            acme.team("Owners", ["olga"], "owner")
            acme.team("Devs", ["bob", "dana"], "write", ["web"])
            yield acme

    return organization


def protect(acme, **fields):
    acme.move.answer("web", "/branch_protections", [{"rule_name": "main", **fields}])


async def test_everybody_can_do_what_they_could_and_no_more(hosted):
    async with hosted() as acme:
        acme.move.add("open", has_wiki=True)
        acme.move.add_wiki("open")
        acme.user("Rex", restricted=True)
        acme.user("lena", prohibit_login=True)
        acme.user("ina", active=False)
        acme.user("admin", is_admin=True)
        acme.team("audit", ["aude", "lena", "ina"], "read", can_create_org_repo=True)
        acme.team("bots", ["bot"], "write", units={"wiki": "none"})
        acme.team("support", ["Rex", "admin"], "write", units={"code": "none", "wiki": "none"})
        acme.collaborate("web", "cora", "admin")
        acme.keys["web"] = [{"key": public_line(), "title": "CI", "read_only": True}]
        acme.keys["bob"].append({"key": "ssh-dss AAAA", "title": "old"})

        printed = await acme.printed("--yes")

        admins = {"olga": "admin", "admin-gitea": "admin"}
        assert await acme.roles("web") == admins | {
            "aude": "read",
            "bob": "write",
            "bot": "write",
            "ci": "read",
            "cora": "admin",
            "dana": "write",
        }
        readers = dict.fromkeys(("aude", "bob", "bot", "dana"), "read")
        assert await acme.roles("open") == admins | readers | {"bot": "write"}
        assert await acme.roles("open.wiki") == admins | readers

        records = await acme.records()
        assert records["acme"]["grants"] == {"acme-audit": "read"}
        assert records["acme"]["creators"] == {"acme-audit": "admin"}
        assert [name for name, each in records.items() if each.get("admin")] == ["root"]
        for name in ("lena", "ina"):
            assert records[name]["disabled"]
            assert records[name].keys().isdisjoint({"keys", "tokens"})
        assert all(each["mail_off"] for each in records.values() if "email" in each)
        assert list(records["bob"]["keys"]) == ["my-laptop"]
        assert "the key 'old' of bob was left out" in printed

        tokens = acme.tokens()
        assert tokens.keys() == {*admins, *readers, "cora", "rex"}
        assert "gqt_" not in printed + acme.plan.read_text()
        assert stat.S_IMODE(acme.plan.with_suffix(".tokens.csv").stat().st_mode) == 0o600
        who = await acme.move.shell.rest("GET", "/whoami", token=tokens["bob"])
        assert who.body["account"] == "bob"


async def test_rules_and_code_owners_name_the_mapped_people_in_every_later_run(hosted):
    async with hosted() as acme:
        acme.team("Q.A", ["quinn"], "read", ["web"])
        (acme.web.path / "CODEOWNERS").write_text("a/.* @bob @acme/Q.A\nb/.* @dana\n")
        acme.web.git("add", "CODEOWNERS")
        acme.web.commit("owners")
        protect(
            acme,
            enable_push=True,
            enable_push_whitelist=True,
            push_whitelist_usernames=["bob"],
            required_approvals=1,
            enable_approvals_whitelist=True,
            approvals_whitelist_teams=["Devs", "Q.A"],
        )
        await acme.move.here.account("dana")
        await acme.printed("--dry-run")
        acme.decide("bob", "create robert")
        acme.decide("dana", "create dana2")

        assert await acme.run() == {"web": "imported"}
        rule = {
            "force": [],
            "approvals": 1,
            "approvers": ["acme-devs", "acme-q-a"],
            "skip_review": ["robert"],
        }
        assert (await acme.records())["acme/web"]["protect"] == {MAIN: rule}
        names = OwnerNames(acme.move.here.service.access.state, "acme/web")
        assert names.resolve("@bob") == "robert"
        assert names.resolve("@acme/q.a") == "acme-q-a"
        assert acme.move.found["web"]["notes"][0] == (
            "on main, CODEOWNERS names @dana, which is dana2 here: write @dana2"
        )
        assert "the approvals of quinn count only after" in acme.result["notes"][0]
        assert "left" not in (await acme.move.shell.run("doctor --json")).out

        acme.web.commit("newer")
        assert await acme.move.run("--update") == {"web": "updated"}
        # An admin of the owner cannot see whom the accounts stand for.
        command = f"repo import --all {acme.move.host.url}/acme --update"
        await acme.move.shell.run(command, token=acme.tokens()["olga"], code=1)
        assert (await acme.records())["acme/web"]["protect"] == {MAIN: rule}


@pytest.mark.long
async def test_a_namesake_gets_nothing_until_an_admin_links_it(hosted):
    async with hosted() as acme:
        await acme.move.here.edit({"bob": {"kind": "user"}, "acme-devs": {"kind": "group"}})
        before = await acme.records()
        printed = await acme.printed("--yes", code=1)
        assert "bob exists here: write link if that is the same person" in printed
        assert "acme-devs exists here" in printed
        assert await acme.records() == before

        acme.decide("bob", "link bob")
        acme.decide("Devs", "create developers")
        acme.decide("dana", "skip")
        assert "add --yes" in await acme.printed("", code=2)
        assert await acme.records() == before

        await acme.run()
        assert await acme.roles("web") == {"olga": "admin", "bob": "write"}
        records = await acme.records()
        assert records["bob"].keys() == {"kind", "imported"}
        assert records["acme-devs"] == before["acme-devs"]
        assert "dana" not in records

        acme.decide("bob", "link+keys bob")
        await acme.run(UPDATE)
        assert "keys" in (await acme.records())["bob"]

        await acme.move.here.account("robert")
        acme.decide("bob", "link robert")
        await acme.run(UPDATE)
        assert await acme.roles("web") == {"olga": "admin", "robert": "write"}
        assert (await acme.records())["bob"] == before["bob"]


@pytest.mark.parametrize("choice", ["create dana", "link bob"])
async def test_an_account_that_is_added_just_before_the_write_gets_nothing(
    hosted, monkeypatch, choice
):
    async with hosted() as acme:
        await acme.printed("--dry-run")
        acme.decide("dana", choice)
        change = edits.change
        raced = []

        def racing(url, patch, *arguments, **keywords):
            if "bob" in patch and not raced:
                raced.append(change(url, {"bob": {"kind": "user"}}, "", check_with=""))
            return change(url, patch, *arguments, **keywords)

        monkeypatch.setattr(edits, "change", racing)
        await acme.run(UPDATE, code=1)

        assert raced
        assert (await acme.records())["bob"] == {"kind": "user"}
        assert "bob" not in await acme.roles("web")
        assert "bob exists here" in acme.result["problems"][0]


async def test_an_update_follows_ids_and_keeps_what_was_chosen_here(hosted):
    async with hosted() as acme:
        acme.team("ops", ["otto", "lena", "rita", "gus"], "write", ["web"])
        acme.collaborate("web", "cora", "write")
        acme.collaborate("web", "carl", "write")
        await acme.run()
        shell = acme.move.shell
        await shell.run("user rename cora corinna --yes")
        await shell.run("user remove gus --yes")
        await shell.run("repo grant acme/web carl read")
        await shell.run("repo grant acme/web otto read")
        await shell.run("group set acme-ops rita none")

        # Bob takes another name, and a stranger takes his. Otto and Cora leave.
        acme.users["robert"] = acme.users.pop("bob") | {"login": "robert"}
        acme.keys["robert"] = [{"key": public_line(), "title": "new"}]
        acme.user("bob")
        acme.teams["Devs"]["members"].append("robert")
        acme.teams["ops"]["members"].remove("otto")
        del acme.collaborators["web"]["cora"]
        acme.collaborate("web", "carl", "admin")
        acme.users["lena"]["prohibit_login"] = True

        await acme.run("--update", code=1)
        roles = {"olga": "admin", "bob": "write", "dana": "write", "carl": "read", "otto": "read"}
        assert await acme.roles("web") == roles
        records = await acme.records()
        assert list(records["bob"]["keys"]) == ["new"]
        assert records["lena"]["disabled"]
        assert "can still sign in: corinna, otto" in acme.result["notes"][0]

        acme.plan.write_text(acme.plan.read_text().replace(" ask ", " skip "))
        acme.users["lena"]["prohibit_login"] = False
        await acme.run("--update")
        assert await acme.roles("web") == roles | {"lena": "write"}

        acme.plan.unlink()
        assert "is missing; name that plan" in await acme.printed(UPDATE, code=2)


@pytest.mark.long
async def test_an_interruption_at_any_write_changes_nothing_in_the_result(hosted, monkeypatch):
    """Each run ends after its first write, with one edit in a request."""
    async with hosted() as acme:
        acme.collaborate("web", "cora", "read")
        change = edits.change

        def interrupted(*arguments, **keywords):
            change(*arguments, **keywords)
            raise CommandError("killed", Exit.UNKNOWN)

        monkeypatch.setattr(edits, "EDITS_MAX", 1)
        monkeypatch.setattr(edits, "change", interrupted)
        writes = 7 + 2 + 1 + 6 + 4 + 4  # records, names of teams, a mark, roles, keys and tokens
        for _ in range(writes):
            assert "killed" in await acme.printed("--yes", code=5)
        await acme.run()

        roles = {"olga": "admin", "bob": "write", "dana": "write", "cora": "read"}
        assert await acme.roles("web") == roles
        assert acme.tokens().keys() == roles.keys()
        for name, token in acme.tokens().items():
            who = await acme.move.shell.rest("GET", "/whoami", token=token)
            assert who.body["account"] == name


@pytest.mark.long
async def test_a_token_that_was_saved_but_never_written_is_used_by_the_next_run(
    hosted, monkeypatch
):
    async with hosted() as acme:
        change = edits.change

        def interrupted(url, patch, *arguments, **keywords):
            if "tokens" in patch.get("bob", {}):
                raise CommandError("killed", Exit.UNKNOWN)
            return change(url, patch, *arguments, **keywords)

        with monkeypatch.context() as patch:
            patch.setattr(edits, "change", interrupted)
            await acme.printed("--yes", code=5)
        saved = acme.tokens()
        await acme.run()
        assert acme.tokens() == saved
        assert (await acme.move.shell.rest("GET", "/whoami", token=saved["bob"])).ok


@pytest.mark.long
async def test_a_plan_that_is_edited_during_the_question_is_shown_again(hosted, monkeypatch):
    async with hosted() as acme:
        questions = []

        def ask(question):
            questions.append(question)
            acme.decide("bob", "skip")

        monkeypatch.setattr(options, "_ask", ask)
        await acme.run("")
        assert [each.split()[3] for each in questions] == ["6", "5"]
        assert "bob" not in await acme.records()


@pytest.mark.long
async def test_a_repository_that_is_not_the_sources_gets_no_roles(hosted):
    async with hosted() as acme:
        await acme.move.here.edit({"acme": {"kind": "group"}})
        await acme.move.here.create("acme/web", {"secret": "ours"})
        await acme.move.here.create("acme/other")
        assert "write link, or give another owner" in await acme.printed(UPDATE, code=1)

        acme.decide("acme", "link acme")
        assert await acme.run(UPDATE, code=1) == {"web": "failed"}
        assert await acme.roles("web") == {"olga": "admin"}


@pytest.mark.long
async def test_without_a_site_admins_token_an_admin_decides_about_each_person(hosted):
    async with hosted() as acme:
        acme.user("root")
        acme.teams["Owners"]["members"].append("root")
        acme.caller = acme.users["root"]
        found = json.loads(
            (await acme.printed("--dry-run --json")).partition("\nGitea lists")[0],
        )
        users = [each for each in found["people"]["entries"] if each["kind"] == "user"]
        actions = {each["source_name"]: each["action"] for each in users}
        assert actions == {"bob": "ask", "dana": "ask", "olga": "ask", "root": "link"}

        acme.caller = acme.users["bob"]
        assert "bob cannot see all people of acme" in await acme.printed("--yes", code=1)


@pytest.mark.long
async def test_the_people_of_a_user_come_along(hosted):
    async with hosted() as acme:
        acme.organization = None
        acme.teams.clear()
        acme.user("acme")
        acme.collaborate("web", "bob", "write")
        await acme.move.run()
        await acme.run(UPDATE)
        assert await acme.roles("web") == {"acme": "admin", "bob": "write"}


async def test_only_a_cluster_admin_can_say_whom_an_account_stands_for(hosted, monkeypatch):
    async with hosted() as acme:
        eve = await acme.move.here.account("eve")
        shell = acme.move.shell
        claim = {"eve": {"imported": {"user 1 of git.example.org": "0" * 16}}}
        assert (await shell.rest("PATCH", "/access", claim, token=eve.token)).status == 403
        command = f"repo import --all {acme.move.host.url}/acme --people {acme.plan}"
        refused = await shell.run(command, token=eve.token, code=1)
        assert "needs a cluster admin" in refused.err

        monkeypatch.setattr(Feature.IMPORTED_PEOPLE, "level", 99)
        assert (await shell.rest("PATCH", "/access", claim)).status == 422
        assert "upgrade finalize" in await acme.printed("--yes", code=1)


async def test_an_update_does_not_copy_a_freeze(hosted):
    async with hosted() as acme:
        acme.collaborate("web", "cora", "write")
        acme.collaborate("web", "lena", "write")
        await acme.run()

        acme.teams["Devs"]["units_map"]["repo.code"] = "read"
        acme.users["lena"]["prohibit_login"] = True
        await acme.run(UPDATE, code=1)
        assert "no longer lets bob, dana, lena push" in acme.result["problems"][0]
        assert (await acme.records())["lena"]["disabled"]
        assert (await acme.roles("web"))["bob"] == "write"

        await acme.move.shell.run("repo grant acme/web acme-devs read")
        await acme.run(UPDATE)
        assert "lena" not in (await acme.records())["acme/web"]["grants"]


async def test_an_update_does_not_copy_the_freeze_of_one_repository(hosted):
    async with hosted() as acme:
        acme.move.add("api", private=True)
        acme.team("Backend", ["bob", "cora"], "write", ["api"])
        acme.collaborate("web", "lena", "write")
        await acme.run()

        acme.teams["Backend"]["units_map"]["repo.code"] = "read"
        acme.collaborate("web", "lena", "read")
        acme.collaborate("web", "cora", "write")
        await acme.run(UPDATE, code=1)
        (problem,) = acme.result["problems"]
        assert problem.startswith("acme-backend can still push to acme/api")
        assert (await acme.roles("api"))["cora"] == "write"
        assert (await acme.roles("web"))["lena"] == "read"

        await acme.move.shell.run("repo grant acme/api acme-backend read")
        await acme.run(UPDATE)


async def test_the_members_of_another_organization_get_nothing_in_the_first(hosted):
    async with hosted() as acme:
        acme.move.describe("web")
        await acme.run()
        before = await acme.roles("web")

        acme.organization["id"] += 1
        acme.teams.clear()
        acme.team("Owners", ["bert"], "owner")
        acme.plan = acme.plan.with_name("beta.txt")
        await acme.run("beta --yes")
        assert await acme.roles("web") == before
        assert (await acme.records())["beta-everybody"]["members"] == {"bert": "read"}


@pytest.mark.long
async def test_an_exclusion_takes_no_role_away_and_brings_no_newcomer(hosted):
    async with hosted() as acme:
        acme.organization["visibility"] = "public"
        acme.move.add("open")
        acme.collaborate("web", "cora", "write")
        await acme.run()
        before = await acme.roles("open")
        assert before["cora"] == "read"

        await acme.run(f"{UPDATE} --exclude open")
        acme.collaborate("web", "newcomer", "write")
        await acme.run(f"{UPDATE} --exclude web")
        assert await acme.roles("open") == before
        assert "newcomer" not in await acme.records()


@pytest.mark.long
async def test_the_name_of_a_new_repository_gives_no_role_in_an_older_one(hosted):
    async with hosted() as acme:
        acme.move.describe("web", private=True, id=1)
        await acme.run()
        await acme.move.shell.run("repo create acme/payroll")

        acme.move.describe("web", private=True, id=2)
        acme.move.add("payroll", private=True, id=3)
        acme.move.add("own", private=True, id=4)
        for name in acme.move.listed:
            acme.collaborate(name, "eve", "admin")
        results = await acme.run(UPDATE, code=1)
        assert results == {"web": "failed", "payroll": "failed", "own": "imported"}
        assert [name for name in results if "eve" in await acme.roles(name)] == ["own"]


@pytest.mark.long
@pytest.mark.parametrize("correction", ["skip", "create robert"])
async def test_a_wrong_link_can_be_undone(hosted, correction):
    async with hosted() as acme:
        await acme.move.here.edit({"bob": {"kind": "user"}})
        await acme.printed("--dry-run")
        acme.decide("bob", "link+keys bob")
        await acme.run()

        acme.decide("bob", correction)
        await acme.run(UPDATE)
        assert (await acme.records())["bob"] == {"kind": "user"}
        assert "bob" not in await acme.roles("web")


@pytest.mark.long
async def test_what_was_changed_here_outlasts_updates_and_a_lockout(hosted):
    async with hosted() as acme:
        devs = {"kind": "group", "members": {"bob": "read"}}
        await acme.move.here.edit({"bob": {"kind": "user"}, "acme-devs": devs})
        await acme.printed("--dry-run")
        acme.decide("bob", "link bob")
        acme.decide("Devs", "link acme-devs")
        await acme.run()
        await acme.move.here.edit(
            {
                "acme-devs": {"members": None},
                "acme-owners": {"team": {"name": "Leads"}},
                "dana": {"keys": None},
            }
        )

        for is_locked in (True, False):
            acme.users["dana"]["prohibit_login"] = is_locked
            await acme.run(UPDATE)
        records = await acme.records()
        assert await acme.roles("web") == {"olga": "admin"}
        assert records["dana"].keys().isdisjoint({"keys", "disabled"})
        assert records["acme-owners"]["team"]["name"] == "Leads"


@pytest.mark.long
async def test_another_person_with_the_same_id_gets_no_account(hosted):
    async with hosted() as acme:
        acme.users["bob"]["created"] = "2020-01-01T12:00:00Z"
        await acme.run()
        acme.users["bob"]["created"] = "2020-01-01T13:00:00+01:00"
        await acme.run(UPDATE)
        before = await acme.records()

        acme.users["bob"]["created"] = "2026-01-01T12:00:00Z"
        acme.keys["bob"] = [{"key": public_line(), "title": "new"}]
        assert "another person who had this ID" in await acme.printed(UPDATE, code=1)
        assert await acme.records() == before


@pytest.mark.long
async def test_a_namesake_of_the_owner_does_not_get_the_repositories(hosted):
    async with hosted() as acme:
        await acme.move.here.edit({"qa": {"kind": "user"}})
        await acme.move.here.edit({"acme": {"kind": "group", "grants": {"qa": "read"}}})
        assert "acme exists here: write link" in await acme.printed(UPDATE, code=1)

        acme.plan.unlink()
        acme.organization = None
        acme.teams.clear()
        acme.user("acme")
        await acme.printed("--dry-run")
        acme.decide("acme", "create other")
        assert "would own the repositories" in await acme.printed(UPDATE, code=1)
        await acme.run("other --yes")
        assert "other/web" in await acme.records()

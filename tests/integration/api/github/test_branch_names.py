"""The name of a protected branch leads to that branch, whichever ref came first."""

import asyncio
import base64
import tarfile

import pytest

from node.protocol.model.names import INCOMPLETE_PREFIXES, RepositoryName
from node.records.access.protection.short_names import HIDING_PREFIXES
from node.service.read.reads import Consistency
from tests.support.github import WEB, Api
from tests.support.in_process import outposts
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.pulls import Team, team, text
from tests.support.values.git import git

pytestmark = pytest.mark.usefixtures("unpaced_queries")

MAIN = "refs/heads/main"
RELEASES = "refs/heads/release/*"
RULES = [{"approvals": 1}, {"push": ["bob", "admin"]}, {"strict": True}, {}]


async def create(by, ref, oid, status=201):
    return (await by("POST", "git/refs", {"ref": ref, "sha": oid}, status)).body.decode()


@pytest.mark.parametrize("owner", [WEB, "acme"])
@pytest.mark.parametrize("rule", RULES, ids=str)
async def test_a_protected_branch_and_a_ref_that_hides_it_exclude_each_other(tmp_path, owner, rule):
    async with team(tmp_path) as t:
        await t.site.edit({"acme": {"kind": "group"}, "ada": {"admin": True}})
        tip = await t.tip()
        await create(t.bob, "refs/tags/release/2", tip)
        await t.site.edit({owner: {"protect": {RELEASES: rule, MAIN: {"approvals": 1}}}})
        await create(t.bob, "refs/heads/release/1", tip)

        for by in t.bob, t.ada:
            for prefix in HIDING_PREFIXES:
                assert "protected" in await create(by, f"{prefix}release/1", tip, 422)
            release = {"tag_name": "release/1", "target_commitish": "release/1"}
            assert "would hide" in (await by("POST", "releases", release, 422)).body.decode()
            said = await create(by, "refs/heads/release/2", tip, 422)
            assert "refs/tags/release/2 would hide it" in said

        await t.ada("DELETE", "git/refs/tags/release/2")
        await create(t.bob, "refs/heads/release/2", tip)


async def test_other_tags_and_branches_keep_their_freedom(tmp_path):
    async with team(tmp_path) as t:
        await t.site.edit({WEB: {"protect": {"refs/heads/v*": {"push": ["admin"]}, MAIN: None}}})
        tip = await t.tip()
        await create(t.bob, "refs/tags/v1.0", tip)
        await t.branch("topic")
        await create(t.bob, "refs/tags/topic", tip)
        later = await t.write("topic", "more", "1\n")
        assert (await t.rita.get("commits/topic"))["sha"] == tip != later

        assert "force needs admin" in await create(t.bob, "refs/tags/main", tip, 422)
        await create(t.ada, "refs/tags/main", tip)


async def test_one_push_cannot_create_both(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        await t.site.edit({WEB: {"protect": {RELEASES: {"approvals": 1}}}})
        remote = shell.remote(WEB, t.tokens["bob"])
        refs = ("main:refs/tags/release/1", "main:refs/heads/release/1")
        words = ("-C", t.site.client(WEB), "push", remote, *refs)
        assert "would hide" in await asyncio.to_thread(git, *words, check=False)
        assert await t.rita.get("tags") == []


@pytest.mark.parametrize("version", [0, 2])
async def test_refs_that_are_older_than_the_rule_are_withheld(tmp_path, capsys, version):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        await t.branch("release/1")
        await t.branch("mine")
        tip = await t.tip()
        unreviewed = await t.write("mine", "text", "unreviewed\n")
        hiding = [f"{prefix}release/1" for prefix in HIDING_PREFIXES]
        for ref in hiding:
            await create(t.bob, ref, unreviewed)
        await t.branch("release/0")
        await create(t.bob, "refs/tags/release/0", tip)
        protected = await shell.run(f"repo protect {WEB} 'release/*' --approvals 1")
        assert "refs/tags/release/1" in protected.err
        assert "refs/tags/release/0" not in protected.err

        async def stock(*words):
            settings = ("-c", f"protocol.version={version}", "-C", tmp_path)
            return (await asyncio.to_thread(git, *settings, *words)).strip()

        remote = shell.remote(WEB, t.tokens["ada"])
        await stock("clone", "--quiet", remote, "copy")
        await stock("-C", "copy", "fetch", "--quiet", "origin", "release/1")
        assert await stock("-C", "copy", "rev-parse", "FETCH_HEAD") == tip
        assert await stock("-C", "copy", "rev-parse", "origin/release/1") == tip
        assert await stock("-C", "copy", "tag") == "release/0"

        content = (await t.rita.get("contents/text?ref=release/1"))["content"]
        assert base64.b64decode(content).decode() == text()
        assert (await t.rita.get("commits/release/1"))["sha"] == tip
        assert (await t.rita.get("commits/refs/tags/release/1"))["sha"] == unreviewed
        assert (await t.rita("GET", f"/{WEB}/raw/release/1:text")).body.decode() == text()
        assert (await t.rita.get(f"/repos/{WEB}/search?q=unreviewed&rev=release/1"))[
            "matches"
        ] == []

        visitor = await t.site.account("ann", admin=True)
        listing = (await visitor.get(f"/{WEB}/refs")).body.decode()
        assert "/files/refs/tags/release/1" in listing
        assert "/files/release/1" not in listing

        await stock("-C", "copy", "push", "--quiet", "origin", ":refs/tags/release/1")
        await t.rita("GET", "git/ref/tags/release/1", status=404)
        await shell.run(f"repo protect {WEB} 'release/*' --off --yes")
        assert "refs/tags/origin/release/1" in await stock("ls-remote", remote)


async def test_an_owners_rule_warns_and_an_export_keeps_a_withheld_tag(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        await t.site.edit({"acme": {"kind": "group"}})
        await t.branch("release/1")
        await t.branch("mine")
        unreviewed = await t.write("mine", "text", "unreviewed\n")
        tag = {"tag": "release/1", "message": "One", "object": unreviewed, "type": "commit"}
        annotated = (await t.bob("POST", "git/tags", tag, 201)).json["sha"]
        await create(t.bob, "refs/tags/release/1", annotated)
        await t.bob("DELETE", "git/refs/heads/mine")

        said = (await shell.run("repo protect acme 'release/*' --approvals 1")).err
        assert f"fetches of {WEB} leave out" in said
        assert "refs/tags/release/1" in said

        copies = {WEB: tmp_path / "one", "--all": tmp_path / "all" / f"{WEB}.git"}
        for _ in range(2):
            for what, folder in (WEB, "one"), ("--all", "all"):
                exported = await shell.run(f"repo export {what} {tmp_path / folder}")
                assert "refs/withheld/" in exported.err
                parse = ("-C", copies[what], "rev-parse")
                assert git(*parse, "refs/withheld/tags/release/1").strip() == annotated
                assert git(*parse, "release/1").strip() == await t.tip()


async def test_a_withheld_tag_is_neither_listed_nor_archived_over_ssh(tmp_path):
    async with ssh_site(tmp_path) as here:
        await here.site.commit("ada/web", {"mine": "1"}, branch="topic", onto=here.tip)
        client = here.site.client("ada/web")
        await here.site.edit({"ada/web": {"protect": {"HEAD": {"force": ["write"]}}}})
        await here.git("push", here.url, "topic:refs/tags/main", cwd=client)
        await here.site.edit({"ada/web": {"protect": {MAIN: {"approvals": 1}}}})
        await here.site.service.access.refresh()

        for version in 0, 2:
            listed = await here.git("-c", f"protocol.version={version}", "ls-remote", here.url)
            assert "refs/tags/main" not in listed.out
        for revision, files in ("main", ["README"]), ("refs/tags/main", ["README", "mine"]):
            await here.git("archive", f"--remote={here.url}", "--output=out.tar", revision)
            with tarfile.open(here.folder / "out.tar") as archive:
                assert archive.getnames() == files


@pytest.mark.parametrize("over", ["http", "ssh"])
async def test_a_push_changes_a_withheld_ref_only_if_it_names_it(tmp_path, capsys, over):
    async with ssh_site(tmp_path) as here, terminal(here.site, capsys) as shell:
        url = here.url if over == "ssh" else shell.remote("ada/web", shell.token)
        await here.site.commit("ada/web", {"mine": "1"}, branch="topic", onto=here.tip)
        hiding = {"refs/tags/main", "refs/tags/origin/main"}
        await here.site.edit({"ada/web": {"protect": {"HEAD": {"force": ["write"]}}}})
        refspecs = (f"topic:{ref}" for ref in hiding)
        await here.git("push", url, *refspecs, cwd=here.site.client("ada/web"))
        await here.git("clone", "--mirror", url, "earlier.git")
        for_pusher = {"push": ["ada", "root"], "force": ["ada", "root"]}
        rules = dict.fromkeys((MAIN, "refs/tags/*"), for_pusher)
        await here.site.edit({"ada/web": {"protect": rules}})
        await here.site.service.access.refresh()
        await here.git("clone", "--mirror", url, "later.git")

        async def push(clone, *words):
            pushed = await here.git("push", *words, cwd=here.folder / clone)
            assert pushed.code == 0, pushed.err
            name = RepositoryName.parse("ada/web")
            register = await here.site.service.reads.read(name, Consistency.LINEARIZABLE)
            return hiding.intersection(register.refs)

        assert await push("later.git", "--mirror") == hiding
        assert await push("later.git", "--prune", url, "refs/*:refs/*") == hiding
        assert await push("earlier.git", url, "refs/tags/main") == hiding
        assert await push("later.git", url, ":refs/tags/main") == hiding - {"refs/tags/main"}


async def test_an_unfinished_import_may_bring_both(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        push = ("-C", t.site.client(WEB), "push", shell.remote(WEB, t.tokens["ada"]))
        await t.site.edit({WEB: {"protect": {MAIN: {"approvals": None}}}})
        marker = f"{INCOMPLETE_PREFIXES[0]}import/1"
        for refspec in f"main:{marker}", "main:refs/tags/main", f":{marker}":
            await asyncio.to_thread(git, *push, refspec)
        assert [tag["name"] for tag in await t.rita.get("tags")] == ["main"]


async def test_a_backup_and_a_restore_keep_a_withheld_tag(tmp_path, capsys):
    saved = tmp_path / "saved"
    async with team(tmp_path / "a") as t, terminal(t.site, capsys) as shell:
        await t.site.edit({"acme": {"kind": "group"}})
        await t.branch("release/1")
        await t.branch("mine")
        unreviewed = await t.write("mine", "text", "unreviewed\n")
        await create(t.bob, "refs/tags/release/1", unreviewed)
        await t.site.edit({WEB: {"protect": {RELEASES: {"approvals": 1}}}})
        await shell.run(f"backup {saved}")

    async with site(tmp_path / "b") as there, terminal(there, capsys) as shell:
        await shell.run(f"restore {saved} --trust-names")
        api = Api(there, token=shell.token)
        assert (await api.get("commits/refs/tags/release/1"))["sha"] == unreviewed
        assert (await api.get("commits/release/1"))["sha"] != unreviewed


async def test_an_outpost_withholds_the_tag_too(tmp_path):
    async with outposts.world(tmp_path) as w:
        t = Team(w.site, w.tokens)
        await t.branch("release/1")
        await t.branch("mine")
        await create(t.bob, "refs/tags/release/1", await t.write("mine", "text", "unreviewed\n"))
        await w.site.edit({WEB: {"protect": {RELEASES: {"approvals": 1}}}})
        await w.add_outpost()
        assert "refs/tags/release/1" in await w.equal()

        bob = await w.clone("bob", w.leader())
        listed = str(await bob.git("ls-remote", "origin"))
        assert "refs/heads/release/1" in listed
        assert "refs/tags/release/1" not in listed

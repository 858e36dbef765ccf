"""A branch whose rule requires approvals moves only by a merge, and a merge is a push by the person
who merges."""

import asyncio
import io
import json

import pytest

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.refs import Ref
from node.records.access.protection.fields import Protection
from node.records.access.protection.protect import refused
from node.records.access.records import RecordRefused, decode
from node.records.access.rules import identify
from node.service.write.client_pushes import ClientPushes
from tests.simulation.scenarios.values import oid
from tests.support.github import NATIVE, WEB, Api, file, files
from tests.support.in_process.hook_owners import pushed
from tests.support.in_process.outposts import MAIN, world
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import NOW, access, group, shows, user
from tests.support.values.git import git
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET, URL

pytestmark = pytest.mark.usefixtures("unpaced_queries")

BY_MERGE = "moves only by a merge"
REVIEWED = {"approvals": 1}
RELEASES = "refs/heads/release/*"


async def furnished(here, rules, of="acme"):
    """Creates ``main`` and a later commit on ``topic``, and then the rules. Returns both commits.
    ada is the owner's admin, carol the repository's, and bob a writer."""
    accounts = {name: user(name) for name in ("ada", "bob", "carol")}
    await here.edit({**accounts, "acme": group(ada="admin", bob="write", carol="write")})
    first = await here.create(WEB, {"a": "1"}, grants={"carol": "admin"})
    second = await here.commit(WEB, {"a": "2"}, branch="topic", onto=first)
    await here.edit({of: {"protect": rules}})
    return first, second


def clients(here):
    return [Api(here, token=f"{name}-all") for name in ("ada", "bob", "carol")]


async def opened(api, head="topic", base="main"):
    made = await api("POST", "pulls", {"title": "Work", "head": head, "base": base})
    return f"pulls/{made.json['number']}"


async def refusal(api, method, path, body=None, status=422):
    return (await api(method, path, body, status)).body.decode()


async def test_no_route_moves_the_branch(tmp_path):
    async with site(tmp_path) as here:
        rule = {**REVIEWED, "force": ["write"], "statuses": ["ci"], "bypass": ["write"]}
        first, second = await furnished(here, {"HEAD": rule, RELEASES: rule})
        ada, bob, carol = clients(here)
        await bob.create("refs", ref="refs/heads/release/1", sha=first)
        blob = (await ada.get("contents/a"))["sha"]
        undo = {"ref": MAIN, "to": second, "expected": first}
        before = await ada.get(f"/repos/{WEB}/refs")

        for method, path, body, status in [
            ("PUT", "contents/b", file(), 422),
            ("DELETE", "contents/a", {"message": "Work", "sha": blob}, 422),
            ("POST", NATIVE, files({"b": "1"}), 422),
            ("POST", "merges", {"base": "main", "head": "topic"}, 422),
            ("PATCH", "git/refs/heads/main", {"sha": second, "force": True}, 422),
            ("POST", "git/refs", {"ref": "refs/heads/release/2", "sha": second}, 422),
            ("POST", f"/repos/{WEB}/restore-ref", undo, 409),
            ("PATCH", f"/repos/{WEB}", {"head": "refs/heads/topic"}, 422),
            ("PATCH", f"/api/v3/repos/{WEB}", {"default_branch": "topic"}, 422),
            ("POST", "releases", {"tag_name": "main", "target_commitish": "topic"}, 422),
            ("POST", "git/refs", {"ref": "refs/tags/main", "sha": second}, 422),
            ("POST", "git/refs", {"ref": "refs/tags/origin/main", "sha": first}, 422),
            ("POST", "git/refs", {"ref": "refs/heads/origin/release/9", "sha": second}, 422),
            ("POST", "git/refs", {"ref": "refs/release/1", "sha": second}, 422),
        ]:
            assert BY_MERGE in await refusal(ada, method, path, body, status), (path, body)
        for branch in ("main", "release/1"):
            said = await refusal(ada, "DELETE", f"git/refs/heads/{branch}")
            assert "could then be created at any commit" in said

        request = await opened(bob)
        assert "approving review" in await refusal(ada, "PUT", f"{request}/merge", {}, 405)
        assert (await ada.get(f"/repos/{WEB}/refs"))["refs"] == before["refs"]

        await carol("POST", f"{request}/reviews", {"event": "APPROVE"})
        merged = (await bob("PUT", f"{request}/merge", {})).json["sha"]
        assert (await ada.get("branches/main"))["commit"]["sha"] == merged

        await bob("PUT", "contents/b", file(branch="topic"))
        backwards = await opened(bob, head="main", base="topic")
        assert BY_MERGE in await refusal(bob, "PUT", f"{backwards}/update-branch", {})


async def test_a_repository_cannot_be_replaced_under_its_owners_rule(tmp_path):
    async with site(tmp_path) as here:
        await furnished(here, {"HEAD": REVIEWED})
        await here.edit({"acme": {"writers_create": True}})
        await here.create("carol/web", {"a": "unreviewed"})
        _, _, carol = clients(here)
        create = ("POST", "/api/v3/orgs/acme/repos")

        await carol(*create, {"name": "new", "auto_init": True})
        assert BY_MERGE in await refusal(carol, "PUT", "/api/v3/repos/acme/new/contents/b", file())
        await carol("POST", f"/repos/{WEB}/rename", {"to": "acme/old"}, 403)
        fork = {"organization": "acme", "name": "fork"}
        said = await refusal(carol, "POST", "/api/v3/repos/carol/web/forks", fork, 403)
        assert "only its admins" in said

        await carol("DELETE", f"/repos/{WEB}")
        assert "used before" in await refusal(carol, *create, {"name": "web"}, 403)
        for name in ("acme/new", "carol/web"):
            await carol("POST", f"/repos/{name}/rename", {"to": WEB}, 403)


async def test_a_merge_is_judged_again_if_its_base_has_become_the_default(tmp_path, monkeypatch):
    async with site(tmp_path) as here:
        first, _ = await furnished(here, {"HEAD": REVIEWED})
        ada, bob, _ = clients(here)
        await bob.create("refs", ref="refs/heads/next", sha=first)
        request = await opened(bob, base="next")
        push_pull = ClientPushes.push_pull

        async def after_a_change_of_default(*arguments, **options):
            await ada("PATCH", f"/repos/{WEB}", {"head": "refs/heads/next"})
            return await push_pull(*arguments, **options)

        monkeypatch.setattr(ClientPushes, "push_pull", after_a_change_of_default)
        assert "approving review" in await refusal(bob, "PUT", f"{request}/merge", {}, 405)


@pytest.mark.parametrize(
    ("owners", "own", "is_accepted"),
    [
        ({"HEAD": REVIEWED}, {}, True),
        ({MAIN: {"approvals": 2, "approvers": ["ada"]}}, {}, True),
        ({}, {}, False),
        ({}, {"HEAD": REVIEWED}, False),
        ({"HEAD": {"approvals": 0}}, {}, False),
        ({"HEAD": {**REVIEWED, "skip_review": ["bob"]}}, {}, False),
    ],
)
def test_a_branch_begins_only_at_a_default_branch_with_as_much_review(owners, own, is_accepted):
    acme = group(bob="write") | {"protect": {RELEASES: REVIEWED, **owners}}
    state = access({"ada": user("ada"), "bob": user("bob"), "acme": acme, WEB: {"protect": own}})
    who = identify(state, shows("bob-all"), NOW)
    creation = RefUpdate("refs/heads/release/1", ZERO_OID, oid("a"))
    found = refused(state, who, WEB, MAIN, [creation], {MAIN: Ref(oid("a"))})
    assert (not found.anyway) == is_accepted


def test_approvals_need_branches():
    def record(pattern):
        return decode(WEB, json.dumps({"protect": {pattern: {"approvals": 0}}}).encode())

    for pattern in ("refs/notes/*", "refs/tags/v*"):
        with pytest.raises(RecordRefused, match="move only branches"):
            record(pattern)


async def test_stock_git_imports_and_restores_obey_the_rule(tmp_path, capsys):
    async with site(tmp_path / "a") as here, terminal(here, capsys) as shell:
        await furnished(here, {"HEAD": REVIEWED})
        own = {**REVIEWED, "approvers": ["carol"], "skip_review": ["bob"]}
        await here.edit({WEB: {"protect": {MAIN: own}}})
        client = here.client(WEB)

        async def push(token, *refs):
            remote = shell.remote(WEB, token)
            return await asyncio.to_thread(git, "-C", client, "push", remote, *refs, check=False)

        assert BY_MERGE in await push(shell.token, "topic:main")
        assert f"rules of acme: it {BY_MERGE}" in await push("bob-all", "topic:main")
        await shell.run(f"repo import {client} acme/imported")
        git("-C", client, "branch", "--force", "main", "topic")
        again = await shell.run(f"repo import {client} acme/imported --update", code=1)
        assert BY_MERGE in again.err
        await shell.run(f"backup {tmp_path / 'saved'}")

        await shell.run("repo protect acme HEAD --skip-review bob")
        assert "rejected" not in await push("bob-all", "main")

    async with site(tmp_path / "b") as there, terminal(there, capsys) as shell:
        await there.edit({"acme": group() | {"protect": {"HEAD": REVIEWED}}})
        restore = f"restore {tmp_path / 'saved'} --trust-names"
        await shell.run(restore)
        assert "1; approvers: nobody" in (await shell.run(f"repo protect {WEB}")).out
        await shell.run(f"{restore} --accounts --yes")
        restored = there.service.access.state.named(WEB).protect[MAIN]
        assert restored == Protection(approvals=1, approvers=("carol",), skip_review=("bob",))
        said = await refusal(Api(there, token="ada-all"), "PUT", "contents/b", file())
        assert BY_MERGE in said


@pytest.mark.parametrize("recreates", [False, True])
async def test_an_admin_who_marks_a_push_as_a_restores_is_still_a_pusher(
    tmp_path, capsys, recreates
):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await furnished(here, {MAIN: REVIEWED})
        await here.edit({"ada": {"admin": True}})
        ada, bob, _ = clients(here)
        pull = await opened(bob)
        client = here.client(WEB)
        tree_and_parent = "topic^{tree}", "-p", "topic"
        commit = git("-C", client, "commit-tree", "-m", "Unread", *tree_and_parent).strip()
        if recreates:
            await ada("DELETE", "git/refs/heads/topic")
        words = "push", "-o", "restored-refs", shell.remote(WEB, "ada-all")
        await asyncio.to_thread(git, "-C", client, *words, f"{commit}:refs/heads/topic")
        await ada("POST", f"{pull}/reviews", {"event": "APPROVE"})
        assert "ada has pushed to topic" in await refusal(ada, "PUT", f"{pull}/merge", {}, 405)


async def test_a_full_quota_refuses_new_text_but_not_a_verdict_or_a_removal(tmp_path):
    async with site(tmp_path) as here:
        await furnished(here, {MAIN: REVIEWED})
        ada, bob, _ = clients(here)
        pull = await opened(bob)
        await bob("PATCH", pull, {"body": "A secret"})
        await here.edit({WEB: {"quota_bytes": 1}})
        await bob("PATCH", pull, {"body": "A longer description"}, 413)
        await bob("PATCH", pull, {"body": "Gone"})
        await ada("POST", f"{pull}/reviews", {"event": "REQUEST_CHANGES"})
        await bob("PATCH", pull, {"state": "closed"})


async def test_a_push_over_ssh_is_refused(tmp_path):
    async with ssh_site(tmp_path) as here:
        await here.site.commit("ada/web", {"b": "1"}, branch="topic", onto=here.tip)
        await here.site.edit({"ada/web": {"protect": {MAIN: REVIEWED}}})
        client = here.site.client("ada/web")
        ran = await here.git("push", here.url, "topic:main", cwd=client, ok=False)
        assert BY_MERGE in ran.err


async def test_home_refuses_what_an_outpost_accepted_before_the_rule(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        bob = await w.clone("bob", w.leader())
        before = w.refs()[MAIN]
        commit = await bob.commit("one")
        with w.paused():
            await bob.push()
            await w.site.edit({WEB: {"protect": {MAIN: REVIEWED}}})
            await w.cluster[w.leader()].service.access.refresh()
        refs = await w.equal()
        assert refs[MAIN] == before
        assert refs[f"refs/conflicts/eu/heads/main/{commit[:10]}"] == commit
        assert BY_MERGE in await bob.push(ok=False)


async def test_a_merge_is_a_push_by_the_person_who_merges(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.02)
    seen = tmp_path / "seen"
    closed = tmp_path / "closed"
    program = tmp_path / "program"
    program.write_text(
        f'#!/bin/sh\necho "$GITQUORUM_ACCOUNT" $(cut -d" " -f3) >{seen}\n'
        f"if test -e {closed}; then echo not today; exit 1; fi\n"
    )
    program.chmod(0o755)
    async with (
        site(tmp_path / "there") as there,
        terminal(there, capsys) as other,
        site(
            tmp_path / "here",
            pre_receive=program,
            hook_targets=(TARGET,),
            mirror_targets=(other.url,),
        ) as here,
        terminal(here, capsys) as shell,
    ):
        # The merge only compares the head, so the head's rule does not matter.
        rules = {MAIN: {"approvals": 0}, "refs/heads/topic": {"push": []}}
        await furnished(here, rules, WEB)
        ada, _, _ = clients(here)
        merge = ("PUT", f"{await opened(ada)}/merge", {})
        await there.edit({"acme": group()})
        await there.create(WEB)
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(other.token.encode())))
        await shell.run(f"push-mirror add copy {other.url}/{WEB}.git --repos {WEB}")
        await ada("POST", "hooks", {"config": {"url": URL, "content_type": "json"}})

        def limited_to(pattern):
            return {"bob": {"tokens": {"write": {"refs": [pattern]}}}}

        bob = Api(here, token="bob-write")
        for obstacle, removal, words in [
            ({"acme": {"protect": {MAIN: {"push": ["ada"]}}}}, {"acme": {"protect": None}}, "ada"),
            (limited_to("refs/heads/topic"), limited_to(MAIN), "is limited to"),
            ({WEB: {"quota_bytes": 1}}, {WEB: {"quota_bytes": None}}, "quota"),
        ]:
            await here.edit(obstacle)
            assert words in await refusal(bob, *merge, 405)
            await here.edit(removal)
        closed.touch()
        assert "not today" in await refusal(bob, *merge, 405)
        closed.unlink()

        merged = (await bob(*merge)).json["sha"]
        assert seen.read_text().split() == ["bob", MAIN]
        taken = here.cluster.receiver.taken
        await until(lambda: any(merged.encode() in each.body for each in taken), every_s=0.02)
        assert pushed(here.cluster) == ["main"]
        assert json.loads(taken[-1].body)["sender"]["login"] == "bob"
        copy = Api(there, token=other.token)
        async with asyncio.timeout(30):
            while (await copy.get("branches/main"))["commit"]["sha"] != merged:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        assert await copy.get("pulls?state=all") == []


async def test_a_rule_without_approvals_wants_its_statuses_on_the_commit_that_lands(tmp_path):
    async with site(tmp_path) as here:
        _, second = await furnished(here, {MAIN: {"statuses": ["ci"]}})
        await here.edit({WEB: {"protect": {MAIN: {"approvals": 0}}}})
        _, bob, _ = clients(here)
        merge = ("PUT", f"{await opened(bob)}/merge")
        rebase = {"merge_method": "rebase"}
        assert "ci is missing" in await refusal(bob, *merge, rebase, 405)
        await bob("POST", f"statuses/{second}", {"context": "ci", "state": "success"})
        for method in ("merge", "squash"):
            assert "--approvals 0" in await refusal(bob, *merge, {"merge_method": method}, 405)
        assert (await bob(*merge, rebase)).json["sha"] == second


async def test_an_edit_changes_the_approvals_only_if_it_names_them(tmp_path, capsys, monkeypatch):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await furnished(here, {})
        await here.edit({"qa": group(carol="read")})
        protect = f"repo protect {WEB}"

        async def after(options):
            said = await shell.run(f"{protect} main {options}")
            rule = here.service.access.state.named(WEB).protect[MAIN]
            return (rule.approvals, rule.approvers, rule.skip_review), said.err

        for wrong in (
            "main --approver qa",
            "main --approvals 11",
            "main --approvals 1 --approver nobody",
            "main --approvals 1 --no-approvals",
            "main --approvals 0 --off",
            "'refs/tags/*' --approvals 1",
        ):
            await shell.run(f"{protect} {wrong}", code=2)
        await shell.run(f"{protect} main --no-approvals", code=3)

        kept = (2, ("qa",), ("bob",))
        assert (await after("--approvals 2 --approver qa --skip-review bob --strict"))[0] == kept
        for options in (
            "--bypass ada",
            "--no-bypass",
            "--status ci --bypass ada",
            "--no-bypass",
            "--no-status",
            "--push admin",
        ):
            assert (await after(options))[0] == kept
        page = await here.account("ada")
        form = {"do": "protect", "pattern": "main", "statuses": "ci", "sure": "yes"}
        assert (await page.post(f"/{WEB}/settings", form | {"token": page.token})).status == 303
        assert "approvals: 2 · approvers: qa · skip review: bob" in await page.reads(
            f"/{WEB}/settings"
        )
        log = (await shell.run("access log")).out
        assert "approvals 2, approvers qa, skip_review by bob" in log

        await shell.run("repo protect acme HEAD --approvals 0")
        await shell.run("user rename bob rob")
        shown = (await shell.run(protect)).out
        assert "2; approvers: qa; skip review: rob" in shown
        assert shown.split()[-2:] == ["0", "acme"]
        assert "nobody's approvals count" in (await shell.run("user disable carol --dry-run")).out

        _, said = await after("--approvals 1 --add --approver ada")
        assert "from 2 to 1" in said
        assert "let ada approve pull requests into main" in said
        assert "still exempts rob from review" in said
        assert "let ada skip the review of main" in (await after("--add --skip-review ada"))[1]
        assert (await after("--no-skip-review"))[0] == (1, ("qa", "ada"), ())
        rule, said = await after("--no-approvals")
        assert rule == (None, ("write",), ())
        assert "stop requiring pull requests for main" in said
        assert here.service.access.state.named(WEB).protect[MAIN].statuses == ("ci",)

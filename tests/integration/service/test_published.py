"""A guest of a public or internal repository reads what its refs reach, and nothing else."""

import pytest

from api.git.pkt import FLUSH_PKT, pkt_lines
from node.protocol.model.names import RepositoryName
from tests.support.asgi import ask
from tests.support.github import WEB, Api
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import WEB as OVER_SSH
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.pulls import team
from tests.support.secrets_by_id import downloads, fetch, fetches, release, store
from tests.support.values.lfs import pointer

NAME = RepositoryName.parse(WEB)
API = f"/api/v3/repos/{WEB}"


async def with_removed_commit(here):
    """Returns an old commit, a commit that a force push has removed, and the present one."""
    first = await here.create(WEB, {"file": "old"}, grants={"ada": "admin", "bob": "read"})
    removed = await here.commit(WEB, {"file": "secret", "folder/more": "secret too"})
    return first, removed, await here.commit(WEB, {"file": "clean"}, onto=first)


def id_of(here, name):
    return git("rev-parse", name, cwd=here.client(WEB)).decode().strip()


def paths_to(here, commit, other):
    tree = id_of(here, f"{commit}^{{tree}}")
    blob = id_of(here, f"{commit}:file")
    return [
        *(f"/{WEB}/{kind}/{commit}:file" for kind in ("raw", "files", "log", "blame")),
        *(f"/{WEB}/raw/{name}" for name in (blob, f"{tree}:file", f"{commit[:8]}:file")),
        f"/{WEB}/raw/commit/{commit}/file",
        f"/{WEB}/find/{commit}:?q=e",
        f"/{WEB}/commit/{commit}",
        f"/{WEB}/commit/{commit}.patch",
        f"/{WEB}/compare/{other}...{commit}",
        f"/{WEB}/compare/{commit}...{other}",
        f"/{WEB}/archive/{commit}.zip",
        f"/{WEB}/archive/{commit}/label.tar.gz",
        f"/repos/{WEB}/search?q=e&rev={commit}",
        f"{API}/commits/{commit}",
        f"{API}/commits/{commit[:8]}",
        f"{API}/commits/{commit}~0",
        f"{API}/commits?sha={commit}",
        f"{API}/contents/file?ref={commit}",
        f"{API}/compare/{other}...{commit}",
        f"{API}/compare/{commit}...{other}",
        f"{API}/tarball/{commit}",
        f"{API}/git/commits/{commit}",
        f"{API}/git/trees/{tree}",
        f"{API}/git/blobs/{blob}",
    ]


async def served(visitor, paths):
    token = f"token {visitor.token}"
    return [each for each in paths if (await visitor.get(each, Authorization=token)).status < 400]


@pytest.mark.parametrize("visibility", ["public", "internal"])
async def test_a_guest_reads_no_commit_that_was_removed_before_publication(tmp_path, visibility):
    async with site(tmp_path) as here:
        ada, bob, eve = [await here.account(name) for name in ("ada", "bob", "eve")]
        first, removed, tip = await with_removed_commit(here)
        await here.edit({WEB: {visibility: True}})
        secret = paths_to(here, removed, tip)
        old = paths_to(here, first, tip)

        # The member comes first, and fills the caches.
        assert await served(bob, secret) == secret
        assert await served(eve, secret) == []
        assert await served(eve, old) == old

        member = Api(here, token=bob.token)
        guest = Api(here, token=eve.token if visibility == "internal" else "")
        for suffix in ("", "^{tree}", ":file"):
            assert await fetches(member, id_of(here, removed + suffix))
            assert await fetches(guest, id_of(here, first + suffix))
            assert not await fetches(guest, id_of(here, removed + suffix))
            assert not await fetches(guest, id_of(here, removed + suffix), version=0)
        for spelling in (removed.upper(), removed + "0" * 24, f"{removed}x"):
            assert not await fetches(guest, spelling)

        for path in (f"/repos/{WEB}/history", f"/repos/{WEB}/reflog", f"/{WEB}/pushes"):
            assert await served(bob, [path]) == [path]
            assert await served(eve, [path]) == []
        assert WEB in await bob.reads("/-/cluster")
        assert WEB not in await eve.reads("/-/cluster")

        undo = {"ref": "refs/heads/main", "to": removed, "expected": tip}
        await Api(here, token=ada.token)("POST", f"/repos/{WEB}/restore-ref", undo)
        assert await served(eve, secret) == secret


async def test_a_guest_cannot_deepen_from_a_removed_commit(tmp_path):
    async with site(tmp_path) as here:
        bob = Api(here, token=(await here.account("bob")).token)
        await here.account("ada")
        first, removed, _ = await with_removed_commit(here)
        child = await here.commit(WEB, {"file": "later"}, onto=removed)
        tip = await here.commit(WEB, {"file": "clean again"}, onto=first)
        await here.edit({WEB: {"public": True}})
        lines = f"want {tip}", f"shallow {child}", "deepen 2147483647"
        assert b"unshallow" in await fetch(bob, *lines)
        answer = await fetch(Api(here), *lines)
        assert b"unshallow" not in answer
        assert b"PACK\0\0\0\2\0\0\0\6" in answer, "two commits, with a tree and a file each"


async def test_a_clone_survives_a_force_push_unless_the_repository_was_private(tmp_path):
    async with site(tmp_path) as here:
        await here.account("ada")
        first = await here.create(WEB, {"file": "old"}, public=True)
        shown = await here.commit(WEB, {"file": "shown"})
        guest = Api(here)
        headers = {
            "Content-Type": "application/x-git-upload-pack-request",
            "Git-Protocol": "version=2",
        }
        body = pkt_lines(["command=ls-refs"]) + FLUSH_PKT
        listed = await ask(guest.app, "POST", f"/{WEB}.git/git-upload-pack", body, headers)
        assert shown.encode() in listed.body
        await here.commit(WEB, {"file": "new"}, onto=first)
        assert await fetches(guest, shown)

        await here.edit({WEB: {"public": False}})
        await here.edit({WEB: {"public": True}})
        assert not await fetches(guest, shown)


@pytest.mark.parametrize("version", [0, 2])
async def test_stock_git_gets_the_same_over_ssh(tmp_path, version):
    async with ssh_site(tmp_path) as here:
        removed = await here.site.commit(OVER_SSH, {"file": "secret"})
        old = await here.site.commit(OVER_SSH, {"file": "old"}, onto=here.tip)
        await here.site.commit(OVER_SSH, {"file": "new"})
        await here.site.edit({OVER_SSH: {"internal": True}})

        async def run(*words, ok=True):
            setting = f"protocol.version={version}"
            return await here.git("-c", setting, *words, key="bob", ok=ok)

        await run("clone", "--filter=blob:none", here.url, "partial")
        await run("-C", "partial", "checkout", old)
        assert (tmp_path / "partial" / "file").read_text() == "old"
        await run("clone", "--depth=1", here.url, "shallow")
        await run("-C", "shallow", "fetch", "--deepen=1")
        await run("-C", "shallow", "fetch", "--unshallow")
        for depth in ((), ("--depth=1",)):
            refused = await run("-C", "shallow", "fetch", *depth, "origin", removed, ok=False)
            assert "not our ref" in refused.err


async def test_a_guest_reads_a_pull_requests_last_head_but_no_earlier_one_and_no_record(tmp_path):
    async with team(tmp_path) as them:
        here = them.site
        eve = await here.account("guest")
        member = await here.account("root", admin=True)
        start = await them.tip()
        number = await them.propose("topic", content="secret\n")
        earlier = await them.tip("topic")
        await them.review(number, by=them.carol)
        await them.bob("PATCH", "git/refs/heads/topic", {"sha": start, "force": True})
        middle = await them.write("topic", "topic", "first\n")
        head = await them.write("topic", "topic", "second\n")
        await here.edit({WEB: {"public": True}})
        await them.bob("PATCH", f"pulls/{number}", {"state": "closed"})
        await them.bob("DELETE", "git/refs/heads/topic")

        guest = Api(here, token=eve.token)
        assert await fetches(guest, head)
        assert await fetches(guest, middle)
        assert not await fetches(guest, earlier)
        assert not await fetches(guest, earlier, version=0)
        register = await here.cluster.read(A, NAME)
        records = [ref.oid for name, ref in register.refs.items() if name.startswith("refs/home/")]
        assert records
        for record in records:
            assert not await fetches(guest, record)

        files = f"/{WEB}/pull/{number}/files"
        (review,) = await guest.get(f"pulls/{number}/reviews")
        assert "second" in await eve.reads(files)
        for query in (f"fork={start}&head={earlier}", f"since={review['id']}"):
            assert b"secret" in (await member.get(f"{files}?{query}")).body
            assert b"secret" not in (await eve.get(f"{files}?{query}")).body
        comment = {"body": "x", "commit_id": earlier, "path": "topic", "line": 1}
        refused = await guest("POST", f"pulls/{number}/comments", comment, 422)
        assert b"secret" not in refused.body


async def test_a_guest_gets_no_large_file_of_a_removed_commit_or_of_a_draft(tmp_path):
    async with site(tmp_path) as here:
        ada = Api(here, token=(await here.account("ada")).token)
        first = await here.create(WEB, {"file": "old"}, grants={"ada": "write"})
        for content in (b"removed", b"kept", b"of another repository"):
            await store(here, content)
        await here.commit(WEB, {"large": pointer(b"removed")})
        await here.commit(WEB, {"large": pointer(b"kept")}, onto=first)
        await here.commit(WEB, {"large": None})
        await release(ada, "v1", b"released", draft=False)
        await release(ada, "v2", b"unreleased", draft=True)
        await here.edit({WEB: {"public": True}})

        for content in (b"kept", b"released", b"of another repository"):
            assert await downloads(Api(here), content)
        for content in (b"removed", b"unreleased"):
            assert await downloads(ada, content)
            assert not await downloads(Api(here), content)


@pytest.mark.parametrize("earlier", [{}, {"internal": True}])
async def test_publishing_reveals_no_head_that_had_left_its_branch_before(tmp_path, earlier):
    async with team(tmp_path) as them:
        here = them.site
        await here.edit({WEB: {"public": True}})
        await them.propose("open")
        await here.edit({WEB: {"public": False, **earlier}})
        await them.propose("closed")
        await them.bob("PATCH", "pulls/2", {"state": "closed"})
        heads = [await them.write("open", "open", "secret\n"), await them.tip("closed")]
        for branch in ("open", "closed"):
            await them.bob("DELETE", f"git/refs/heads/{branch}")
        await here.edit({WEB: {"public": True}})

        guest = Api(here)
        for number, head in enumerate(heads, 1):
            assert await fetches(them.rita, head)
            assert not await fetches(guest, head)
            await them.rita("GET", f"pulls/{number}/files", None, 200)
            await guest("GET", f"pulls/{number}/files", None, 404)


async def test_a_guest_reads_no_line_or_status_of_a_removed_commit(tmp_path):
    async with team(tmp_path) as them:
        here = them.site
        eve = await here.account("guest")
        member = await here.account("root", admin=True)
        heads = {}
        for branch, content in (("kept", "harmless\n"), ("gone", "secret\n")):
            number = await them.propose(branch, content=content)
            heads[branch] = head = await them.tip(branch)
            comment = {"body": "why?", "commit_id": head, "path": branch, "line": 1}
            made = (await them.bob("POST", f"pulls/{number}/comments", comment, 201)).json
            status = {"state": "failure", "description": content.strip()}
            await them.bob("POST", f"statuses/{head}", status, 201)
        await them.bob("PATCH", "pulls/2", {"state": "closed"})
        await them.bob("DELETE", "git/refs/heads/gone")
        await here.edit({WEB: {"public": True}})

        async def read(visitor, path):
            return (await visitor.get(path, Authorization=f"token {visitor.token}")).body

        telling = [
            f"/{WEB}/pull/2",
            f"/{WEB}/pull/2/files",
            f"{API}/pulls/2/comments",
            f"{API}/pulls/comments/{made['id']}",
            f"{API}/commits/{heads['gone']}/statuses",
            f"{API}/commits/{heads['gone']}/status",
        ]
        for path in telling:
            assert b"secret" in await read(member, path), path
        others = [f"/{WEB}/pull/2{end}" for end in ("/commits", ".diff", ".patch")]
        others += [f"{API}/pulls/2{end}" for end in ("", "/commits", "/files", "/reviews")]
        for path in (*telling, *others, f"/{WEB}/pulls?state=closed"):
            assert b"secret" not in await read(eve, path), path

        guest = Api(here, token=eve.token)
        reply = await guest("POST", f"pulls/2/comments/{made['id']}/replies", {"body": "x"}, 201)
        assert reply.json["diff_hunk"] == ""
        assert "why?" in await eve.reads(f"/{WEB}/pull/2")
        for path in (f"/{WEB}/pull/1", f"{API}/pulls/1/comments", f"{API}/commits/kept/status"):
            assert b"harmless" in await read(eve, path), path

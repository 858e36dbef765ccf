"""What a proposer may store, who gets it, and how it goes again."""

import os
from contextlib import asynccontextmanager
from itertools import count

import pytest

from api.git.pkt import FLUSH_PKT, pkt_lines
from node.common.ports.errors import PackTooLarge
from node.protocol.model.names import RepositoryName
from node.records.pulls import allowance, open_limits
from node.service.pulls import abandoned_packs, settlement
from tests.integration.api.web.pull_helpers import browser
from tests.support.asgi import ask
from tests.support.github import WEB, Api
from tests.support.in_process.clone import Clone
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import site
from tests.support.proposed_packs import Known, lfs, offer, propose, upload
from tests.support.pulls import ROLES, Team, team, text
from tests.support.secrets_by_id import downloads, fetch, fetches
from tests.support.values.git import blob, commit, pack_of, ref_delta, tree, varint
from tests.support.values.lfs import file_of, pointer
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("unpaced_queries")

KIB = 1024
NAME = RepositoryName.parse(WEB)


async def batch(api, *contents):
    objects = [{"oid": file_of(each).sha256, "size": len(each)} for each in contents]
    answer = await lfs(api, "POST", "objects/batch", {"operation": "upload", "objects": objects})
    return answer.json["objects"]


async def sweep(t):
    await t.site.service.sweeps.start(NAME, by=OPERATOR, now=True, orphans=False)
    replica = await t.site.cluster[A].replica(NAME)
    await until(lambda: not replica.register.marked_packs, 60, 0.02)
    return replica.register


@asynccontextmanager
async def opened_to_guests(folder):
    async with team(folder) as t:
        for name in ("gus", "eve"):
            t.tokens[name] = (await t.site.account(name)).token
            setattr(t, name, t.at(A, name))
        await t.site.edit({WEB: {"public": True, "proposals": "accounts"}})
        yield t


async def test_one_limit_covers_all_pushes_proposals_and_repositories(tmp_path, monkeypatch):
    monkeypatch.setattr(allowance, "COMMIT_BYTES_MAX", 600 * KIB)
    async with site(tmp_path, (A, B, C), replicas=1) as here:
        tokens = {name: (await here.account(name)).token for name in ROLES}
        voters_of = here.cluster[A].runtime.cluster.catalog.wanted
        names = (f"acme/other-{number}" for number in count())
        other = next(name for name in names if voters_of(name) != voters_of(WEB))
        nodes = {}
        for name in (WEB, other):
            await here.create(name, grants=ROLES)
            (nodes[name],) = voters_of(name)
            here.service = here.cluster[nodes[name]].service
            await here.commit(name, {"text": name})
        assert nodes[WEB] != nodes[other]
        t = Team(here, tokens)
        for name in ROLES:
            setattr(t, name, t.at(nodes[WEB], name))
        elsewhere = t.at(nodes[other], "rita")

        assert not await propose(t.rita, "first", os.urandom(140 * KIB))
        assert not await propose(t.rita, "first", os.urandom(140 * KIB))
        await t.rita("PATCH", "pulls/1", {"state": "closed"})
        assert not await propose(t.rita, "second", os.urandom(190 * KIB))

        refusal = await propose(elsewhere, "third", os.urandom(190 * KIB), other)
        assert "can have 600 KiB of commits" in refusal
        assert f"gitquorum proposal remove {WEB} 1" in refusal
        assert not await propose(t.bob, "by-a-writer", os.urandom(700 * KIB))

        await t.land(2)
        assert not await propose(elsewhere, "third", os.urandom(190 * KIB), other)
        assert await propose(elsewhere, "fourth", os.urandom(190 * KIB), other)
        await t.ada("DELETE", "pulls/1")
        assert not await propose(elsewhere, "fourth", os.urandom(190 * KIB), other)


async def test_a_pack_is_not_read_beyond_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(allowance, "COMMIT_BYTES_MAX", 200 * KIB)
    async with team(tmp_path) as t:
        read = []

        async def endless():
            while True:
                read.append(100 * KIB)
                yield bytes(100 * KIB)

        with pytest.raises(PackTooLarge, match="200 KiB of commits"):
            async for _ in t.site.service.pulls.allowances.capped("rita", endless()):
                pass
        assert sum(read) == 400 * KIB


async def test_pushes_that_fail_after_their_packs_were_staged_have_a_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(allowance, "COMMIT_BYTES_MAX", 300 * KIB)
    mentions = " ".join(f"@name-{number}" for number in range(1001))
    async with team(tmp_path) as t:

        async def fail(api=t.rita):
            return await propose(api, "topic", os.urandom(150 * KIB), body=mentions)

        with monkeypatch.context() as earlier:
            earlier.setattr(abandoned_packs, "KEPT_S", 0.0)
            assert "after an @" in await fail()
        assert not await propose(t.rita, "small", b"1")
        await t.land(1)
        for _ in range(3):
            assert "after an @" in await fail()
        assert "failed pushes to proposals can have 600 KiB" in await fail()
        assert "after an @" in await fail(t.bob)
        for content in (b"2", b"3"):
            assert not await propose(t.rita, "small", content)


async def test_a_reader_cannot_use_up_a_quota(tmp_path):
    async with team(tmp_path) as t:
        await t.site.edit({WEB: {"quota_bytes": 4096 * KIB}})
        assert not await propose(t.rita, "small", os.urandom(250 * KIB))
        assert "a tenth of the space" in await propose(t.rita, "more", os.urandom(250 * KIB))
        (refused,) = await batch(t.rita, os.urandom(250 * KIB))
        assert "a tenth of the space" in refused["error"]["message"]
        assert not await propose(t.bob, "large", os.urandom(3000 * KIB))


async def test_proposals_lock_no_writer_out(tmp_path, monkeypatch):
    monkeypatch.setattr(open_limits, "OPEN_MAX", 2)
    monkeypatch.setattr(open_limits, "OWN_OPEN_MAX", 1)
    async with opened_to_guests(tmp_path) as t:
        assert not await propose(t.rita, "first", b"1")
        assert "1 open proposals in a repository" in await propose(t.rita, "second", b"2")
        await t.rita("PATCH", "pulls/1", {"state": "closed"})
        assert not await propose(t.rita, "second", b"2")
        await t.rita("PATCH", "pulls/1", {"state": "open"}, 422)

        assert not await propose(t.gus, "third", b"3")
        assert "can have 2 open proposals" in await propose(t.eve, "fourth", b"4")
        assert [await t.propose(branch) for branch in ("one", "two")] == [4, 5]


async def test_a_reader_uploads_large_files_within_the_limit_and_nothing_else(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(allowance, "FILES_MAX", 2)
    monkeypatch.setattr(allowance, "FILE_BYTES_MAX", 500 * KIB)
    first, second, third = (os.urandom(size * KIB) for size in (300, 1, 300))
    async with team(tmp_path) as t:
        assert all("actions" in each for each in await batch(t.rita, first, second))
        for content in (first, second):
            assert (await upload(t.rita, content)).status == 200
        assert "500 KiB of large files" in (await batch(t.rita, third))[0]["error"]["message"]
        assert "2 large files" in (await upload(t.rita, b"tiny")).json["message"]

        before = (await t.site.cluster.read(A, NAME)).position
        assert (await upload(t.rita, first)).status == 200
        assert (await lfs(t.rita, "POST", "locks/verify", {})).status == 200
        assert (await lfs(t.rita, "POST", "locks", {"path": "text"})).status == 403
        assert (await t.site.cluster.read(A, NAME)).position == before

        assert not await propose(t.rita, "picture", pointer(first))
        await t.land(1)
        assert (await upload(t.rita, third)).status == 200

        reading = Api(t.site, token=(await t.site.account("rita", may="read", token="ci")).token)
        assert (await upload(reading, b"tiny")).status == 403
        await t.site.edit({WEB: {"proposals": "off"}})
        assert (await upload(t.rita, b"tiny")).status == 403


async def test_a_file_that_never_arrives_stops_counting(tmp_path, monkeypatch):
    monkeypatch.setattr(allowance, "FILES_MAX", 1)
    async with team(tmp_path) as t:
        assert "actions" in (await batch(t.rita, b"announced"))[0]
        assert "error" in (await batch(t.rita, b"another"))[0]
        monkeypatch.setattr(settlement, "UPLOAD_MS", -1000)
        assert "actions" in (await batch(t.rita, b"another"))[0]


async def test_a_guest_gets_nothing_of_a_proposal_before_it_lands(tmp_path):
    picture = b"a picture"
    async with opened_to_guests(tmp_path) as t:
        guests = (Api(t.site), t.eve)
        assert (await upload(t.gus, picture)).status == 200
        assert not any([await downloads(each, picture) for each in guests])

        main = Known(await t.tip())
        files = [blob(pointer(picture)), blob(b"Secret content\n")]
        root = tree((b"100644", b"Secret-name", files[0]), (b"100644", b"text", files[1]))
        tip = commit(root, main, message=b"Title\n")
        last = commit(root, tip, message=b"Secret subject\n")
        assert not await offer(t.gus, "topic", tip, pack_of(*files, root, tip))
        assert not await offer(t.gus, "topic", last, pack_of(last))
        comment = {"body": "Why?", "path": "text", "line": 1, "commit_id": last.oid}
        await t.carol("POST", "pulls/1/comments", comment, 201)

        for api in (t.rita, t.gus):
            assert await downloads(api, picture)
            assert all([await fetches(api, each.oid) for each in (tip, last, root, *files)])
            assert "Secret content" in str(await api.get("pulls/1/files"))
        for api in guests:
            assert not await downloads(api, picture)
            assert not any([await fetches(api, each.oid) for each in (tip, last, root, *files)])
            assert last.oid.encode() not in await pull_refs(api)
        assert last.oid.encode() in await pull_refs(t.gus)
        assert await leaks(t, last.oid) == []
        await t.bob("PUT", "pulls/1/release", {"sha": last.oid})
        assert await leaks(t, last.oid) == []
        assert b"refs/pull" not in await pull_refs(t.eve)
        assert b"sign in with a token" in await pull_refs(Api(t.site))
        wanted = {"operation": "download", "objects": [{"oid": file_of(picture).sha256, "size": 9}]}
        assert (await lfs(Api(t.site), "POST", "objects/batch", wanted)).status == 401
        assert "only its author" in await t.site.stranger().reads(f"/{WEB}/pull/1/files")

        await t.land(1)
        for api in guests:
            assert await downloads(api, picture)
            assert await fetches(api, last.oid)


async def test_a_squash_publishes_a_proposal_to_those_who_can_read_the_repository_then(tmp_path):
    async with team(tmp_path) as t:

        async def squashed(number):
            assert not await propose(t.rita, "topic", b"%d" % number)
            await t.review(number)
            await t.carol("PUT", f"pulls/{number}/merge", {"merge_method": "squash"})
            return (await t.rita.get(f"pulls/{number}"))["head"]["sha"]

        earlier = await squashed(1)
        await t.site.edit({WEB: {"public": True}})
        later = await squashed(2)
        await t.rita("POST", "issues/1/comments", {"body": "Thanks"}, 201)
        assert await fetches(Api(t.site), later)
        assert not await fetches(Api(t.site), earlier)


async def pull_refs(api):
    body = pkt_lines(["command=ls-refs"]) + b"0001" + pkt_lines(["ref-prefix refs/pull/1/head"])
    headers = api.headers | {
        "Content-Type": "application/x-git-upload-pack-request",
        "Git-Protocol": "version=2",
    }
    return (
        await ask(api.app, "POST", f"/{WEB}.git/git-upload-pack", body + FLUSH_PKT, headers)
    ).body


async def leaks(t, head):
    """Returns the addresses at which a guest gets the word Secret, or a server's error."""
    pages = ["pulls", "pull/1", "pull/1/commits", "pull/1/files", "pull/1.diff", "pull/1.patch"]
    pages += [f"commit/{head}", f"raw/{head}:text", f"archive/{head}.tar", f"compare/main...{head}"]
    calls = ["pulls", "pulls/1", "pulls/1/files", "pulls/1/commits", "pulls/1/comments"]
    calls += [f"commits/{head}", "commits/refs/pull/1/head", "contents/text?ref=pull/1/head"]
    paths = [f"/{WEB}/{each}" for each in pages] + [f"/api/v3/repos/{WEB}/{each}" for each in calls]
    found = []
    for visitor in (t.site.stranger(), await browser(t, "eve")):
        for path in paths:
            answer = await visitor.get(path)
            if b"Secret" in answer.body or answer.status >= 500:
                found.append(path)
        assert "Title" in await visitor.reads(f"/{WEB}/pull/1")
    return found


async def test_a_conflict_names_no_file_of_a_proposal_to_a_guest(tmp_path):
    async with opened_to_guests(tmp_path) as t:
        clone = Clone(tmp_path / "clone")
        await clone.fetch(t.rita, main := await t.tip())
        clone.git("checkout", "--quiet", main)
        clone.git("mv", "text", "Secret-name")
        (clone.folder / "Secret-name").write_text(text(l1="proposed"))
        clone.git("commit", "--quiet", "-am", "Title")
        head = clone.git("rev-parse", "HEAD")
        assert not await clone.push(t.rita, {"main/topic": head}, {"main": main}, "refs/for/")
        await t.land(await t.propose("other", "text", text(l1="landed")))

        assert "Secret-name" in str(await t.rita.get("pulls/1"))
        assert await leaks(t, head) == []


async def test_a_guests_proposal_reveals_no_object_that_it_could_not_read(tmp_path):
    async with opened_to_guests(tmp_path) as t:
        main = Known(await t.tip())
        secret = blob(b"Secret content\n")
        root = tree((b"100644", b"added", secret))
        tip = commit(root, main)
        assert not await offer(t.rita, "secret", tip, pack_of(secret, root, tip))

        child = commit(tree(), tip)
        same_tree = commit(root, main, message=b"Mine\n")
        other_root = tree((b"100644", b"renamed", secret))
        same_file = commit(other_root, main)
        copy = blob(b"Secret")
        copy_root = tree((b"100644", b"copy", copy))
        copied = commit(copy_root, main)
        delta = ref_delta(secret, varint(15) + varint(6) + bytes([0x90, 6]))
        for proposed, pack in (
            (tip, pack_of()),
            (child, pack_of(tree(), child)),
            (same_tree, pack_of(same_tree)),
            (same_file, pack_of(other_root, same_file)),
            (copied, pack_of(copy_root, copied, extra=[delta])),
        ):
            assert "missing" in await offer(t.gus, "mine", proposed, pack)
        assert not await fetches(t.gus, secret.oid)
        assert not await offer(t.carol, "copy", copied, pack_of(copy_root, copied, extra=[delta]))

        # Two people may fix the same typo.
        assert not await offer(t.gus, "mine", same_tree, pack_of(secret, root, same_tree))


async def test_a_pointer_gives_its_proposer_no_file(tmp_path):
    async with opened_to_guests(tmp_path) as t:
        assert (await upload(t.rita, b"a picture")).status == 200
        await batch(t.gus, b"a picture")
        assert not await propose(t.gus, "mine", pointer(b"a picture"))
        assert not await downloads(t.gus, b"a picture")


async def test_a_removed_proposal_loses_its_texts_objects_and_files(tmp_path):
    async with team(tmp_path, replaced_packs_keep_s=0.05) as t:
        await upload(t.rita, b"a picture")
        assert not await propose(t.rita, "Secret-topic", pointer(b"a picture"))
        head = (await t.ada.get("pulls/1"))["head"]["sha"]
        await t.review(1, body="Secret review")
        await t.rita("POST", "issues/1/comments", {"body": "Secret comment"}, 201)
        branch = await t.propose("topic")
        assert file_of(b"a picture").sha256 in (await sweep(t)).files

        await t.bob("DELETE", "pulls/1", status=403)
        await t.ada("DELETE", f"pulls/{branch}", status=422)
        ada = await browser(t, "ada")
        assert "Remove for good" in await ada.reads(f"/{WEB}/pull/1")
        assert (await ada.post(f"/{WEB}/pull/1", {"do": "remove", "key": "1"})).status == 303
        assert (await t.ada("DELETE", "pulls/1")).json["state"] == "closed"

        for tab in ("", "/commits", "/files"):
            assert "Secret" not in await ada.reads(f"/{WEB}/pull/1{tab}")
        assert "ada has removed this proposal" in await ada.reads(f"/{WEB}/pull/1")
        assert "Reopen" not in await ada.reads(f"/{WEB}/pull/1")
        assert b"refs/pull" not in await pull_refs(t.ada)
        await t.rita("PATCH", "pulls/1", {"state": "open"}, 422)
        await t.rita("POST", "issues/1/comments", {"body": "Again"}, 422)

        assert not (await sweep(t)).files
        folder = t.site.cluster[A].store.path(WEB)
        replica = await t.site.cluster[A].replica(NAME)
        packs = folder / "objects" / "pack"
        await until(lambda: len(list(packs.glob("*.idx"))) == len(replica.register.packs), 60, 0.02)
        stored = git("cat-file", "--batch-all-objects", "--batch", cwd=folder)
        assert b"Secret" not in stored
        assert head.encode() not in stored


async def test_no_copy_of_a_repository_has_a_proposal(tmp_path):
    async with team(tmp_path) as t:
        await upload(t.rita, b"a picture")
        assert not await propose(t.rita, "topic", pointer(b"a picture"))
        head = (await t.ada.get("pulls/1"))["head"]["sha"]

        refs = await Clone(tmp_path / "clone").refs(t.ada)
        assert list(refs) == ["refs/heads/main"]
        assert b"PACK\0\0\0\2\0\0\0\3" in await fetch(t.ada, f"want {await t.tip()}")

        fork = RepositoryName.parse("ada/fork")
        await t.site.service.forks.fork(NAME, fork, by=OPERATOR, key=None)
        assert not await fetches(t.ada, head, repository=str(fork))
        assert not (await t.site.cluster.read(A, fork)).files

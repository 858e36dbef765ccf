"""Writes over REST behave like pushes: bad input moves no ref, rules apply, retries are safe, and
unused objects expire."""

import asyncio
import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from api.github.request import BODY_BYTES_MAX
from node.cli.diagnose.audit import audit
from node.cluster.housekeeping import pack_scheduler
from node.cluster.replica import syncer
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.service.read.reads import Consistency
from node.service.records.access_edits import TokenRequest
from node.storage.git.packs import repacker
from tests.support.github import NATIVE, WEB, Api, file, files
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import site

NAME = RepositoryName.parse(WEB)
ABSENT = "1" * 40
JSON = {"content_type": "application/json"}


async def version(here):
    return (await here.service.reads.read(NAME, Consistency.LINEARIZABLE)).position.version


async def test_invalid_input_is_refused_with_an_explanation(tmp_path):
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        first = await here.create(WEB, {"d/a": "1"})
        other = await here.commit(WEB, {"d/a": "2"}, branch="topic", onto=first)
        await here.commit(WEB, {"d/a": "3"})
        before = await version(here)
        paths = {
            "../x": "'..'",
            "x/.GIT/y": "'.GIT'",
            "x//y": "empty name",
            "d": "d is a folder",
            "d/a/b": "d/a is a file",
        }
        paths |= {
            "git~1/x": "hasDotgit",
            "x" * 256: "255 bytes",
            f"{'x' * 240}/" * 16 + "x" * 240: "4095 bytes",
        }
        cases = [
            *(("PUT", f"contents/{path}", file(), 422, said) for path, said in paths.items()),
            *(
                (
                    "POST",
                    "git/trees",
                    {"base_tree": first, "tree": [{"path": path, "content": ""}]},
                    422,
                    said,
                )
                for path, said in paths.items()
            ),
            *(
                ("POST", NATIVE, files({"fine": "", path: ""}), 422, said)
                for path, said in paths.items()
            ),
            ("PUT", "contents/x", file(content="a*b="), 422, "Base64"),
            ("PUT", "contents/x", b"{", 400, "JSON"),
            ("PUT", "contents/x", b" " * (BODY_BYTES_MAX + 1), 413, str(BODY_BYTES_MAX)),
            ("PUT", "contents/x", {"content": ""}, 422, "`message`"),
            (
                "PUT",
                "contents/x",
                file(author={"name": "a\nparent", "email": ""}),
                422,
                "author.name",
            ),
            (
                "PUT",
                "contents/x",
                file(author={"name": "a", "email": "", "date": "1900-01-01T00:00:00Z"}),
                422,
                "1970",
            ),
            ("PUT", "contents/x", file(branch="absent"), 404, "absent"),
            ("PUT", "contents/x", file(branch="a..b"), 422, "ref name"),
            ("PUT", "contents/d/a", file(), 422, "wasn't supplied"),
            ("PUT", "contents/d/a", file(sha=ABSENT), 409, "does not match"),
            ("DELETE", "contents/x", file(sha=ABSENT), 404, "x does not exist"),
            ("POST", "git/blobs", {"content": "ä", "encoding": "base64"}, 422, "Base64"),
            ("POST", "git/trees", {"tree": [{"path": "x", "sha": first}]}, 422, "not a blob"),
            ("POST", "git/trees", {"tree": [{"path": "x"}]}, 422, "either a sha"),
            ("POST", "git/trees", {"tree": [], "base_tree": "absent"}, 422, "base_tree"),
            ("POST", "git/commits", {"message": "", "tree": ABSENT}, 422, "not a tree"),
            (
                "POST",
                "git/tags",
                {"message": "", "tag": "a\nb", "object": first, "type": "commit"},
                422,
                "name",
            ),
            (
                "POST",
                "git/refs",
                {"ref": "refs/heads/x", "sha": "0" * 40},
                422,
                "Object does not exist",
            ),
            ("POST", "git/refs", {"ref": "refs/heads/main", "sha": first}, 422, "already exists"),
            ("POST", "git/refs", {"ref": "refs/heads/main/x", "sha": first}, 422, "cannot create"),
            ("PATCH", "git/refs/heads/main", {"sha": other}, 422, "not a fast forward"),
            ("DELETE", "git/refs/heads/main", None, 422, "current branch"),
            (
                "POST",
                "forks",
                {"organization": "o", "default_branch_only": True},
                422,
                "default_branch_only",
            ),
            ("POST", "merges", {"base": "main", "head": "topic"}, 409, "Merge conflict: d/a"),
            ("POST", NATIVE, files({"x": ""}, expected_head=first), 409, "stale"),
            ("POST", NATIVE, files({"x": ""}, expected_head=None), 409, "stale"),
            ("POST", NATIVE, files({"x": ""}, expected=first), 422, "unknown field"),
            ("POST", NATIVE, files({"x": ""}, branch="absent"), 404, "give a base"),
            ("POST", NATIVE, files({"x": ""}, branch=""), 422, "$.branch"),
            ("POST", NATIVE, files({"x": ""}) | {"message": "a\0b"}, 422, "$.message"),
            (
                "POST",
                NATIVE,
                b'{"message": "", "files": [{"path": "x", "path": "y", "content": ""}]}',
                422,
                "duplicate field",
            ),
            ("POST", NATIVE, files({"x": None}), 422, "does not exist"),
            ("POST", NATIVE, files({"x\0": ""}), 422, "control character"),
            (
                "POST",
                NATIVE,
                files({".gitmodules": '[submodule "a"]\nurl = -u'}),
                422,
                "gitmodulesUrl",
            ),
        ]
        for method, path, body, status, said in cases:
            answer = await api(
                method, path, body, status, **(JSON if isinstance(body, bytes) else {})
            )
            assert said in answer.json["detail" if path == NATIVE else "message"]
        await api(
            "POST",
            "git/blobs",
            b'{"content": ""}',
            415,
            origin="https://example.org",
            content_type="text/plain",
        )
        assert await version(here) == before


async def test_git_can_check_out_every_commit_created_through_rest(tmp_path):
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        first = await here.create(WEB, {"a": "1"})
        longest = f"{'x' * 240}/" * 16 + "x" * 239
        for path, mode, content, said in (
            *(
                (path, "100644", "", "hasDotgit")
                for path in (".git. /x", ".git::$INDEX_ALLOCATION/x", "a\\.git", ".g\u200cit/x")
            ),
            *(
                (path, "120000", "x", "gitmodulesSymlink")
                for path in (".gitmodules", "GITMOD~1", "a\\.gitmodules")
            ),
            *(("link", "120000", target, "symbolic link") for target in ("", "x" * 4096, "\0x")),
            (".gitmodules/x", "120000", "x", "gitmodulesBlob"),
            (".gitmodules", "100644", '[submodule "../a"]\nurl = x', "gitmodulesName"),
            (".gitmodules", "100644", "[[[", "bad config line 1 in file .gitmodules"),
            (
                "d/.gitattributes",
                "100644",
                "\n* text working-tree-encoding\r\n",
                "d/.gitattributes, line 2",
            ),
            (
                ".gitattributes",
                "100644",
                '"a working-tree-encoding \\"" text\n"b c"working-tree-encoding',
                "line 2",
            ),
        ):
            body = {"message": "m", "files": [{"path": path, "mode": mode, "content": content}]}
            assert said in (await api("POST", NATIVE, body, 422)).json["detail"]
        assert (
            "cannot parse"
            in (await api("PUT", "contents/.gitmodules", file("["), 422)).json["message"]
        )
        assert (
            "symbolic link"
            in (
                await api(
                    "POST",
                    "git/trees",
                    {"tree": [{"path": "l", "mode": "120000", "content": ""}]},
                    422,
                )
            ).json["message"]
        )

        deep = await api.create("trees", tree=[{"path": longest, "content": ""}])
        for mode, oid, said in (
            ("120000", await api.create("blobs", content=""), "symbolic link"),
            ("040000", deep, "4095"),
        ):
            tree = await api.create(
                "trees", base_tree=first, tree=[{"path": "new", "mode": mode, "sha": oid}]
            )
            for parents in [], [first]:
                body = {"message": "m", "tree": tree, "parents": parents}
                assert said in (await api("POST", "git/commits", body, 422)).json["message"]

        merge = {"base": "main", "head": "bad"}
        await here.commit(WEB, {}, branch="bad", onto=first, more=b"M 120000 inline link\ndata 0\n")
        assert "symbolic link" in (await api("POST", "merges", merge, 422)).json["message"]
        body = files(
            {
                longest: "",
                ".gitattributes": "# working-tree-encoding\n* -working-tree-encoding\n",
                "d/.gitmodules": "[",
            }
        )
        body["files"].append({"path": "longest", "mode": "120000", "content": "x" * 4095})
        await api("POST", NATIVE, body)
        assert "symbolic link" in (await api("POST", "merges", merge, 422)).json["message"]
        await api("POST", NATIVE, files({"link": None, "b": ""}, branch="bad"))
        await api("POST", "merges", merge, 201)

        await api("GET", "contents/b")  # makes the node write the repository to disk
        clone = tmp_path / "clone"
        protected = ("-c", "core.protectHFS=true", "-c", "core.protectNTFS=true")
        git(*protected, "clone", "--quiet", str(here.cluster[A].store.path(WEB)), str(clone))
        assert git("status", "--short", cwd=clone) == b""
        assert (clone / "b").exists()
        git("rm", "-rq", ".", cwd=clone)  # pytest's cleanup cannot delete such long paths


async def test_a_json_body_may_have_a_byte_order_mark_or_be_utf_16(tmp_path):
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        await api("POST", "/repos", json.dumps({"repo_id": WEB}).encode("utf-16"), 201, **JSON)
        for number, encoding in enumerate(("utf-8-sig", "utf-16", "utf-16-be", "utf-32")):
            text = f"{number} ä\r\n\ufeff"
            body = (
                json.dumps(files({"a": text}), ensure_ascii=False, indent=1)
                .replace("\n", "\r\n")
                .encode(encoding)
            )
            await api(
                "POST",
                NATIVE,
                body,
                content_type=f"application/json; charset={encoding.removesuffix('-sig')}",
            )
            made = await api(
                "POST",
                "git/blobs",
                json.dumps({"content": text}, ensure_ascii=False).encode(encoding),
                **JSON,
            )
            assert (
                made.headers["location"]
                == made.json["url"]
                == (await api.get("contents/a"))["git_url"]
            )
            assert (
                await api("GET", "contents/a", accept="application/vnd.github.raw")
            ).body == text.encode()
        refused = await api("POST", "git/blobs", '{\n"content": "ä"}'.encode("cp1252"), 400, **JSON)
        assert "line 2: not valid UTF-8" in refused.json["message"]


async def test_the_author_or_committer_defaults_to_the_caller(tmp_path):
    async with site(tmp_path) as here:
        api = Api(here, token=(await here.account("acme")).token)
        bob = {"name": "Bob", "email": "bob@example.org"}
        await here.create(WEB)
        for role, of_file, of_commit in (
            ("author", ["Bob", "acme"], ["Bob", "Bob"]),
            ("committer", ["Bob", "Bob"], ["acme", "Bob"]),
        ):
            put = (await api("PUT", f"contents/{role}", file(**{role: bob}))).json["commit"]
            posted = (
                await api(
                    "POST", "git/commits", {"message": "m", "tree": put["tree"]["sha"], role: bob}
                )
            ).json
            assert [
                [each["author"]["name"], each["committer"]["name"]] for each in (put, posted)
            ] == [of_file, of_commit]


async def test_a_merge_leaves_the_stored_packs_untouched(tmp_path):
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        first = await here.create(WEB, {"a": "1\n2\n3\n"})
        await here.commit(WEB, {"a": "x\n2\n3\n"}, branch="topic", onto=first)
        await api(
            "POST",
            NATIVE,
            files({"a": "1\n2\ny\n"}, branch="other", base="main", expected_head=None),
        )
        await api.create("blobs", content="x\n2\ny\n")
        await api("GET", "contents/a")
        packs = {
            path: path.stat().st_mtime_ns
            for path in here.cluster[A].store.path(WEB).glob("objects/pack/*.pack")
        }
        await api("POST", "merges", {"base": "other", "head": "topic"}, 201)
        assert len(packs) == 4
        assert packs == {path: path.stat().st_mtime_ns for path in packs}
        assert (
            await api("GET", "contents/a?ref=other", accept="application/vnd.github.raw")
        ).body == b"x\n2\ny\n"


@pytest.mark.usefixtures("unpaced_queries")
async def test_rest_writes_are_subject_to_the_same_rules_as_pushes(tmp_path):
    program = tmp_path / "pre-receive"
    program.write_text('#!/bin/sh\nread old new ref\n! git log -1 --format=%s "$new" | grep WIP\n')
    program.chmod(0o755)
    async with site(tmp_path, pre_receive=program) as here:
        await here.edit({"acme": {"kind": "user"}})
        tip = await here.create(
            WEB,
            {"a": "1"},
            protect={"refs/heads/*/safe": {"push": ["admin"]}, "refs/heads/*pic": {}},
        )
        await here.commit(WEB, {"b": "1"}, branch="topic", onto=tip)
        token = await here.service.edits.create_token(
            OPERATOR, TokenRequest(WEB, "ci", "write", 1, False, refs=("refs/heads/bot/*",))
        )
        api = Api(here, token=token.secret)
        blob = await api.create("blobs", content="any writer may store one")
        (entry,) = await here.service.inspector.history(NAME, await version(here) - 1, 1)
        (row,) = audit._of_request(entry.change, *entry.change.requests)
        assert row["who"] == "acme/web/ci"
        assert row["what"] == f"object {blob}"
        assert row["change"] == "stored without a ref"
        await api.create("refs", ref="refs/heads/bot/1", sha=tip)
        await api("PUT", "contents/x", file(branch="bot/1"), 201)
        protected = {"bot/1": False, "main": True, "topic": True}
        for query, names in (
            ("", protected),
            ("?protected=true", ("main", "topic")),
            ("?protected=false", ("bot/1",)),
        ):
            listed = await api.get(f"branches{query}")
            assert {each["name"]: each["protected"] for each in listed} == {
                name: protected[name] for name in names
            }
        before = await version(here)
        (entry,) = await here.service.inspector.history(NAME, before - 1, 1)
        assert entry.change.requests[0].actor == "acme/web/ci"
        for method, path, body, said in (
            ("PUT", "contents/x", file(), b"the token"),
            ("POST", NATIVE, files({"x": ""}), b"the token"),
            ("POST", "merges", {"base": "main", "head": "topic"}, b"the token"),
            ("PATCH", "git/refs/heads/topic", {"sha": tip, "force": True}, b"the token"),
            ("DELETE", "git/refs/heads/topic", None, b"the token"),
            ("POST", "git/refs", {"ref": "refs/heads/bot/safe", "sha": tip}, b"protected"),
            ("PUT", "contents/y", file(branch="bot/1", message="WIP: later"), b"WIP: later"),
        ):
            assert said in (await api(method, path, body, 422)).body
        await api("POST", "forks", {"organization": "acme", "name": "copy"}, 403)
        await api("POST", "/api/v3/orgs/acme/repos", {"name": "new"}, 403)
        assert await Api(here).get("/api/v3/users/acme/repos") == []
        await here.edit({WEB: {"quota_bytes": 1024}})
        assert b"quota exceeded" in (await api("POST", "git/blobs", {"content": "more"}, 422)).body
        assert b"quota exceeded" in (await api("PUT", "contents/y", file(branch="bot/1"), 422)).body
        assert await version(here) == before


@pytest.mark.long
async def test_an_idempotency_key_creates_one_commit_across_all_nodes(tmp_path, monkeypatch):
    async with site(tmp_path, (A, B, C), access="open") as here:
        one = Api(here)
        two = Api(here, B)
        tip = await here.create(WEB, {"d/e/a": "1"})
        body = files({"d/e/a": None, "d": "now a file"}, expected_head=tip)
        push = here.service.pushes.push

        async def in_doubt(*args, **options):
            return replace(await push(*args, **options), kind=OutcomeKind.UNKNOWN)

        with monkeypatch.context() as patch:
            patch.setattr(here.service.pushes, "push", in_doubt)
            lost = (await one("POST", NATIVE, body, 202, idempotency_key="k")).json
            assert (
                "/transactions/"
                in (await one("PUT", "contents/x", file(), 504)).json["transaction_url"]
            )
        again = (await two("POST", NATIVE, body, 201, idempotency_key="k")).json
        assert again["transaction_id"] == lost["transaction_id"]
        assert again["parent"] == tip
        for other in (files({"z": ""}), body | {"message": "Other"}, body | {"branch": "other"}):
            answer = await two("POST", NATIVE, other, 422, idempotency_key="k")
            assert answer.json["type"] == "/problems/key-reused"

        raced = await asyncio.gather(
            *(api("POST", NATIVE, files({"y": ""}), idempotency_key="l") for api in [one, two] * 2)
        )
        assert len({each.json["commit"] for each in raced}) == 1
        await asyncio.gather(
            *(api("PUT", f"contents/{n}", file()) for n, api in enumerate([one, two] * 2))
        )
        assert [each["name"] for each in await one.get("contents")] == list("0123dxy")
        assert len(await one.get("commits")) == 8

        monkeypatch.setattr(here.cluster[A].journal, "skipped", AsyncMock(return_value=range(2, 3)))
        await one(
            "POST", NATIVE, files({"y": ""}), 503, idempotency_key="perhaps-in-the-skipped-history"
        )


async def test_an_idempotency_key_still_works_after_the_repository_is_renamed(tmp_path):
    async with site(tmp_path) as here:
        await here.edit({"acme": {"kind": "user"}})
        await here.create(WEB)
        token = await here.service.edits.create_token(
            OPERATOR, TokenRequest(WEB, "ci", "write", 1, False)
        )
        api = Api(here, token=token.secret)
        body = files({"a": "1"})
        first = (await api("POST", NATIVE, body, idempotency_key="k")).json["commit"]
        name = await here.service.access.resolve(NAME, OPERATOR)
        await here.service.names.rename(name, RepositoryName.parse("acme/site"), by=OPERATOR)
        for path in (NATIVE, "/repos/acme/site/commits"):
            assert (await api("POST", path, body, idempotency_key="k")).json["commit"] == first


async def test_unreferenced_objects_survive_sweeps_until_they_expire(tmp_path, monkeypatch):
    for module, name in (syncer, "SYNC_DELAY_S"), (pack_scheduler, "TICK_S"):
        monkeypatch.setattr(module, name, 0.02)
    monkeypatch.setattr(repacker, "NICE", 0)
    async with site(tmp_path, access="open", replaced_packs_keep_s=0.05) as here:
        api = Api(here)
        tip = await here.create(WEB, {"a": "1"})

        async def swept():
            async with asyncio.timeout(60):
                while not await (await here.cluster[A].replica(NAME)).is_collected():  # noqa: ASYNC110
                    await asyncio.sleep(0.02)

        used, unused = [
            await api.create("blobs", content=content) for content in ("used", "unused")
        ]
        await api("POST", f"/repos/{WEB}/sweep", {})
        tree = await api.create("trees", tree=[{"path": "run", "mode": "100755", "sha": used}])
        await swept()
        await api("GET", f"git/blobs/{unused}")
        await api(
            "PATCH",
            "git/refs/heads/main",
            {"sha": await api.create("commits", message="m", tree=tree, parents=[tip])},
        )
        await api("PUT", "contents/run", file(sha=used))
        assert [each["mode"] for each in (await api.get("git/trees/main"))["tree"]] == ["100755"]

        clock = here.cluster[A].clock
        wall_ms = clock.wall_ms
        monkeypatch.setattr(clock, "wall_ms", lambda: wall_ms() + 15 * 86_400_000)
        await api("POST", f"/repos/{WEB}/sweep", {})
        await swept()
        await api("GET", f"git/blobs/{unused}", status=404)
        await api("GET", f"git/blobs/{used}")
        git("fsck", "--strict", cwd=here.cluster[A].store.path(WEB))


async def test_tagging_the_empty_tree_stores_it_in_a_pack(tmp_path):
    async with site(tmp_path, access="open") as here:
        await here.create(WEB)
        await Api(here).create(
            "tags", tag="empty", message="m", type="tree", object=ObjectFormat.SHA1.empty_tree
        )
        await Api(here).create(
            "refs", ref="refs/tags/tree", sha=ObjectFormat.SHA1.empty_tree
        )  # this call would fail if no pack contained the tree
        assert await Api(here).get("tags") == []

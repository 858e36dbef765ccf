"""Tests how ``repo import --all`` brings pull requests, with a real node and a mock of Gitea."""

import hashlib

import pytest

from node.cli.importing.hosts.mover import Mover
from node.cli.importing.people.directory import Directory
from node.cli.importing.pulls import copier
from node.cli.importing.pulls.cluster import ClusterPulls
from node.records.pulls.records import BODY_LENGTH_MAX
from tests.support.cluster.harness import git
from tests.support.fakes.gitea_pulls import ADA, BOB, GiteaPulls
from tests.support.fakes.source_host import migration
from tests.support.in_process.garbage import SOON

pytestmark = pytest.mark.slow

ROOT = "/api/v3/repos/acme/web"
UUID = "0a1b2c3d-0000-4000-8000-000000000001"


@pytest.fixture
def moving(tmp_path, capsys, monkeypatch):
    return lambda **settings: migration(tmp_path, capsys, monkeypatch, **settings)


async def read(move, path):
    answer = await move.shell.rest("GET", f"{ROOT}/{path}")
    assert answer.ok, answer
    return answer.body


async def bodies(move, path):
    return [each["body"] for each in await read(move, path)]


async def numbers(move):
    return sorted(each["number"] for each in await read(move, "pulls?state=all&per_page=100"))


async def version(move):
    return (await move.shell.rest("GET", "/repos/acme/web")).body["version"]


async def test_an_update_reads_only_what_may_have_changed(moving):
    async with moving() as move:
        old = GiteaPulls(move, archived=True)
        head = old.add(1, state="open", assets=[{"uuid": UUID}])
        for number in (2, 3, 4):
            old.add(number)
        on_line = old.review(1, "REQUEST_CHANGES", f"![](/attachments/{UUID})", line=1)
        for number in (1, 2):
            old.review(number, "REQUEST_REVIEW")
        comment = old.comment(2, "Frist")
        old.merge(3, BOB)
        old.comment(4, "Latest")
        assert await move.run() == {"web": "imported"}
        assert move.found["web"]["left_behind"] == {
            "attachments": 1,
            "issues": 0,
            "pull_requests": 0,
            "review_requests": 1,
        }
        assert not any("refs/pull/" in each for each in move.found["web"]["notes"])
        first = await read(move, "pulls/1")
        assert (first["state"], first["head"]["sha"]) == ("open", head)
        assert first["user"]["login"] == "ada[imported]"

        assert (await read(move, "pulls/3"))["merged_by"]["login"] == "bob[imported]"

        before = await version(move)
        old.take_read()
        assert await move.run("--update") == {"web": "unchanged"}
        assert old.take_read() == {1}
        assert await version(move) == before

        old.edit(comment, body="First")
        old.edit(on_line, body="How?")
        old.add(5)
        assert await move.run("--update") == {"web": "updated"}
        assert old.take_read() == {1, 2, 5}
        assert await bodies(move, "issues/2/comments") == ["First"]
        assert await bodies(move, "pulls/1/comments") == ["How?"]
        assert move.found["web"]["comparison"]["pull_requests"]["equal"] == 5
        assert move.found["web"]["left_behind"]["attachments"] == 1
        assert move.found["web"]["left_behind"]["review_requests"] == 1


@pytest.mark.long
async def test_a_bad_pull_request_holds_up_only_itself_and_is_tried_again(moving):
    async with moving() as move:
        old = GiteaPulls(move)
        for number in (1, 2, 4):
            old.add(number)
        entry = f"100644 blob {old.work.tip('HEAD:file')}\t.git\n"
        tree = git("mktree", cwd=old.work.path, stdin=entry.encode()).out.strip()
        bad = old.work.git("commit-tree", "-mBad", tree).out.strip()
        old.add(3, head=bad)
        old.comment(4, "Latest")
        old.before = lambda path, _: (500, {}, {}) if path == "issues/2/timeline" else None

        assert await move.run(code=1) == {"web": "failed"}
        assert await numbers(move) == [1, 3, 4]
        assert move.found["web"]["comparison"]["pull_requests"]["differing"] == ["#2", "#3"]
        assert "#3: its commits were refused" in move.found["web"]["problem"]

        old.before = lambda *_: None
        assert await move.run("--update", code=1) == {"web": "failed"}
        assert await numbers(move) == [1, 2, 3, 4]
        assert move.found["web"]["comparison"]["pull_requests"]["differing"] == ["#3"]
        assert await move.run("--update --missing-pulls") == {"web": "unchanged"}
        assert await move.run("--update", code=1) == {"web": "failed"}


@pytest.mark.long
async def test_an_update_leaves_out_a_commit_that_a_sweep_has_removed(moving):
    async with moving(**SOON) as move:
        old = GiteaPulls(move)
        secret = old.add(1)
        old.review(1, "COMMENT", "This has a password")
        await move.run()
        await move.shell.run(f"repo sweep acme/web --yes --commit {secret}")

        tree = f"{secret}^{{tree}}"
        stacked = old.work.git("commit-tree", "-p", secret, "-mLater", tree).out.strip()
        clean = old.work.git("commit-tree", "-p", old.main, "-mClean", tree).out.strip()
        old.work.git("update-ref", "refs/pull/1/head", clean)
        old.change(1, title="Other", head=old.pulls[1]["head"] | {"sha": clean})
        old.add(2, head=stacked)
        old.review(1, "COMMENT", line=1)
        old.review(2, "COMMENT", line=1)
        assert await move.run("--update") == {"web": "updated"}
        assert (await read(move, "pulls/1"))["title"] == "Other"
        quotes = [(await read(move, f"pulls/{each}/comments"))[0]["diff_hunk"] for each in (1, 2)]
        assert list(map(bool, quotes)) == [True, False]
        for commit, status in ((secret, 422), (stacked, 422), (clean, 200)):
            assert (await move.shell.rest("GET", f"{ROOT}/commits/{commit}")).status == status
        assert await move.run("--update") == {"web": "unchanged"}


@pytest.mark.long
async def test_no_ref_of_the_source_brings_back_a_commit_that_a_sweep_has_removed(moving):
    async with moving(**SOON) as move:
        work = move.add("web")
        tree = "main^{tree}"
        secret = work.git("commit-tree", "-p", "main", "-mSecret", tree).out.strip()
        work.git("branch", "leak", secret)
        await move.run()
        assert (await move.shell.rest("DELETE", f"{ROOT}/git/refs/heads/leak")).ok
        await move.shell.run(f"repo sweep acme/web --yes --commit {secret}")

        work.git("branch", "clean")
        work.git("tag", "-a", "-mRelease", "v1", secret)
        work.git("reset", "--quiet", "--hard", secret)
        work.commit()
        bob = await move.here.account("bob")
        await move.here.edit({"acme/web": {"grants": {"bob": "write"}}})
        single = f"repo import --update {move.host.url}/acme/web.git acme/web"
        printed = await move.shell.run(single, token=bob.token, code=1)
        assert "a sweep has removed from acme/web is still in 3 refs" in printed.err
        assert await move.run("--update --prune --yes", code=1) == {"web": "differs"}

        await move.here.edit({"acme/web": {"grants": {"bob": "read"}}})
        shown = await move.shell.rest("GET", "/repos/acme/web/sweep", token=bob.token)
        assert shown.ok
        assert "removed_commits" not in shown.body
        refs = [each["ref"] for each in await read(move, "git/matching-refs/")]
        assert refs == ["refs/heads/clean", "refs/heads/main"]
        assert (await move.shell.rest("GET", f"{ROOT}/commits/{secret}")).status == 422


@pytest.mark.long
async def test_the_advice_after_a_rename_here_brings_the_pull_requests(moving):
    async with moving() as move:
        old = GiteaPulls(move)
        old.add(1)
        await move.run()
        await move.shell.run("repo rename acme/web acme/site")
        old.add(2)
        assert await move.run("--update", code=1) == {"web": "refused"}
        advice = move.found["web"]["problem"].rpartition(": gitquorum ")[2]
        assert advice == "repo rename acme/site acme/web"
        await move.shell.run(advice)
        assert await move.run("--update") == {"web": "updated"}
        assert await numbers(move) == [1, 2]


@pytest.mark.long
async def test_a_pull_request_that_is_opened_during_the_import_waits_for_its_branch(moving):
    async with moving() as move:
        old = GiteaPulls(move)

        def open_one(path, _):
            if path == "pulls":
                old.before = lambda *_: None
                old.work.git("branch", "topic-1", old.add(1, state="open"))
                old.pulls[1]["head"]["repo"] = old.repository

        old.before = open_one
        assert await move.run(code=1) == {"web": "failed"}
        assert await move.run("--update") == {"web": "updated"}
        assert (await read(move, "pulls/1"))["head"]["label"] == "acme:topic-1"


@pytest.mark.long
async def test_a_pull_request_that_gitea_cannot_list_does_not_hide_its_page(moving):
    async with moving() as move:
        old = GiteaPulls(move)
        old.add(1, is_damaged=True)
        old.add(2)
        assert await move.run(code=1) == {"web": "failed"}
        assert await numbers(move) == [2]
        assert move.found["web"]["left_behind"]["pull_requests"] == 1


@pytest.mark.long
async def test_an_interrupted_import_reads_only_the_rest(moving, monkeypatch):
    monkeypatch.setattr(copier, "BATCH_PULLS", 2)
    async with moving() as move:
        old = GiteaPulls(move)
        for number in range(1, 6):
            old.add(number)
        send = ClusterPulls.send

        def interrupted(cluster, pulls, **options):
            send(cluster, pulls, **options)
            raise KeyboardInterrupt

        with monkeypatch.context() as patched:
            patched.setattr(ClusterPulls, "send", interrupted)
            await move.shell.run(f"repo import --all {move.host.url}/acme", code=130)
        assert await numbers(move) == [1, 2]

        old.take_read()
        assert await move.run() == {"web": "updated"}
        assert old.take_read() == {3, 4, 5}
        assert await numbers(move) == [1, 2, 3, 4, 5]


@pytest.mark.long
async def test_a_change_during_the_import_is_reported_and_then_brought(moving):
    async with moving() as move:
        old = GiteaPulls(move)
        old.add(1)

        def retitle(path, _):
            if path == "issues/1/timeline":
                old.before = lambda *_: None
                old.change(1, title="Later")

        old.before = retitle
        assert await move.run(code=1) == {"web": "differs"}
        assert "(#1) changed during the import" in move.found["web"]["problem"]
        assert await move.run("--update") == {"web": "updated"}
        assert (await read(move, "pulls/1"))["title"] == "Later"


@pytest.mark.long
async def test_a_person_who_gets_an_account_later_is_credited(moving, monkeypatch):
    async with moving() as move:
        old = GiteaPulls(move)
        old.add(1)
        old.add(2, user={"id": 9, "login": "zoe"})
        await move.run()
        await move.here.account("lovelace")
        run = Mover.run

        def with_ada(mover, each):
            mover.directory = Directory({ADA["id"]: "lovelace"})
            run(mover, each)

        monkeypatch.setattr(Mover, "run", with_ada)
        old.take_read()
        assert await move.run("--update") == {"web": "updated"}
        assert old.take_read() == {1}
        assert (await read(move, "pulls/1"))["user"]["login"] == "lovelace"


@pytest.mark.long
async def test_the_account_that_migrated_a_repository_to_gitea_is_credited_with_nothing_older(
    moving,
):
    async with moving() as move:
        old = GiteaPulls(move)
        old.add(1)
        old.merge(1, ADA)
        old.add(2, user=BOB)
        old.add(3)
        old.repository["original_url"] = "https://older.example.org/acme/web"
        old.repository["created_at"] = old.pulls[3]["created_at"]
        await move.run()
        authors = [(await read(move, f"pulls/{each}"))["user"]["login"] for each in (1, 2, 3)]
        assert authors == ["unknown[imported]", "bob[imported]", "ada[imported]"]


@pytest.mark.long
async def test_gitlab_says_that_merge_requests_stay_behind(moving):
    async with moving(product="gitlab") as move:
        move.add_empty("web")
        move.answer("web", "/merge_requests", [{}], **{"X-Total": "7"})
        printed = await move.shell.run(f"repo import --all {move.host.url}/acme")
        assert "7 merge requests\nmerge requests stay behind" in printed.out


@pytest.mark.long
async def test_a_text_above_the_limit_continues_in_a_comment(moving):
    async with moving() as move:
        old = GiteaPulls(move)
        old.add(1, body="a" * BODY_LENGTH_MAX + "b")
        old.comment(1, "c" * BODY_LENGTH_MAX + "d")
        assert await move.run() == {"web": "imported"}
        assert (await read(move, "pulls/1"))["body"] == "a" * BODY_LENGTH_MAX
        assert await bodies(move, "issues/1/comments") == ["b", "c" * BODY_LENGTH_MAX, "d"]


@pytest.mark.long
async def test_an_open_pull_request_needs_the_large_files_of_its_fork(moving):
    async with moving() as move:
        old = GiteaPulls(move)
        content = b"A picture"
        sha256 = hashlib.sha256(content).hexdigest()
        old.work.git("checkout", "--quiet", "--detach")
        (old.work.path / "logo.psd").write_text(
            f"version https://git-lfs.github.com/spec/v1\noid sha256:{sha256}\nsize 9\n"
        )
        old.work.git("add", "logo.psd")
        old.add(1, state="open", head=old.work.commit())
        old.pulls[1]["head"]["repo"] = old.repository | {"id": 2, "full_name": "ada/web"}
        old.work.git("checkout", "--quiet", "main")
        assert await move.run(code=1) == {"web": "failed"}
        assert "#1: 1 large file cannot be read" in move.found["web"]["problem"]

        download = {"download": {"href": f"{move.host.url}/picture"}}
        batch = {"objects": [{"oid": sha256, "size": 9, "actions": download}]}
        media_type = {"Content-Type": "application/vnd.git-lfs+json"}
        move.host.answer("POST /ada/web.git/info/lfs/objects/batch", 200, batch, **media_type)
        move.host.answer("GET /picture", 200, content)
        assert await move.run("--update") == {"web": "updated"}
        answer = await move.shell.rest("GET", f"/acme/web.git/info/lfs/objects/{sha256}")
        assert answer.ok
